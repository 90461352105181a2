//! Between a shard in a GPU's memory (`device/keys.cuh`) and its image, piece by piece (C6, C8). The shard is closed meanwhile.
//!
//! ```text
//!   record:  generation | stamp and flags | state | drawn, window (if the set keeps them)
//!            a failed actor has its fault and site in place of the generation
//!   dense:   a record for each key
//!   hashed:  a record for each place | those of the two keys that have no place | head | the word of each place
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use bytemuck::{cast_slice, cast_slice_mut};
use ringfleet_abi::envelope::FLAGS_SHIFT;
use ringfleet_abi::hash::mix64;
use ringfleet_abi::{ActorKey, Envelope, Failure, Flags, SetId};
use ringfleet_kernels::device_type::{RECORD_HEADER_BYTES, RECORD_UNIT_BYTES, Record};
use ringfleet_kernels::layout::MovedTimer;

use super::error::CudaError;
use super::kernel::Resident;
use ringfleet_device::image::{Actor, Builder, Contents, Image, PendingTimer, Piece, Schema};

// As in `device/keys.cuh`; a test compares them.
const RECORD_STOPPED: u64 = 1 << 62;
const FREE: u64 = 0;
const LEFT: u64 = 1;
const APART: usize = 2;
const KEY_GROUP: usize = 4;
const PROBED_MAX: usize = 128;

/// In the bits of a timer's message, as a worker keeps it.
pub(super) const FIRED: u16 = Flags::SPARE.bits() << FLAGS_SHIFT;
const UNIT_WORDS: usize = RECORD_UNIT_BYTES as usize / 8;
const HEADER_WORDS: usize = RECORD_HEADER_BYTES as usize / 8;
/// Words of records that are copied at once, 1 MiB: controls and peers are served in between. They wait while a whole image is sorted or checked.
const PIECE_WORDS: usize = 128 << 10;
/// Unused records of up to 32 KiB are copied with their neighbours, which is cheaper than another copy.
const GAP_WORDS: usize = 4 << 10;

/// Where the records of a shard are, and what they look like.
#[derive(Clone, Copy, Debug)]
pub(super) struct Records {
    pub(super) schema: Schema,
    pub(super) record: Record,
    /// In units from the arena's begin.
    pub(super) base: u64,
    /// Keys of a dense shard, places of a hashed one.
    pub(super) capacity: usize,
}

impl Records {
    pub(super) fn is_hashed(&self) -> bool {
        self.schema.first_key().is_none()
    }

    fn count(&self) -> usize {
        self.capacity + if self.is_hashed() { APART } else { 0 }
    }

    fn record_words(&self) -> usize {
        self.record.units as usize * UNIT_WORDS
    }

    /// The words of the state in a record.
    fn state(&self) -> Range<usize> {
        HEADER_WORDS..HEADER_WORDS + self.schema.state_bytes() / 8
    }

    fn head_at(&self) -> usize {
        self.count() * self.record_words()
    }

    fn key_word_at(&self, place: usize) -> usize {
        self.head_at() + UNIT_WORDS + place
    }

    /// The records that are copied next. Those that have no place are a piece of their own.
    fn piece(&self, from: usize) -> Range<usize> {
        let end = if from < self.capacity { self.capacity } else { self.count() };
        from..end.min(from + (PIECE_WORDS / self.record_words()).max(1))
    }

    /// The key words of a piece, if it consists of places of a hashed table.
    fn key_words(&self, gpu: &Resident, piece: &Range<usize>) -> Result<Option<Vec<u64>>, CudaError> {
        let has_words = self.is_hashed() && piece.start < self.capacity;
        has_words.then(|| self.read(gpu, self.key_word_at(piece.start), piece.len())).transpose()
    }

    /// The size of the shard in GPU memory.
    pub(super) fn bytes(&self) -> u64 {
        8 * if self.is_hashed() { self.key_word_at(self.capacity) } else { self.head_at() } as u64
    }

    pub(super) fn offset(&self, word: usize) -> usize {
        (self.base as usize * UNIT_WORDS + word) * 8
    }

    fn read(&self, gpu: &Resident, word: usize, count: usize) -> Result<Vec<u64>, CudaError> {
        let mut words = vec![0; count];
        gpu.memory.arena.read(self.offset(word), &mut words, &gpu.copy)?;
        Ok(words)
    }

    fn write(&self, gpu: &Resident, word: usize, words: &[u64]) -> Result<(), CudaError> {
        gpu.memory.arena.write(self.offset(word), words, &gpu.copy)
    }
}

