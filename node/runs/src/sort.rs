//! Stable counting sorts that write columns: of a caller's rows by shard, and of a worker's envelopes by destination.
//!
//! Both choose bases and widths that seldom change from one bundle to the next, so that a channel can join their runs by copying.

use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::{Envelope, ShardId, ShardIndex};

use crate::columns::{FIELDS, mask};
use crate::long::{Shape, append_payload, complete_long};
use crate::{Base, Block, Buffer, Bundle, Column, Destination, Layout, Run, Sharding, is_simple};

/// The row of each message.
trait Places: Iterator<Item = usize> + Clone {}

impl<I: Iterator<Item = usize> + Clone> Places for I {}

#[inline(always)]
fn listed(places: &[u32]) -> impl Places {
    places.iter().map(|&place| place as usize)
}

/// Writes the low bytes of each value to its row of a column.
#[inline(always)]
fn scatter(column: &mut [u8], width: usize, places: impl Places, values: impl Iterator<Item = u64>) {
    #[inline(always)]
    fn at_width<const N: usize>(column: &mut [u8], places: impl Places, values: impl Iterator<Item = u64>) {
        let rows = column.as_chunks_mut::<N>().0;
        for (place, value) in places.zip(values) {
            rows[place].copy_from_slice(&value.to_le_bytes()[..N]);
        }
    }
    match width {
        0 => {}
        2 => at_width::<2>(column, places, values),
        4 => at_width::<4>(column, places, values),
        _ => at_width::<8>(column, places, values),
    }
}

/// Writes the first `width` bytes of each payload to its row.
#[inline(always)]
fn scatter_payloads<'a>(
    column: &mut [u8],
    width: usize,
    places: impl Places,
    payloads: impl Iterator<Item = &'a [u8]>,
) {
    #[inline(always)]
    fn at_width<'a>(column: &mut [u8], width: usize, places: impl Places, payloads: impl Iterator<Item = &'a [u8]>) {
        for (place, payload) in places.zip(payloads) {
            column[place * width..][..width].copy_from_slice(&payload[..width]);
        }
    }
    // A constant width is copied without a call.
    match width {
        0 => {}
        4 => at_width(column, 4, places, payloads),
        8 => at_width(column, 8, places, payloads),
        16 => at_width(column, 16, places, payloads),
        24 => at_width(column, 24, places, payloads),
        32 => at_width(column, 32, places, payloads),
        _ => at_width(column, width, places, payloads),
    }
}

/// Turns the counts of groups into their first rows.
fn begin_groups(counts: &mut [u32]) {
    let mut sum = 0;
    for count in counts {
        sum += std::mem::replace(count, sum);
    }
}

/// The row of a group's next message. After the last, `ends` has the end of each group.
#[inline(always)]
fn next_row(ends: &mut [u32], group: u32) -> u32 {
    let next = &mut ends[group as usize];
    std::mem::replace(next, *next + 1)
}

/// Zeroed columns. The padding keeps the loads of the last rows fast.
fn columns_for(layout: Layout, rows: usize) -> Vec<u8> {
    vec![0; rows * layout.row_bytes() + PAYLOAD_BYTES_MAX]
}

/// The same, but long payloads are left to [`append_long`], which saves zeroing them first.
pub(crate) fn columns_before_long(layout: Layout, rows: usize) -> Vec<u8> {
    if !layout.is_long() {
        return columns_for(layout, rows);
    }
    let mut bytes = Vec::with_capacity(rows * layout.row_bytes() + PAYLOAD_BYTES_MAX);
    bytes.resize(rows * layout.bytes_before(Column::Payload), 0);
    bytes
}

/// Appends the payloads of long rows, and the padding.
#[inline(always)]
pub(crate) fn append_long<'a>(
    bytes: &mut Vec<u8>,
    layout: Layout,
    rows: usize,
    payloads: impl Iterator<Item = &'a [u8]>,
) {
    payloads.take(rows).for_each(|payload| bytes.extend_from_slice(&payload[..layout.width(Column::Payload)]));
    bytes.resize(rows * layout.row_bytes() + PAYLOAD_BYTES_MAX, 0);
}

fn column_of(bytes: &mut [u8], layout: Layout, rows: usize, column: Column) -> &mut [u8] {
    &mut bytes[rows * layout.bytes_before(column)..][..rows * layout.width(column)]
}

