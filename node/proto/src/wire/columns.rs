//! The envelopes of a frame: plain, or from data protocol 5 as [columns](ringfleet_runs::Block).

use ringfleet_abi::Envelope;
use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_runs::{Block, Forms, Layout};

/// The first version with packed frames.
pub const PACKED_SINCE: u16 = 5;
/// The first version in whose packed frames a message of several slots may be one row.
pub const LONG_RUNS_SINCE: u16 = 8;

/// The blocks that the packed frames of a version may have.
#[must_use]
pub fn forms_of(version: u16) -> Forms {
    if version >= LONG_RUNS_SINCE { Forms::Long } else { Forms::Short }
}

/// The envelopes of a run, or of a frame of replies.
#[derive(Clone, Copy, Debug)]
pub(super) enum Envelopes<'a> {
    Plain(&'a [u8]),
    Packed(Block<'a>),
}

impl<'a> Envelopes<'a> {
    /// The envelopes at the front of `bytes`, and what follows them. `None` if `bytes` is too short.
    pub(super) fn split(bytes: &'a [u8], count: usize, layout: Option<Layout>) -> Option<(Self, &'a [u8])> {
        match layout {
            Some(layout) => Block::split(bytes, layout, count).map(|(block, rest)| (Self::Packed(block), rest)),
            None => {
                bytes.split_at_checked(count.checked_mul(ENVELOPE_BYTES)?).map(|(it, rest)| (Self::Plain(it), rest))
            }
        }
    }

    #[inline]
    pub(super) fn block(&self) -> Option<Block<'a>> {
        if let Self::Packed(block) = *self { Some(block) } else { None }
    }

    /// The slots of each row.
    #[inline]
    pub(super) fn stride(&self) -> usize {
        self.block().map_or(1, |block| block.layout.stride())
    }

    /// All from the `skip`-th on.
    #[inline]
    pub(super) fn iter(&self, skip: usize) -> impl ExactSizeIterator<Item = Envelope> + Clone + use<'a> {
        let (plain, count) = match *self {
            Self::Plain(bytes) => (bytes, bytes.len() / ENVELOPE_BYTES),
            Self::Packed(block) => (&[][..], block.slots()),
        };
        let rows = skip.min(count)..count;
        let mut packed = self.block().map(|block| block.envelopes(rows.clone()));
        rows.map(
            #[inline(always)]
            move |row| match &mut packed {
                Some(packed) => packed.next().unwrap_or_default(),
                None => bytemuck::pod_read_unaligned(&plain[row * ENVELOPE_BYTES..][..ENVELOPE_BYTES]),
            },
        )
    }
}