/// Ranges that cover these ascending places. A hashed table is mostly empty, so a transfer copies only the records that are in use.
fn spans(places: impl Iterator<Item = usize>, record_words: usize) -> Vec<Range<usize>> {
    let mut spans: Vec<Range<usize>> = Vec::new();
    for place in places {
        match spans.last_mut() {
            Some(last) if place <= last.end + GAP_WORDS / record_words => last.end = place + 1,
            _ => spans.push(place..place + 1),
        }
    }
    spans
}

/// Makes the image of a shard.
#[derive(Debug)]
pub(super) struct Reader {
    records: Records,
    next: usize,
    image: Builder,
    /// Pieces of the image that have been taken.
    pieces: u32,
    timers: Vec<MovedTimer>,
    /// Device time of the capture.
    now_ms: u64,
    /// Of the actors that have timers, once they are found alive and well.
    generations: BTreeMap<ActorKey, Option<u64>>,
}

impl Reader {
    /// With the timers that its worker gave up at `now_ms`.
    pub(super) fn new(records: Records, mut timers: Vec<MovedTimer>, now_ms: u64) -> Self {
        timers.sort_unstable_by_key(|timer| (timer.due_ms, timer.number));
        let generations = timers.iter().map(|timer| (envelope_of(timer).to_key, None)).collect();
        Self { records, next: 0, image: Builder::new(records.schema), pieces: 0, timers, now_ms, generations }
    }

    /// Reads one piece; says whether it was the last.
    pub(super) fn step(&mut self, gpu: &Resident) -> Result<bool, CudaError> {
        let records = self.records;
        let (piece, each) = (records.piece(self.next), records.record_words());
        if let Some(key_words) = records.key_words(gpu, &piece)? {
            // The stamps of the other places are covered by the table's head.
            for span in spans((0..piece.len()).filter(|&at| key_words[at] > LEFT), each) {
                let words = records.read(gpu, (piece.start + span.start) * each, span.len() * each)?;
                for (word, record) in key_words[span].iter().zip(words.chunks_exact(each)).filter(|it| *it.0 > LEFT) {
                    self.take(!word, record);
                }
            }
        } else {
            if records.is_hashed() {
                let given_back = records.read(gpu, records.head_at(), HEADER_WORDS)?;
                self.image.raise_floor(given_back[1] & !RECORD_STOPPED);
            }
            let words = records.read(gpu, piece.start * each, piece.len() * each)?;
            for (at, record) in piece.clone().zip(words.chunks_exact(each)) {
                let apart = || !((at - records.capacity) as u64);
                self.take(records.schema.first_key().map_or_else(apart, |first| first.wrapping_add(at as u64)), record);
            }
        }
        self.next = piece.end;
        Ok(piece.end == records.count())
    }

    fn take(&mut self, key: ActorKey, record: &[u64]) {
        let (generation, stamp, state) = (record[0], record[1], self.records.state());
        if stamp == 0 || stamp & RECORD_STOPPED != 0 {
            return self.image.raise_floor(stamp & !RECORD_STOPPED);
        }
        let (drawn, window) =
            if self.records.record.keeps { (record[state.end], record[state.end + 1]) } else { (0, 0) };
        let window = if stamp & Actor::FAILED == 0 { window } else { generation };
        self.image.push(Actor { key, stamp, drawn, window }, cast_slice(&record[state]));
        if let Some(wanted) = self.generations.get_mut(&key) {
            *wanted = (stamp & Actor::FAILED == 0).then_some(generation);
        }
    }

    /// The actors that have been read, as a piece of the image, if they fill half of `bytes`.
    pub(super) fn take_piece(&mut self, bytes: u32) -> Option<Image> {
        if self.image.actors() < self.records.schema.actors_per_piece(bytes / 2) {
            return None;
        }
        let piece = self.next_piece(false);
        Some(self.image.take_piece(piece, &[]))
    }

    fn next_piece(&mut self, is_last: bool) -> Piece {
        self.pieces += 1;
        Piece { number: self.pieces - 1, is_last, is_ascending: !self.records.is_hashed() }
    }

    /// The image, or its last piece, when all records have been read.
    pub(super) fn finish(mut self) -> Image {
        let piece = self.next_piece(true);
        let pending = |timer: &MovedTimer| {
            let kept = envelope_of(timer);
            let is_orphan = self.generations[&kept.to_key] != Some(kept.from_key);
            let told = Envelope { bits: kept.bits & !FIRED, ..kept };
            PendingTimer::new(told, timer.due_ms.saturating_sub(self.now_ms), is_orphan)
        };
        self.image.take_piece(piece, &self.timers.iter().map(pending).collect::<Vec<_>>())
    }
}

