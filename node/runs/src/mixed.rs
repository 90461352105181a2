//! Runs that mix the shards of a set: finding the shard of each row, and dividing the rows without expanding them.

use ringfleet_abi::ShardIndex;

use crate::columns::widen;
use crate::sort::{append_long, columns_before_long};
use crate::{Column, Run, Sharding};

/// The shard of a key that its set does not have. No shard has this index.
pub const NO_SHARD: u16 = u16::MAX;

/// Copies these rows of a column.
fn pick(column: &[u8], width: usize, rows: &[u32], into: &mut [u8]) {
    #[inline(always)]
    fn at_width<const N: usize>(column: &[u8], rows: &[u32], into: &mut [u8]) {
        let values = column.as_chunks::<N>().0;
        into.as_chunks_mut::<N>().0.iter_mut().zip(rows).for_each(|(into, &row)| *into = values[row as usize]);
    }
    match width {
        0 => {}
        2 => at_width::<2>(column, rows, into),
        4 => at_width::<4>(column, rows, into),
        8 => at_width::<8>(column, rows, into),
        16 => at_width::<16>(column, rows, into),
        24 => at_width::<24>(column, rows, into),
        32 => at_width::<32>(column, rows, into),
        _ => {
            for (into, &row) in into.chunks_exact_mut(width).zip(rows) {
                into.copy_from_slice(&column[row as usize * width..][..width]);
            }
        }
    }
}

impl Run {
    /// Appends the shard of each slot, or [`NO_SHARD`].
    pub fn shards(&self, sharding: Sharding, into: &mut Vec<u16>) {
        let first = into.len();
        self.message_shards(sharding, into);
        if !self.layout().is_long() || self.is_empty() {
            return;
        }
        let (rows, stride) = (into.len() - first, self.stride());
        let missing = stride - 1 - self.following_slots(0);
        into.resize(first + self.len(), NO_SHARD);
        let shards = &mut into[first..];
        // From the back, so that each row is read before its place is overwritten.
        for row in (0..rows).rev() {
            let (shard, end) = (shards[row], self.len().min((row + 1) * stride - missing));
            shards[(row * stride).saturating_sub(missing)..end].fill(shard);
        }
    }

    /// Appends the shard of each message that it has a slot of, or [`NO_SHARD`].
    pub fn message_shards(&self, sharding: Sharding, into: &mut Vec<u16>) {
        fn at_width<const N: usize>(column: &[u8], base: u64, sharding: Sharding, into: &mut Vec<u16>) {
            sharding.shards_of(column.as_chunks::<N>().0.iter().map(|it| base.wrapping_add(widen(it))), into);
        }
        let (column, base) = (self.column(Column::Target, 0..self.len()), self.base.to_key);
        match self.layout().width(Column::Target) {
            0 => into.resize(into.len() + self.rows(), sharding.shard_of(base).map_or(NO_SHARD, |shard| shard.0)),
            2 => at_width::<2>(column, base, sharding, into),
            4 => at_width::<4>(column, base, sharding, into),
            _ => at_width::<8>(column, base, sharding, into),
        }
    }

    /// A copy of these of its slots.
    ///
    /// # Panics
    /// If they are not whole messages of the run.
    #[must_use]
    pub fn select(&self, slots: &[u32]) -> Self {
        if !self.layout().is_long() {
            return self.select_messages(slots);
        }
        let stride = self.stride();
        let row_of = |message: &[u32]| {
            let (first, last) = (message[0] as usize, message[message.len() - 1] as usize);
            assert!(last + 1 - first == stride && self.is_whole(first..last + 1), "C3: a message is selected whole");
            (first.div_ceil(stride)) as u32
        };
        self.select_messages(&slots.chunks(stride).map(row_of).collect::<Vec<_>>())
    }

    /// A copy of these of its messages, numbered as by [`Run::message_shards`].
    ///
    /// # Panics
    /// If it has no such message.
    #[must_use]
    pub fn select_messages(&self, rows: &[u32]) -> Self {
        let mut bytes = columns_before_long(self.layout(), rows.len());
        let mut rest = bytes.as_mut_slice();
        for column in Column::ALL {
            if column == Column::Payload && self.layout().is_long() {
                let (payloads, width) = (self.column(column, 0..self.len()), self.layout().width(column));
                let picked = rows.iter().map(|&row| &payloads[row as usize * width..]);
                append_long(&mut bytes, self.layout(), rows.len(), picked);
                break;
            }
            let (width, into) = (self.layout().width(column), std::mem::take(&mut rest));
            let (into, behind) = into.split_at_mut(rows.len() * width);
            if width > 0 {
                pick(self.column(column, 0..self.len()), width, rows, into);
            }
            rest = behind;
        }
        self.with_columns(bytes, rows.len())
    }