/// `groups` has each group's destination, its base key and the end of its rows.
fn bundle(bytes: Vec<u8>, base: Base, layout: Layout, rows: usize, groups: impl Iterator<Item = Group>) -> Bundle {
    let (buffer, mut start, stride) = (Buffer::new(bytes), 0, layout.stride());
    let mut runs = Vec::with_capacity(groups.size_hint().0.min(rows));
    for (destination, to_key, end) in groups {
        if end as usize > start {
            let block = Block { base: Base { to_key, ..base }, layout, rows, bytes: buffer.bytes() };
            runs.push((destination, Run::new(&buffer, &block, start * stride..end as usize * stride)));
            start = end as usize;
        }
    }
    Bundle { buffer, runs, messages: rows * stride, divided: Vec::new() }
}

type Group = (Destination, u64, u32);

/// A client's messages of one kind and length to one set.
#[derive(Clone, Debug)]
pub struct Rows<K, P> {
    /// What the first slots of all share. The target key is ignored, and the sender key's lower half must be 0.
    pub header: Envelope,
    /// Of the set.
    pub sharding: Sharding,
    /// The target of each.
    pub keys: K,
    /// The payload of each, as long as the header says.
    pub payloads: P,
    /// For asks: the number of the first. The others follow it.
    pub first_ask: Option<u32>,
}

impl<'a, K: ExactSizeIterator<Item = u64> + Clone, P: Iterator<Item = &'a [u8]>> Rows<K, P> {
    /// Sorts them by shard.
    ///
    /// # Panics
    /// If the set does not have one of the keys.
    #[must_use]
    pub fn sort(self) -> Bundle {
        let Self { header, sharding, keys, payloads, first_ask } = self;
        let (rows, mut ends) = (keys.len(), vec![0; usize::from(sharding.shards())]);
        let count = |key| {
            let shard = sharding.shard_of(key).expect("the caller has checked the keys");
            ends[usize::from(shard.0)] += 1;
            shard
        };
        let shards: Vec<ShardIndex> = keys.clone().map(count).collect();
        begin_groups(&mut ends);
        let places: Vec<u32> = shards.iter().map(|shard| next_row(&mut ends, shard.0.into())).collect();
        let offsets = keys.zip(&shards).map(|(key, &shard)| key - sharding.first_key(shard));

        let numbers = first_ask.map_or(0, |_| u32::MAX.into());
        let layout = Layout::holding([sharding.span(), numbers, 0, 0, 0], header.message_len());
        let mut bytes = columns_for(layout, rows);
        let width = |column| layout.width(column);
        scatter(column_of(&mut bytes, layout, rows, Column::Target), width(Column::Target), listed(&places), offsets);
        let numbers = u64::from(first_ask.unwrap_or(0))..;
        scatter(column_of(&mut bytes, layout, rows, Column::Sender), width(Column::Sender), listed(&places), numbers);
        scatter_payloads(
            column_of(&mut bytes, layout, rows, Column::Payload),
            width(Column::Payload),
            listed(&places),
            payloads,
        );

        let group = |(index, end)| {
            let shard = ShardId::new(header.to().set, ShardIndex(index));
            (Destination::Shard(shard), sharding.first_key(shard.index), end)
        };
        bundle(bytes, Base::of(&header), layout, rows, (0..sharding.shards()).zip(ends).map(group))
    }

    /// Packs them in their order, as one run for the set. It must have their keys.
    #[must_use]
    pub fn mix(self) -> Bundle {
        let Self { header, sharding, keys, payloads, first_ask } = self;
        let (rows, numbers) = (keys.len(), first_ask.map_or(0, |_| u32::MAX.into()));
        let layout = Layout::holding([sharding.last_key(), numbers, 0, 0, 0], header.message_len());
        let (mut bytes, width) = (columns_before_long(layout, rows), |column| layout.width(column));
        scatter(column_of(&mut bytes, layout, rows, Column::Target), width(Column::Target), 0..rows, keys);
        let numbers = u64::from(first_ask.unwrap_or(0))..;
        scatter(column_of(&mut bytes, layout, rows, Column::Sender), width(Column::Sender), 0..rows, numbers);
        if layout.is_long() {
            append_long(&mut bytes, layout, rows, payloads);
        } else {
            let column = column_of(&mut bytes, layout, rows, Column::Payload);
            scatter_payloads(column, width(Column::Payload), 0..rows, payloads);
        }
        bundle(
            bytes,
            Base::of(&header),
            layout,
            rows,
            [(Destination::Set(header.to().set), 0, rows as u32)].into_iter(),
        )
    }
}

