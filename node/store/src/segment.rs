//! The body of a journal segment: the messages of its records, one record after the other.
//!
//! ```text
//!   version 1   64-byte envelopes
//!   version 2   blocks of: rows (2) | layout (2) | base (32) | columns       as in a packed frame
//! ```

use std::borrow::Cow;

use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_abi::{Envelope, SetId};
use ringfleet_runs::{BASE_BYTES, Block, Buffer, Layout, Queue, Run};

/// The version with packed runs.
pub(crate) const PACKED: u32 = 2;
/// Rows of one block.
const BLOCK_ROWS_MAX: usize = 16 << 10;
/// A shorter block is kept in memory as envelopes.
const RUN_ROWS_MIN: usize = 8;

/// Without the messages that a guard rejects: they reached no actor, and no replay checks them again.
pub(crate) fn executed(messages: &Queue) -> Cow<'_, Queue> {
    if messages.runs().all(Run::is_admitted) {
        return Cow::Borrowed(messages);
    }
    Cow::Owned(messages.iter().filter(|message| message.to_set != SetId::NONE.0).collect())
}

/// About as many bytes as [`write`] appends.
pub(crate) fn bytes(messages: &Queue, version: u32) -> usize {
    if version < PACKED {
        return messages.len() * ENVELOPE_BYTES;
    }
    let packed: usize = messages.runs().map(|run| 4 + BASE_BYTES + run.len() * run.layout().row_bytes()).sum();
    packed + messages.plain().count() * ENVELOPE_BYTES
}

pub(crate) fn write(messages: &Queue, version: u32, body: &mut Vec<u8>) {
    if version < PACKED {
        return messages.iter().for_each(|message| body.extend_from_slice(bytemuck::bytes_of(&message)));
    }
    let mut done = 0;
    while done < messages.len() {
        let start = body.len();
        body.extend_from_slice(&[0; 4]);
        let packed = messages.pack(done..messages.len().min(done + BLOCK_ROWS_MAX), body);
        assert!((1..=BLOCK_ROWS_MAX).contains(&packed.count), "C5: no reader takes a block of {} rows", packed.count);
        let bytes = 4 + BASE_BYTES + packed.count * packed.layout.row_bytes();
        assert_eq!(body.len() - start, bytes, "C5: a block has the size that a reader computes from its head");
        body[start..][..4].copy_from_slice(bytemuck::cast_slice(&[packed.count as u16, packed.layout.bits()]));
        done += packed.count;
    }
}

/// Takes blocks with `count` slots from the front of a packed body. Each run gets its own buffer, because a recovery keeps the
/// records of some shards only.
pub(crate) fn read(body: &mut &[u8], count: usize) -> Option<Queue> {
    let mut messages = Queue::default();
    while messages.len() < count {
        let [rows, layout]: [u16; 2] = bytemuck::pod_read_unaligned(body.split_off(..4)?);
        let rows =
            Some(usize::from(rows)).filter(|rows| (1..=BLOCK_ROWS_MAX.min(count - messages.len())).contains(rows))?;
        let layout = Layout::from_bits(layout)?;
        let buffer = Buffer::new(body.split_off(..BASE_BYTES + rows * layout.row_bytes())?.to_vec());
        let (block, _) = Block::split(buffer.bytes(), layout, rows)?;
        // Without a column of kinds, the base says it all.
        let sampled = if layout.width(ringfleet_runs::Column::Kind) == 0 { 1 } else { rows };
        if rows >= RUN_ROWS_MIN && block.envelopes(0..sampled).all(|slot: Envelope| slot.check().is_ok()) {
            messages.push_run(Run::new(&buffer, &block, 0..rows));
        } else {
            messages.extend(block.envelopes(0..rows));
        }
    }
    assert_eq!(messages.len(), count, "C3: each stored slot is read once");
    Some(messages)
}