fn envelope_of(timer: &MovedTimer) -> Envelope {
    bytemuck::cast(timer.envelope)
}

/// What the earlier pieces of a dense shard's image have filled.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Written {
    records: usize,
    actors: u32,
}

/// Writes the records of a shard from an image, or those up to the last key of a piece.
#[derive(Debug)]
pub(super) struct Writer {
    records: Records,
    next: usize,
    end: usize,
    actors_before: u32,
    contents: Contents,
    /// Record and number of each actor, by record.
    places: Vec<(u32, u32)>,
}

/// Of every restored actor. Vacant records have 0.
const GENERATION: u64 = 1;

impl Writer {
    /// Gives the contents back if the table has no place for one of the actors.
    pub(super) fn new(records: Records, contents: Contents) -> Result<Self, Contents> {
        let places = {
            let keys = contents.actors().map(|(actor, _)| actor.key);
            match records.schema.first_key() {
                Some(first) => Some(keys.map(|key| (key - first) as u32).zip(0..).collect()),
                None => place(keys, records.capacity),
            }
        };
        match places {
            Some::<Vec<(u32, u32)>>(places) => {
                let behind_last = places.last().map_or(0, |&(place, _)| place as usize + 1);
                let end = if contents.piece().is_last { records.count() } else { behind_last };
                Ok(Self { records, next: 0, end, actors_before: 0, contents, places })
            }
            None => Err(contents),
        }
    }

    /// Continues where earlier pieces ended. `None` if its keys are not above theirs.
    pub(super) fn behind(self, before: Written) -> Option<Self> {
        let is_above = self.places.first().is_none_or(|&(place, _)| place as usize >= before.records);
        let end = self.end.max(before.records);
        is_above.then_some(Self { next: before.records, end, actors_before: before.actors, ..self })
    }

    /// If more pieces follow: how many this completes, and what they have filled.
    pub(super) fn unfinished(&self) -> Option<(u32, Written)> {
        let piece = self.contents.piece();
        (!piece.is_last).then(|| (piece.number + 1, Written { records: self.end, actors: self.actors() }))
    }

    /// Writes one piece; says whether it was the last.
    pub(super) fn step(&mut self, gpu: &Resident) -> Result<bool, CudaError> {
        let records = self.records;
        if self.next == self.end {
            return Ok(true);
        }
        let piece = self.next..records.piece(self.next).end.min(self.end);
        if let Some(mut key_words) = records.key_words(gpu, &piece)? {
            // Free places have dormant records already, and take their stamp from the table's head.
            for &(place, _) in &self.places[self.numbers_in(&piece)] {
                key_words[place as usize - piece.start] = LEFT;
            }
            let changed = piece.clone().filter(|at| key_words[at - piece.start] != FREE);
            spans(changed, records.record_words()).into_iter().try_for_each(|span| self.write(gpu, span))?;
        } else {
            self.write(gpu, piece.clone())?;
        }
        self.next = piece.end;
        Ok(piece.end == self.end)
    }

    /// The part of `places` that lies in a range of records.
    fn numbers_in(&self, records: &Range<usize>) -> Range<usize> {
        let below = |at: usize| self.places.partition_point(|it| (it.0 as usize) < at);
        below(records.start)..below(records.end)
    }

    fn write(&self, gpu: &Resident, piece: Range<usize>) -> Result<(), CudaError> {
        let records = self.records;
        let (each, state) = (records.record_words(), records.state());
        // C6: whoever is activated here begins above the actors that stopped elsewhere.
        let vacant = self.contents.floor() | RECORD_STOPPED;
        let (mut words, mut key_words) = (vec![0; piece.len() * each], vec![FREE; piece.len()]);
        words.chunks_exact_mut(each).for_each(|record| record[1] = vacant);
        let numbers = self.numbers_in(&piece);
        for &(place, number) in &self.places[numbers.clone()] {
            let (at, (actor, saved)) = (place as usize - piece.start, self.contents.actor(number));
            let record = &mut words[at * each..][..each];
            let generation = actor.failure().map_or(GENERATION, Failure::pack);
            (record[0], record[1], key_words[at]) = (generation, actor.stamp, !actor.key);
            cast_slice_mut(&mut record[state.clone()]).copy_from_slice(saved);
            if records.record.keeps {
                (record[state.end], record[state.end + 1]) = (actor.drawn, actor.window);
            }
        }
        records.write(gpu, piece.start * each, &words)?;
        if piece.start >= records.capacity {
            let taken = numbers.start as u64;
            records.write(gpu, records.head_at(), &[0, vacant, taken, 0])?;
        } else if records.is_hashed() {
            records.write(gpu, records.key_word_at(piece.start), &key_words)?;
        }
        Ok(())
    }