/// Finds the narrowest columns for some envelopes, and writes them.
struct Packing {
    first: [u64; FIELDS],
    /// By field: the bits in which an envelope differs from the first. For the target, the bits of all offsets.
    differs: [u64; FIELDS],
    longest: usize,
}

impl Packing {
    fn new(first: &Envelope) -> Self {
        Self { first: Base::of(first).fields(), differs: [0; FIELDS], longest: 0 }
    }

    /// `offset` is its target's distance from the base key of its run.
    #[inline(always)]
    fn add(&mut self, envelope: &Envelope, offset: u64) {
        let fields = Base::of(envelope).fields();
        self.differs[0] |= offset;
        (1..FIELDS).for_each(|field| self.differs[field] |= fields[field] ^ self.first[field]);
        self.longest = self.longest.max(envelope.payload_len());
    }

    #[inline(always)]
    fn write<'a>(
        self,
        envelopes: impl ExactSizeIterator<Item = &'a Envelope> + Clone,
        places: impl Places,
        offsets: impl Iterator<Item = u64> + Clone,
    ) -> (Vec<u8>, Base, Layout) {
        let (Self { first, mut differs, longest }, rows) = (self, envelopes.len());
        // The other fields keep their differing low bytes, over a base of the common high ones. Timestamps always keep four, so
        // that their base lasts for a minute.
        differs[Column::Stamp as usize] |= u64::from(u32::MAX);
        let layout = Layout::holding(differs, longest);
        let base =
            Base::from_fields(std::array::from_fn(|field| first[field] & !mask(layout.width(Column::ALL[field]))));
        let mut bytes = columns_for(layout, rows);
        for column in Column::ALL {
            let (into, width) = (column_of(&mut bytes, layout, rows, column), layout.width(column));
            let headers = envelopes.clone().map(Base::of);
            match column {
                Column::Target => scatter(into, width, places.clone(), offsets.clone()),
                Column::Sender => scatter(into, width, places.clone(), headers.map(|header| header.from_key)),
                Column::Stamp => scatter(into, width, places.clone(), headers.map(|header| header.hlc)),
                Column::Sets => scatter(into, width, places.clone(), headers.map(|header| header.sets.into())),
                Column::Kind => scatter(into, width, places.clone(), headers.map(|header| header.kind.into())),
                Column::Payload => {
                    scatter_payloads(into, width, places.clone(), envelopes.clone().map(|it| &it.payload[..]))
                }
            }
        }
        (bytes, base, layout)
    }
}

/// Consecutive messages of one shape among those to one destination.
struct Stretch {
    destination: Destination,
    base_key: u64,
    shape: Shape,
}

impl Stretch {
    /// Appends the columns of the messages that begin at these slots.
    fn write(&self, slots: &[&Envelope], firsts: &[u32], bytes: &mut Vec<u8>) -> (Base, Layout) {
        let (headers, first) = (firsts.iter().map(|&at| slots[at as usize]), slots[firsts[0] as usize]);
        let offset = |header: &Envelope| header.to_key.wrapping_sub(self.base_key);
        let mut packing = Packing::new(first);
        headers.clone().for_each(|header| packing.add(header, offset(header)));
        let is_long = self.shape != Shape::Short;
        if is_long {
            packing.longest = 0;
        }
        let (columns, base, mut layout) = packing.write(headers.clone(), 0..firsts.len(), headers.map(offset));
        bytes.extend_from_slice(&columns[..firsts.len() * layout.row_bytes()]);
        if is_long {
            layout = layout.with_payloads(first.message_len());
            for &at in firsts {
                let message = &slots[at as usize..][..layout.stride()];
                append_payload(bytes, first.message_len(), message.iter().copied());
            }
        }
        (Base { to_key: self.base_key, ..base }, layout)
    }
}

/// Sorts envelopes by destination. It keeps its tables between calls.
#[derive(Debug, Default)]
pub struct Sorter {
    /// Open addressing: a destination's word, or 0, and its group.
    table: Vec<(u64, u32)>,
    groups: Vec<(Destination, u64)>,
    ends: Vec<u32>,
    places: Vec<u32>,
    offsets: Vec<u64>,
}

