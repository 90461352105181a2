//! Batches that are too short for long runs, gathered as columns until the driver sorts them together (C3).

use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::{ActorKey, Envelope};
use ringfleet_runs::{Bundle, MIXED_SHARDS_MIN, Rows, Sharding};

use crate::session::SetRoute;

/// Tells of one kind and length to one set, in the order in which they were taken.
#[derive(Debug)]
pub(crate) struct Gathered {
    /// What the first slots of all share. Its key and payload are zero.
    header: Envelope,
    route: SetRoute,
    keys: Vec<ActorKey>,
    payloads: Vec<u8>,
}

impl Gathered {
    /// Empty columns, in the buffers of `spare` if there is one.
    pub(crate) fn new(header: Envelope, route: SetRoute, spare: Option<Self>) -> Self {
        let (mut keys, mut payloads) = spare.map(|spare| (spare.keys, spare.payloads)).unwrap_or_default();
        keys.clear();
        payloads.clear();
        Self { header, route, keys, payloads }
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// The shards of its set, if that has many and they share no trunk.
    pub(crate) fn shards_apart(&self) -> Option<u16> {
        (!self.route.is_mixed && self.route.shards >= MIXED_SHARDS_MIN).then_some(self.route.shards)
    }

    pub(crate) fn is_like(&self, header: &Envelope) -> bool {
        self.header == *header
    }

    /// The set must have the keys, and the payloads the header's length.
    #[inline]
    pub(crate) fn extend<'a>(
        &mut self,
        keys: impl Iterator<Item = ActorKey>,
        payloads: impl Iterator<Item = &'a [u8]>,
    ) {
        #[inline(always)]
        fn at_width<'a>(column: &mut [u8], width: usize, payloads: impl Iterator<Item = &'a [u8]>) {
            column.chunks_exact_mut(width).zip(payloads).for_each(|(row, payload)| row.copy_from_slice(payload));
        }
        self.keys.extend(keys);
        let (start, width) = (self.payloads.len(), self.header.message_len());
        if width > PAYLOAD_BYTES_MAX {
            let rows = self.keys.len() - start / width;
            self.payloads.reserve(rows * width);
            payloads.take(rows).for_each(|payload| self.payloads.extend_from_slice(&payload[..width]));
            return;
        }
        self.payloads.resize(self.keys.len() * width, 0);
        let column = &mut self.payloads[start..];
        // A constant width is copied without a call.
        match width {
            0 => {}
            8 => at_width(column, 8, payloads),
            16 => at_width(column, 16, payloads),
            32 => at_width(column, 32, payloads),
            _ => at_width(column, width, payloads),
        }
    }

    fn payloads(&self) -> impl Iterator<Item = &[u8]> {
        let width = self.header.message_len();
        (0..self.len()).map(move |row| &self.payloads[row * width..][..width])
    }

    /// `None` if there are too few for that to pay.
    pub(crate) fn sort(&self) -> Option<Bundle> {
        let (header, sharding) = (self.header, Sharding::new(self.route.keys, self.route.shards));
        let rows =
            Rows { header, sharding, keys: self.keys.iter().copied(), payloads: self.payloads(), first_ask: None };
        (self.len() >= self.route.sorted_min()).then(|| self.route.bundle(rows))
    }

    pub(crate) fn envelopes(&self) -> impl Iterator<Item = Envelope> {
        let messages = self.keys.iter().zip(self.payloads());
        messages.flat_map(|(&to_key, payload)| Envelope { to_key, ..self.header }.split(payload))
    }
}