    pub(super) fn actors(&self) -> u32 {
        self.actors_before + self.places.len() as u32
    }

    /// The timers, as a worker takes them.
    pub(super) fn timers(&self, set: SetId) -> Vec<MovedTimer> {
        let moved = |timer: PendingTimer| {
            let told = timer.envelope(set);
            let from_key = if timer.is_orphan() { PendingTimer::NO_GENERATION } else { GENERATION };
            let envelope = bytemuck::cast(Envelope { from_key, bits: told.bits | FIRED, ..told });
            MovedTimer { envelope, due_ms: timer.delay_ms.into(), number: 0 }
        };
        self.contents.timers().map(moved).collect()
    }
}

/// Record and number of each key in an empty table, by record; `None` if a search would not reach one.
///
/// Keys lie in the order of their homes, which carries none further than it must be: what a table held fits into it again. Those that are carried
/// over its end push the first ones on.
fn place(keys: impl Iterator<Item = ActorKey>, capacity: usize) -> Option<Vec<(u32, u32)>> {
    let (mut places, mut homes) = (Vec::new(), Vec::new());
    for (key, number) in keys.zip(0_u32..) {
        if !key < APART as u64 {
            places.push((capacity as u32 + !key as u32, number));
        } else {
            homes.push((home_of(key, capacity), number));
        }
    }
    if homes.len() > capacity {
        return None;
    }
    homes.sort_unstable();
    let mut next = homes.iter().fold(0, |next, (home, _)| next.max(*home) + 1).saturating_sub(capacity);
    for (home, number) in homes {
        let at = next.max(home);
        if at - home >= capacity.min(PROBED_MAX * KEY_GROUP) {
            return None;
        }
        places.push(((at % capacity) as u32, number));
        next = at + 1;
    }
    places.sort_unstable();
    Some(places)
}

/// The first place of the group where the search for a key begins.
fn home_of(key: ActorKey, capacity: usize) -> usize {
    mix64(key) as u32 as usize & (capacity - 1) & !(KEY_GROUP - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_constants_are_those_of_the_device_code() {
        let text = include_str!("../../../kernels/device/keys.cuh");
        for line in [
            format!("RECORD_FAILED = 1ull << {};", Actor::FAILED.ilog2()),
            format!("RECORD_STOPPED = 1ull << {};", RECORD_STOPPED.ilog2()),
            format!("FREE = {FREE}, LEFT = {LEFT};"),
            format!("APART = {APART};"),
            format!("KEY_GROUP = {KEY_GROUP};"),
            format!("PROBED_MAX = {PROBED_MAX};"),
        ] {
            assert!(text.contains(&line), "{line}");
        }
    }

    #[test]
    fn no_free_place_lies_between_a_key_and_its_home_however_full_the_table_is() {
        for (capacity, first) in [4, 16, 64, 1024].into_iter().flat_map(|it| (0..20).map(move |n| (it, n << 32))) {
            for count in [capacity / 2, capacity - 1, capacity] {
                let places = place(first..first + count as u64, capacity).expect("room");
                let taken: BTreeMap<usize, u64> = places.iter().map(|it| (it.0 as usize, it.1.into())).collect();
                assert_eq!(taken.len(), count, "a place is taken once");
                for (at, number) in &taken {
                    let way = (home_of(first + number, capacity)..).map(|on| on % capacity);
                    assert!(way.take_while(|on| on != at).all(|on| taken.contains_key(&on)));
                }
            }
        }
    }

    #[test]
    fn only_used_records_and_short_gaps_are_copied() {
        assert_eq!(spans(std::iter::empty(), 32), []);
        assert_eq!(spans([3, 4, 133, 263, 4000].into_iter(), 32), [3..134, 263..264, 4000..4001]);
    }

    #[test]
    fn keys_that_a_search_would_not_reach_have_no_place() {
        assert!(place(0..17, 16).is_none());
        let of_one_home = |count| (0..).filter(|key| home_of(*key, 1024) == 8).take(count);
        assert!(place(of_one_home(512), 1024).is_some() && place(of_one_home(513), 1024).is_none());
    }
}
