//! What a shard keeps of its named producers: who holds each name, and how far each partition is applied (C5).
//!
//! A change is an [`Entry`] too, and merging one only ever raises holder, era and positions. So a journal may repeat changes that the
//! checkpoint has. See `docs/internals/producers.md`.

use std::collections::BTreeMap;

/// The longest name.
pub const NAME_BYTES_MAX: usize = 128;
/// Names on one set. At the bound a new one takes the place of a forgotten one, or is refused.
pub const NAMES_MAX: usize = 256;
/// Partitions of one name. Further ones are refused by the client, and ignored by a node.
pub const PARTITIONS_MAX: usize = 1024;
/// Positions of one name on all shards of its set.
const POSITIONS_MAX: usize = 256 << 10;
/// The partitions from this one on are reserved for event time.
pub const RESERVED_FROM: u32 = u32::MAX - 1;
/// The name that a load or table without a producer holds on the first shard, while it sends watermarks.
pub const FEED_NAME: &str = "note:event-time";

/// How many partitions a name may have on a set with so many shards.
#[must_use]
pub fn partitions_max(shards: u16) -> usize {
    PARTITIONS_MAX.min(POSITIONS_MAX / usize::from(shards.max(1)))
}

/// Whether this is a name, or empty.
#[must_use]
pub fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._:/-".contains(&byte))
}

/// By partition: the position below which everything is applied.
pub type Positions = BTreeMap<u32, u64>;

/// Who may send under a name. The greater of two fences the other; sessions are numbered by the Raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    /// The session that opened the name. A rewind keeps it, so a fenced holder cannot come back that way.
    pub token: u32,
    /// The session that sends.
    pub session: u32,
}

/// One name on one shard, or a change of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The name.
    pub name: String,
    /// Its holder.
    pub holder: Holder,
    /// Rises when the name is forgotten or starts anew. Positions of a lower era are void, on whichever shard they are left.
    pub era: u32,
    /// Whether it is kept only to fence earlier holders.
    pub is_forgotten: bool,
    /// What the shard has applied.
    pub positions: Positions,
}

impl Entry {
    /// The same name, holder and era with other positions.
    #[must_use]
    pub fn with_positions(&self, positions: Positions) -> Self {
        Self { name: self.name.clone(), positions, ..*self }
    }

    /// Applies a change of the same name.
    pub fn merge(&mut self, change: &Self) {
        if change.holder > self.holder {
            (self.holder, self.is_forgotten) = (change.holder, false);
        }
        self.is_forgotten |= change.is_forgotten && change.holder == self.holder;
        if change.era > self.era {
            (self.era, self.positions) = (change.era, Positions::new());
        }
        for (&partition, &next) in change.positions.iter().filter(|_| change.era == self.era) {
            let has_room = self.positions.len() < PARTITIONS_MAX;
            match self.positions.get_mut(&partition) {
                Some(known) => *known = next.max(*known),
                None if has_room => _ = self.positions.insert(partition, next),
                None => {}
            }
        }
    }

    /// The length of its encoding.
    #[must_use]
    pub fn bytes(&self) -> usize {
        16 + self.name.len() + 12 * self.positions.len()
    }

    /// Appends `token (4) | session (4) | era (4) | forgotten (1) | name length (1) | partitions (2) | name | (partition (4), next (8))*`.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend([self.holder.token, self.holder.session, self.era].into_iter().flat_map(u32::to_le_bytes));
        bytes.extend([self.is_forgotten.into(), self.name.len() as u8]);
        bytes.extend((self.positions.len() as u16).to_le_bytes());
        bytes.extend(self.name.bytes());
        for (partition, next) in &self.positions {
            bytes.extend(partition.to_le_bytes().into_iter().chain(next.to_le_bytes()));
        }
    }

    /// Reads entries that follow each other; `None` if they are malformed.
    #[must_use]
    pub fn decode_all(mut bytes: &[u8]) -> Option<Vec<Self>> {
        fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.try_into().ok()
        }
        let (bytes, mut entries) = (&mut bytes, Vec::new());
        while !bytes.is_empty() {
            let mut word = || take(bytes).map(u32::from_le_bytes);
            let (holder, era) = (Holder { token: word()?, session: word()? }, word()?);
            let [forgotten @ 0..=1, name_bytes] = take(bytes)? else { return None };
            let count = usize::from(u16::from_le_bytes(take(bytes)?));
            let name = str::from_utf8(bytes.split_off(..usize::from(name_bytes))?).ok()?.to_owned();
            let position = |_| Some((u32::from_le_bytes(take(bytes)?), u64::from_le_bytes(take(bytes)?)));
            let positions = (0..count).map(position).collect::<Option<_>>()?;
            let entry = Self { name, holder, era, is_forgotten: forgotten == 1, positions };
            entries.push(Some(entry).filter(Self::is_valid)?);
        }
        Some(entries)
    }

    /// Whether it is within the limits.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        is_name(&self.name) && self.positions.len() <= PARTITIONS_MAX
    }
}