    /// One run for each shard, all in one buffer. `None` if the set lacks a key, or there are fewer than `mean_run_min` slots for each of its shards.
    #[must_use]
    pub fn by_shard(&self, sharding: Sharding, mean_run_min: usize) -> Option<Vec<(ShardIndex, Self)>> {
        if self.len() < mean_run_min * usize::from(sharding.shards()) {
            return None;
        }
        let (mut shards, mut groups) = (Vec::new(), Groups::default());
        assert!(self.is_whole(0..self.len()), "C3: only whole messages are sorted");
        self.message_shards(sharding, &mut shards);
        if shards.contains(&NO_SHARD) {
            return None;
        }
        groups.divide(shards.iter().map(|&shard| shard.into()));
        let rows: Vec<u32> = groups.iter().flat_map(|(_, rows)| rows).copied().collect();
        let sorted = if groups.used.len() == 1 { self.clone() } else { self.select_messages(&rows) };
        let mut end = 0;
        let run = |(shard, rows): (usize, &[u32])| {
            let start = end;
            end += rows.len() * self.stride();
            (ShardIndex(shard as u16), sorted.slice(start..end))
        };
        Some(groups.iter().map(run).collect())
    }
}

/// The rows of a run by group, each in their order. It keeps its lists between calls.
#[derive(Debug, Default)]
pub struct Groups {
    rows: Vec<Vec<u32>>,
    /// The groups that have rows.
    used: Vec<usize>,
}

impl Groups {
    /// Takes the group of each row, a small number.
    #[inline]
    pub fn divide(&mut self, groups: impl Iterator<Item = usize>) {
        self.used.drain(..).for_each(|group| self.rows[group].clear());
        for (row, group) in groups.enumerate() {
            match self.rows.get_mut(group) {
                Some(rows) if !rows.is_empty() => rows.push(row as u32),
                _ => self.begin(group, row as u32),
            }
        }
    }

    #[cold]
    fn begin(&mut self, group: usize, row: u32) {
        if self.rows.len() <= group {
            self.rows.resize_with(group + 1, Vec::new);
        }
        self.rows[group].push(row);
        self.used.push(group);
    }

    /// Each group that has rows, with them.
    pub fn iter(&self) -> impl Iterator<Item = (usize, &[u32])> {
        self.used.iter().map(|&group| (group, &self.rows[group][..]))
    }

    /// These slots of the run that was divided: by reference if they are all.
    #[must_use]
    pub fn select(&self, rows: &[u32], run: &Run) -> Run {
        if self.used.len() == 1 { run.clone() } else { run.select(rows) }
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::hash::mix64;
    use ringfleet_abi::{Envelope, KeySpace};

    use super::*;

    fn messages(keys: u64, payload_bytes: u16) -> Vec<Envelope> {
        let message = |row: u64| {
            let mut envelope =
                Envelope { to_key: mix64(row) % keys, from_key: row, bits: payload_bytes, ..Envelope::default() };
            envelope.payload[..payload_bytes.into()].fill(row as u8);
            envelope
        };
        (0..300).map(message).collect()
    }

    #[test]
    fn a_run_is_divided_by_shard_in_its_order() {
        let dense = |count| (KeySpace::Dense { count }, count);
        for (keys, count) in [dense(1), dense(1000), dense(1 << 20), dense(1 << 40), (KeySpace::Hashed, u64::MAX)] {
            for payload_bytes in [0, 3, 8, 24, 32] {
                let (all, sharding) = (messages(count, payload_bytes), Sharding::new(keys, count.min(7) as u16));
                let runs = Run::of(&all).slice(10..300).by_shard(sharding, 4).expect("they are enough");
                assert_eq!(runs.iter().map(|(_, run)| run.len()).sum::<usize>(), 290);
                for (shard, run) in runs {
                    let own = all[10..].iter().filter(|it| keys.shard_of(sharding.shards(), it.to_key) == Some(shard));
                    assert!(run.iter().eq(own.copied()), "{keys:?}, {payload_bytes} bytes");
                }
            }
        }
    }

    #[test]
    fn long_messages_are_divided_and_selected_whole() {
        let (all, sharding) =
            (crate::long::tests::messages(0..100, 80), Sharding::new(KeySpace::Dense { count: 1000 }, 4));
        let runs = Run::of(&all).slice(3..300).by_shard(sharding, 4).expect("they are enough");
        assert_eq!(runs.len(), 4);
        for (shard, run) in runs {
            assert!(run.iter().eq(all[3..].iter().copied().filter(|it| it.to_key / 250 == u64::from(shard.0))));
        }
        let selected = Run::of(&all).slice(1..300).select(&[2, 3, 4, 8, 9, 10]);
        assert!(selected.iter().eq([&all[3..6], &all[9..12]].concat()));
    }

    #[test]
    fn a_key_that_the_set_lacks_has_no_shard() {
        let (run, sharding) = (Run::of(&messages(101, 0)), Sharding::new(KeySpace::Dense { count: 100 }, 4));
        let mut shards = Vec::new();
        run.shards(sharding, &mut shards);
        assert!(shards.into_iter().eq(run.iter().map(|it| if it.to_key < 100 {
            it.to_key as u16 / 25
        } else {
            NO_SHARD
        })));
        assert!(run.has_target(100) && run.by_shard(sharding, 1).is_none());
    }
}