impl Sorter {
    /// `destination` is [`Destination::of`]. Returns `None` if a message has none, or the runs would have fewer slots than
    /// `mean_run_min`, which is at least 2.
    pub fn sort<'a>(
        &mut self,
        envelopes: impl ExactSizeIterator<Item = &'a Envelope> + Clone,
        mean_run_min: usize,
        destination: impl Fn(&Envelope) -> Option<(Destination, u64)>,
    ) -> Option<Bundle> {
        let (rows, mut packing) = (envelopes.len(), Packing::new(envelopes.clone().next()?));
        let groups_max = rows / mean_run_min.max(2);
        self.clear((2 * groups_max).next_power_of_two());
        for envelope in envelopes.clone() {
            if envelope.following_slots() > 0 {
                let slots: Vec<&Envelope> = envelopes.collect();
                return self.sort_with_long(&slots, groups_max, destination);
            }
            let (destination, base_key) = destination(envelope)?;
            let group = self.group_of(destination, base_key);
            if self.groups.len() > groups_max {
                return None;
            }
            self.ends[group as usize] += 1;
            self.places.push(group);
            self.offsets.push(envelope.to_key - base_key);
            packing.add(envelope, envelope.to_key - base_key);
        }
        begin_groups(&mut self.ends);
        self.places.iter_mut().for_each(|group| *group = next_row(&mut self.ends, *group));

        let (bytes, base, layout) = packing.write(envelopes, listed(&self.places), self.offsets.iter().copied());
        let groups = self.groups.iter().zip(&self.ends).map(|(&(destination, key), &end)| (destination, key, end));
        Some(bundle(bytes, base, layout, rows, groups))
    }

    /// The same for slots that may be of long messages, with a run and a layout for each stretch. Returns `None` if a message is
    /// not whole, or there would be more than `runs_max` runs.
    fn sort_with_long(
        &mut self,
        slots: &[&Envelope],
        runs_max: usize,
        destination: impl Fn(&Envelope) -> Option<(Destination, u64)>,
    ) -> Option<Bundle> {
        self.clear((2 * runs_max).next_power_of_two());
        // `self.ends` has the last stretch of each destination, and `self.places` the stretch of each message.
        let (mut stretches, mut ends, mut at) = (Vec::<Stretch>::new(), Vec::new(), 0);
        while let Some(first) = slots.get(at) {
            let (shape, message) = (Shape::of(first), slots.get(at..=at + first.slots_after())?);
            if shape == Shape::Other || !complete_long(first, message[1..].iter().copied()) {
                return None;
            }
            let ((destination, base_key), known) = (destination(first)?, self.groups.len());
            let group = self.group_of(destination, base_key) as usize;
            if group == known || stretches[self.ends[group] as usize].shape != shape {
                if stretches.len() == runs_max {
                    return None;
                }
                self.ends[group] = stretches.len() as u32;
                stretches.push(Stretch { destination, base_key, shape });
                ends.push(0);
            }
            ends[self.ends[group] as usize] += 1;
            self.places.push(self.ends[group]);
            at += message.len();
        }
        begin_groups(&mut ends);
        let (mut firsts, mut at) = (vec![0; self.places.len()], 0);
        for &stretch in &self.places {
            firsts[next_row(&mut ends, stretch) as usize] = at as u32;
            at += slots[at].slots_after() + 1;
        }

        let (mut bytes, mut start) = (Vec::with_capacity((slots.len() + firsts.len()) * PAYLOAD_BYTES_MAX), 0);
        let write = |(stretch, end): (&Stretch, u32)| {
            let (at, firsts) = (bytes.len(), &firsts[std::mem::replace(&mut start, end as usize)..end as usize]);
            (at, firsts.len(), stretch.write(slots, firsts, &mut bytes))
        };
        let written: Vec<_> = stretches.iter().zip(ends).map(write).collect();
        // The padding keeps the loads of the last rows fast.
        bytes.extend_from_slice(&[0; PAYLOAD_BYTES_MAX]);
        let buffer = Buffer::new(bytes);
        let runs = stretches.iter().zip(written).map(|(stretch, (at, rows, (base, layout)))| {
            let block = Block { base, layout, rows, bytes: &buffer.bytes()[at..] };
            (stretch.destination, Run::new(&buffer, &block, 0..block.slots()))
        });
        Some(Bundle { runs: runs.collect(), buffer: buffer.clone(), messages: slots.len(), divided: Vec::new() })
    }

    /// As [`Sorter::sort`] if all are simple messages to one set, as one run for that set. Otherwise `None`.
    pub fn mix<'a>(envelopes: impl ExactSizeIterator<Item = &'a Envelope> + Clone) -> Option<Bundle> {
        let (rows, head) = (envelopes.len(), envelopes.clone().next()?);
        let mut packing = Packing::new(head);
        for envelope in envelopes.clone() {
            if envelope.to_set != head.to_set || !is_simple(envelope) {
                return None;
            }
            packing.add(envelope, envelope.to_key);
        }
        let (bytes, base, layout) = packing.write(envelopes.clone(), 0..rows, envelopes.map(|it| it.to_key));
        Some(bundle(bytes, base, layout, rows, [(Destination::Set(head.to().set), 0, rows as u32)].into_iter()))
    }

    fn clear(&mut self, places: usize) {
        self.table.clear();
        self.table.resize(places.max(2), (0, 0));
        self.groups.clear();
        self.ends.clear();
        self.places.clear();
        self.offsets.clear();
    }

    /// The table is at most half full.
    #[inline(always)]
    fn group_of(&mut self, destination: Destination, base_key: u64) -> u32 {
        let (word, last) = (destination.word(), self.table.len() - 1);
        let mut at = (word.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (64 - self.table.len().trailing_zeros())) as usize;
        while self.table[at].0 != word {
            if self.table[at].0 == 0 {
                self.table[at] = (word, self.groups.len() as u32);
                self.groups.push((destination, base_key));
                self.ends.push(0);
                break;
            }
            at = (at + 1) & last;
        }
        self.table[at].1
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::hash::mix64;
    use ringfleet_abi::{ActorId, Flags, KeySpace, SessionId, SetId};

    use super::*;
    use crate::long::tests::{message as long_message, messages as long_messages};

    const SET: SetId = SetId(3);

    /// Each destination has one run, with its envelopes in their order.
    fn assert_sorted(bundle: &Bundle, envelopes: &[Envelope], destination: impl Fn(&Envelope) -> Destination) {
        assert_eq!(bundle.messages, envelopes.len());
        assert_eq!(bundle.runs.iter().map(|(_, run)| run.len()).sum::<usize>(), envelopes.len());
        for (to, run) in &bundle.runs {
            assert!(run.iter().eq(envelopes.iter().copied().filter(|it| destination(it) == *to)), "{to:?}");
        }
    }

    fn destination(sharding: Sharding, envelope: &Envelope) -> Option<(Destination, u64)> {
        Destination::of(envelope, || {
            let shard = sharding.shard_of(envelope.to_key)?;
            Some((ShardId::new(envelope.to().set, shard), sharding.first_key(shard)))
        })
    }

    #[test]
    fn rows_become_a_run_for_each_shard_in_their_order() {
        let dense = |count| KeySpace::Dense { count };
        for (keys, key_bytes) in [(dense(7), 0), (dense(1000), 2), (dense(1 << 30), 4), (KeySpace::Hashed, 8)] {
            for (length, first_ask) in [(0, None), (5, Some(u32::MAX - 299)), (8, None), (32, Some(1))] {
                let sharding = Sharding::new(keys, 8);
                let flags = first_ask.map_or(Flags::NONE, |_| Flags::ASK);
                let message = |row: u32, number| {
                    let key = mix64(row.into()) % if let KeySpace::Dense { count } = keys { count } else { u64::MAX };
                    let (from, payload) = (ActorId::client(SessionId(9), number), [row as u8; 32]);
                    Envelope::new(from, ActorId::new(SET, key), 77, flags, &payload[..length]).unwrap()
                };
                let all: Vec<_> = (0..300).map(|row| message(row, first_ask.map_or(0, |first| first + row))).collect();
                let (keys, payloads) = (all.iter().map(|it| it.to_key), all.iter().map(Envelope::payload));
                let bundle = Rows { header: message(0, 0), sharding, keys, payloads, first_ask }.sort();
                assert_sorted(&bundle, &all, |envelope| destination(sharding, envelope).unwrap().0);
                assert_eq!(bundle.runs[0].1.layout().row_bytes(), key_bytes + length + first_ask.map_or(0, |_| 4));
            }
        }
    }

    #[test]
    fn simple_messages_to_one_set_are_packed_in_their_order() {
        let message = |row: u64| {
            let (from, to) = (ActorId::new(SetId(1 + row as u16 % 2), row << 20), ActorId::new(SET, mix64(row) >> 30));
            let payload = &mix64(row).to_le_bytes()[..row as usize % 9];
            Envelope { hlc: (7 << 32) - 50 + row, ..Envelope::new(from, to, row as u16, Flags::NONE, payload).unwrap() }
        };
        let mut all: Vec<_> = (0..200).map(message).collect();
        assert_sorted(&Sorter::mix(all.iter()).unwrap(), &all, |_| Destination::Set(SET));
        all[150].to_set += 1;
        all[50].set_flags(Flags::CONTROL);
        assert!(Sorter::mix(all[100..].iter()).is_none() && Sorter::mix(all[..100].iter()).is_none());
    }

    #[test]
    fn messages_replies_and_publishes_are_sorted_apart_and_anything_else_is_left_alone() {
        let (sharding, mut sorter) = (Sharding::new(KeySpace::Dense { count: 1000 }, 8), Sorter::default());
        let message = |row: u64| {
            let (random, from) = (mix64(row), ActorId::new(SetId(1 + row as u16 % 2), row << 20));
            let (to, flags) = match random % 3 {
                0 => (ActorId::new(SET, random % 1000), Flags::ASK),
                1 => (ActorId::client(SessionId(1 + row as u32 % 2), random as u32), Flags::REPLY),
                _ => (ActorId::topic(5 + row as u32 % 2), Flags::NONE),
            };
            let payload = &random.to_le_bytes()[..row as usize % 9];
            Envelope { hlc: (7 << 32) - 50 + row, ..Envelope::new(from, to, row as u16, flags, payload).unwrap() }
        };
        let mut sort = |all: &[Envelope]| sorter.sort(all.iter(), 2, |envelope| destination(sharding, envelope));
        let mut all: Vec<_> = (0..200).map(message).collect();
        for part in [&all[..], &all[60..], &[all[0]; 2]] {
            assert_sorted(&sort(part).unwrap(), part, |envelope| destination(sharding, envelope).unwrap().0);
        }
        assert!(sort(&all[..4]).is_none(), "the runs are too short");
        all[100].set_flags(Flags::REPLY.with(Flags::CONTROL));
        assert!(sort(&all).is_none());
    }

    #[test]
    fn long_rows_are_sorted_or_mixed_with_one_row_for_each_message() {
        let sharding = Sharding::new(KeySpace::Dense { count: 1000 }, 8);
        for bytes in [33, 80, 512] {
            let all = long_messages(0..300, bytes);
            let messages = || all.chunks(bytes.div_ceil(32));
            let joined = |message: &[Envelope]| message.iter().flat_map(|slot| slot.payload).take(bytes).collect();
            let payloads: Vec<Vec<u8>> = messages().map(joined).collect();
            let rows = || {
                let (keys, payloads) =
                    (messages().map(|message| message[0].to_key), payloads.iter().map(Vec::as_slice));
                Rows { header: all[0], sharding, keys, payloads, first_ask: None }
            };
            let shard_of = |slot: &Envelope| destination(sharding, &Envelope { bits: 0, ..*slot }).unwrap().0;
            assert_sorted(&rows().sort(), &all, shard_of);
            assert_sorted(&rows().mix(), &all, |_| Destination::Set(SetId(1)));
            assert_eq!(rows().sort().runs[0].1.layout().row_bytes(), 2 + bytes);
        }
    }

    #[test]
    fn a_destination_gets_a_run_for_each_stretch_of_one_shape() {
        let publish = |number: u64, tag: u32, bytes| {
            let to = ActorId::topic(tag);
            long_message(number, bytes).into_iter().map(move |slot| Envelope {
                to_set: to.set.0,
                to_key: to.key,
                ..slot
            })
        };
        let both = |number| publish(number, 5, 80).chain(publish(number, 6, if number == 10 { 512 } else { 8 }));
        let mut all: Vec<_> = (0..30).flat_map(both).collect();
        let sort = |all: &[Envelope]| Sorter::default().sort(all.iter(), 2, |it| Destination::of(it, || None));
        let bundle = sort(&all).unwrap();
        let shapes = bundle.runs.iter().map(|(to, run)| (*to, run.messages(), run.layout().width(Column::Payload)));
        let [five, six] = [5, 6].map(Destination::Topic);
        assert_eq!(shapes.collect::<Vec<_>>(), [(five, 30, 80), (six, 10, 8), (six, 1, 512), (six, 19, 8)]);
        for (to, tag) in [(five, 5), (six, 6)] {
            let slots = bundle.runs.iter().filter(|(of, _)| *of == to).flat_map(|(_, run)| run.iter());
            assert!(slots.eq(all.iter().copied().filter(|slot| slot.to_key == tag)));
        }
        assert_eq!(bundle.messages, all.len());
        assert!(sort(&all[1..]).is_none() && sort(&all[..all.len() - 2]).is_none(), "a message is not whole");
        all[5].hlc += 1;
        assert!(sort(&all).is_none(), "a slot is of another message");
    }
}