/// The names of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// Sorted by name.
    entries: Vec<Entry>,
}

impl Table {
    /// Its entries, sorted by name.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.entries.binary_search_by(|entry| entry.name.as_str().cmp(name))
    }

    /// The entry of a name.
    #[must_use]
    pub fn entry(&self, name: &str) -> Option<&Entry> {
        self.find(name).ok().map(|at| &self.entries[at])
    }

    /// Applies a change, and returns the entry. `None` if the name is new and there is no room.
    pub fn merge(&mut self, change: &Entry) -> Option<&Entry> {
        let mut found = self.find(&change.name);
        if found.is_err() && self.entries.len() >= NAMES_MAX {
            let forgotten = self.entries.iter().enumerate().filter(|(_, entry)| entry.is_forgotten);
            let (oldest, _) = forgotten.min_by_key(|(_, entry)| entry.holder)?;
            self.entries.remove(oldest);
            found = self.find(&change.name);
        }
        let at = found.unwrap_or_else(|at| {
            self.entries.insert(at, Entry { name: change.name.clone(), ..Entry::default() });
            at
        });
        self.entries[at].merge(change);
        Some(&self.entries[at])
    }

    /// Frees every name for any session. The sessions of another cluster mean nothing here.
    pub fn drop_holders(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.holder = Holder::default());
    }
}

impl<'a> FromIterator<&'a Entry> for Table {
    fn from_iter<T: IntoIterator<Item = &'a Entry>>(changes: T) -> Self {
        let mut table = Self::default();
        changes.into_iter().for_each(|change| _ = table.merge(change));
        table
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn entry(name: &str, session: u32, era: u32, positions: &[(u32, u64)]) -> Entry {
        let (holder, positions) = (Holder { token: session, session }, positions.iter().copied().collect());
        Entry { name: name.to_owned(), holder, era, is_forgotten: false, positions }
    }

    #[test]
    fn changes_may_be_repeated_and_a_new_era_voids_older_positions() {
        let forgotten = Entry { is_forgotten: true, ..entry("a", 5, 5, &[]) };
        let changes =
            [entry("a", 3, 3, &[(0, 90), (1, 7)]), forgotten, entry("a", 8, 8, &[(0, 4)]), entry("a", 9, 8, &[(2, 1)])];
        for again in 0..changes.len() {
            let table: Table = changes.iter().chain(&changes[again..=again]).collect();
            assert_eq!(table.entries(), [entry("a", 9, 8, &[(0, 4), (2, 1)])], "change {again} again");
        }
        assert!(changes[..2].iter().collect::<Table>().entries()[0].is_forgotten);
    }

    #[test]
    fn a_full_table_gives_up_only_forgotten_names() {
        let entries: Vec<_> = (0..NAMES_MAX).map(|at| entry(&format!("n{at}"), 1, 1, &[])).collect();
        let mut table: Table = entries.iter().collect();
        assert_eq!(table.merge(&entry("new", 4, 0, &[])), None);
        for (name, session) in [("n7", 3), ("n8", 2)] {
            table.merge(&Entry { is_forgotten: true, ..entry(name, session, session, &[]) });
        }
        assert!(table.merge(&entry("new", 4, 0, &[])).is_some());
        assert_eq!((table.entry("n7").is_some(), table.entry("n8"), table.entries().len()), (true, None, NAMES_MAX));
    }

    #[test]
    fn entries_round_trip_and_a_cut_one_is_refused() {
        let one = entry("kafka/orders", 3, 2, &[(0, u64::MAX), (7, 1 << 40)]);
        let mut bytes = Vec::new();
        one.encode(&mut bytes);
        assert_eq!((bytes.len(), Entry::decode_all(&bytes)), (one.bytes(), Some(vec![one])));
        assert!((1..bytes.len()).all(|end| Entry::decode_all(&bytes[..end]).is_none()));
        bytes[16] = b' ';
        assert_eq!(Entry::decode_all(&bytes), None);
    }
}
