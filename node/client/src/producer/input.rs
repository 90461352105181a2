//! The records of one call, as a list, as columns or as a function of the row. They are checked and queued where they lie, without an object for each.

use ringfleet_abi::ActorKey;
use ringfleet_abi::limits::BULK_BYTES_MAX;
use ringfleet_abi::slots::slots_for_payload;
use ringfleet_runs::Sharding;

use super::{Producer, ProducerError, Record, invalid};
use crate::columns::SORTED_MAX;
use crate::session::check;

/// Records of one kind and size. The columns have as many rows.
#[derive(Clone, Copy)]
pub(super) struct Columns<'a> {
    pub(super) positions: &'a [u64],
    pub(super) keys: &'a [ActorKey],
    pub(super) kind: u16,
    pub(super) payloads: &'a [u8],
    pub(super) payload_bytes: usize,
}

impl<'a> Columns<'a> {
    #[inline]
    fn record(&self, row: usize) -> Record<'a> {
        let payload = &self.payloads[row * self.payload_bytes..][..self.payload_bytes];
        Record::new(self.positions[row], self.keys[row], self.kind, payload)
    }
}

/// It is no type parameter, so that the loops over records are compiled in this crate, and not at the optimisation level of a caller.
#[derive(Clone, Copy)]
pub(super) enum Input<'a> {
    Records(&'a [Record<'a>]),
    Columns(Columns<'a>),
    /// So many rows, and the record of each.
    Rows(usize, &'a (dyn Fn(usize) -> Record<'a> + Sync)),
}

impl Input<'_> {
    fn len(self) -> usize {
        match self {
            Self::Records(records) => records.len(),
            Self::Columns(columns) => columns.keys.len(),
            Self::Rows(count, _) => count,
        }
    }
}

impl Producer {
    pub(super) async fn send_input(&mut self, partition: u32, input: Input<'_>) -> Result<(), ProducerError> {
        let mut row = self.check_input(partition, input)?;
        while row < input.len() {
            self.claim.session.wait_for_room().await;
            row += self.take(partition, input, row)?;
        }
        Ok(())
    }

    /// Checks all records. Returns how many of them lie below what was sent, and counts those as repeats.
    fn check_input(&mut self, partition: u32, input: Input<'_>) -> Result<usize, ProducerError> {
        match input {
            Input::Records(records) => self.check_each(partition, records.iter().copied()),
            Input::Columns(columns) => self.check_each(partition, (0..input.len()).map(|row| columns.record(row))),
            Input::Rows(count, record) => self.check_each(partition, (0..count).map(record)),
        }
    }

    fn check_each<'a>(
        &mut self,
        partition: u32,
        records: impl Iterator<Item = Record<'a>> + Clone,
    ) -> Result<usize, ProducerError> {
        self.check()?;
        let (set, route, mut last) = (self.set(), self.claim.route, None);
        for record in records.clone() {
            let position = record.position;
            if let Some(last) = last.replace(position).filter(|last| *last >= position) {
                return invalid(format!("position {position} follows {last}; positions must ascend"));
            }
            // `check` computes the key's shard, which takes longer than the rest of this loop.
            if (!route.has(record.key) || record.payload.len() > BULK_BYTES_MAX)
                && let Err(error) = check(&record.tell(set), route)
            {
                return invalid(format!("position {position}: {error}"));
            }
        }
        if last == Some(u64::MAX) {
            return invalid(format!("a position must be below {}", u64::MAX));
        }
        let next = self.partition(partition)?.next;
        let (counted, mut repeats) = (self.ledger.partitions.entry(partition).or_default(), 0);
        for record in records.take_while(|record| record.position < next) {
            counted.take(record.position, false);
            repeats += 1;
        }
        self.repeats += repeats as u64;
        Ok(repeats)
    }

    /// Queues or drops the records from row `first` on while the window has room, and returns how many.
    fn take(&mut self, partition: u32, input: Input<'_>, first: usize) -> Result<usize, ProducerError> {
        let count = SORTED_MAX.min(input.len() - first);
        match input {
            Input::Records(records) => self.take_each(partition, count, |row| records[first + row]),
            Input::Columns(columns) => self.take_each(partition, count, |row| columns.record(first + row)),
            Input::Rows(_, record) => self.take_each(partition, count, |row| record(first + row)),
        }
    }

    /// The records' marks come first, so the driver finds them. The session then takes all of them, because nobody else fills its window.
    fn take_each<'a>(
        &mut self,
        number: u32,
        offered: usize,
        record: impl Fn(usize) -> Record<'a> + Copy,
    ) -> Result<usize, ProducerError> {
        self.check()?;
        let (shared, route, needed) = (&self.claim.session.shared, self.claim.route, &mut self.scratch.needed);
        let mut room = shared.window.saturating_sub(shared.lock().slots());
        let partition = self.partitions.entry(number).or_default();
        let counted = self.ledger.partitions.entry(number).or_default();
        let (mut feed, mut count) = (shared.feed(), 0);
        let (set, sharding) = (feed.set, Sharding::new(route.keys, route.shards));
        needed.clear();
        while count < offered && room > 0 {
            let Record { position, key, payload, .. } = record(count);
            assert!(position >= partition.next, "C3: a shard would drop a record that is out of order");
            let shard = usize::from(sharding.shard_of(key).unwrap_or_default().0);
            let is_needed = partition.applied.get(shard).is_none_or(|&next| position >= next);
            counted.take(position, is_needed);
            if is_needed {
                let slots = slots_for_payload(payload);
                feed.channels[shard].push(number, position, slots);
                needed.push(count as u32);
                room = room.saturating_sub(slots as u64);
            }
            (count, partition.next) = (count + 1, position + 1);
        }
        feed.progress.sent.insert(number, partition.next);
        drop(feed);
        self.repeats += (count - needed.len()) as u64;
        let mut rest = &needed[..];
        while !rest.is_empty() {
            let tells = rest.iter().map(move |row| record(*row as usize).tell(set));
            match shared.take_alike_of(tells.clone()).map_or_else(|| shared.take(tells), Ok) {
                Ok(taken @ 1..) => rest = &rest[taken..],
                refused => {
                    let reason = refused.map_or_else(|(_, error)| error.to_string(), |_| "its window is full".into());
                    shared.stop_producer(ProducerError::Rewind { reason });
                    return self.check().map(|()| count);
                }
            }
        }
        Ok(count)
    }
}

/// Buffers that a producer keeps from call to call.
#[derive(Default)]
pub(super) struct Scratch {
    /// The encoded messages of [`Producer::send_columns`].
    pub(super) payloads: Vec<u8>,
    /// The rows that their shards have not applied, among those that are being queued.
    needed: Vec<u32>,
}

impl std::fmt::Debug for Scratch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scratch").finish_non_exhaustive()
    }
}
