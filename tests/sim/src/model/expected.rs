//! The model: what exists, and what each reader must see and must not see. It does no I/O.
//!
//! Deleting something drops its value here, so whatever is declared again under the name begins empty.

use std::collections::{BTreeMap, BTreeSet};

use super::shell::{Rows, User};

/// The `journal` set of accounts, which has provenance.
pub const LEDGER: &str = "ledger";
/// The `snapshot` set of accounts.
pub const DRAFT: &str = "draft";
/// The `journal` set that a producer feeds.
pub const FEED: &str = "feed";
/// The accounts of a set.
pub const KEYS: u64 = 3;
/// How far a node's clock may be from true time.
const CLOCK_ERROR_MS: u64 = 200;

/// A message to an account, and what that publishes for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub serial: u64,
    pub set: &'static str,
    pub key: u64,
    /// From 1, for each account.
    pub count: u64,
    pub rate: u64,
}

/// A set of accounts.
#[derive(Debug, Default)]
pub struct Book {
    /// All that was acknowledged, in order.
    pub entries: Vec<Entry>,
    /// So many are known to be in a checkpoint.
    pub saved: usize,
}

impl Book {
    pub fn of_key(&self, key: u64) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.key == key)
    }

    /// Compares the counts and serials of its accounts.
    pub fn check_state(&self, rows: &Rows) -> Result<(), String> {
        for key in (0..KEYS).chain(rows.keys().copied()) {
            let wanted = [self.of_key(key).count() as u64, self.of_key(key).map(|entry| entry.serial).sum()];
            let found = rows.get(&key).map_or([0; 2], |([count, serials, _], _)| [*count, *serials]);
            if found != wanted {
                return Err(format!("account {key} has {found:?} as the count and sum of its posts, not {wanted:?}"));
            }
        }
        Ok(())
    }

    /// Compares the rates that they have met.
    pub fn check_rates(&self, rows: &Rows) -> Result<(), String> {
        rows.iter().try_for_each(|(&key, &([count, _, rates], _))| {
            let wanted: u64 = self.of_key(key).take(count as usize).map(|entry| entry.rate).sum();
            if rates == wanted { Ok(()) } else { Err(format!("account {key} has met rates of {rates}, not {wanted}")) }
        })
    }

    /// After a crash: forgets the unsaved entries that the accounts have lost, and returns their serials.
    pub fn roll_back(&mut self, rows: &Rows) -> Vec<u64> {
        let is_lost = |entry: &mut Entry| rows.get(&entry.key).is_none_or(|([count, ..], _)| *count < entry.count);
        self.entries.extract_if(self.saved.., is_lost).map(|entry| entry.serial).collect()
    }
}

/// A durable topic.
#[derive(Debug, Default)]
pub struct Topic {
    /// What it may have, by serial.
    pub entries: BTreeMap<u64, Entry>,
    /// The serials of those that it need not have.
    pub optional: BTreeSet<u64>,
    /// The offset of its oldest message.
    pub start: u64,
    /// The serials that were read, from there on.
    pub read: Vec<u64>,
    /// What its named subscriber has committed.
    pub committed: Option<u64>,
}

impl Topic {
    pub fn end(&self) -> u64 {
        self.start + self.read.len() as u64
    }

    /// Compares all that a reader has found after a checkpoint, from the offset `start` on.
    pub fn check(&self, start: u64, found: &[Entry]) -> Result<(), String> {
        if start != self.start {
            return Err(format!("it starts at offset {start}, not at {}", self.start));
        }
        let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
        for (at, entry) in found.iter().enumerate() {
            let wrong = |why: &str| Err(format!("offset {} has {entry:?}, {why}", start + at as u64));
            match self.entries.get(&entry.serial) {
                None => return wrong("which was undone, or never published to it"),
                Some(wanted) if wanted != entry => return wrong(&format!("not {wanted:?}")),
                _ if !seen.insert(entry.serial) => return wrong("a second time"),
                _ if last.insert((entry.set, entry.key), entry.serial) > Some(entry.serial) => {
                    return wrong("too late");
                }
                _ if self.read.get(at).is_some_and(|before| *before != entry.serial) => {
                    return wrong("and had another");
                }
                _ => {}
            }
        }
        let is_missing = |serial: &&u64| !seen.contains(*serial) && !self.optional.contains(*serial);
        let missing: Vec<_> = self.entries.keys().filter(is_missing).collect();
        let Some(first) = missing.first().map(|serial| self.entries[*serial]) else { return Ok(()) };
        Err(format!("it lacks {} of {} acknowledged messages, the first {first:?}", missing.len(), self.entries.len()))
    }

    /// From now on it must have exactly this.
    pub fn settle(&mut self, start: u64, found: &[Entry]) {
        self.entries = found.iter().map(|entry| (entry.serial, *entry)).collect();
        (self.start, self.read) = (start, found.iter().map(|entry| entry.serial).collect());
        self.optional.clear();
    }
}

/// A set that a producer feeds. The record at position N counts in the actor with key N.
#[derive(Debug, Default)]
pub struct Feed {
    /// Whether its `max_actors` is too low.
    pub is_small: bool,
    /// The highest position that was seen.
    pub position: u64,
    /// No record from here on was sent.
    pub sent: u64,
}

impl Feed {
    /// Compares its actors with the position at which the producer would resume.
    pub fn check(&self, position: u64, rows: &Rows) -> Result<(), String> {
        if !(self.position..=self.sent).contains(&position) {
            return Err(format!("the producer resumes at {position}, not from {} to {}", self.position, self.sent));
        }
        if let Some((key, ([count, ..], _))) =
            rows.iter().find(|(key, ([count, ..], _))| *count > 1 || **key >= self.sent)
        {
            return Err(format!("record {key} of {} is applied {count} times", self.sent));
        }
        match (0..position).filter(|key| !rows.contains_key(key)).count() {
            0 => Ok(()),
            missing => Err(format!("the producer resumes at {position}, but {missing} records before are not applied")),
        }
    }
}

/// A timer. Its key is its place among all of a run.
#[derive(Debug)]
pub struct Timer {
    /// Unix times between which it is due.
    pub due_ms: (u64, u64),
    pub is_cancelled: bool,
}

/// Compares the bells with the timers. Those that were due by `by_ms` must have rung.
pub fn check_timers(timers: &[Timer], bells: &Rows, by_ms: u64) -> Result<(), String> {
    for (key, Timer { due_ms: (earliest, latest), is_cancelled }) in (0_u64..).zip(timers) {
        let wrong = |why: String| Err(format!("timer {key} {why}"));
        match bells.get(&key) {
            Some(_) if *is_cancelled => return wrong("has overtaken the message that cancelled it".to_owned()),
            Some(([count, ..], _)) if *count > 1 => return wrong(format!("has fired {count} times")),
            Some((_, at)) if at + CLOCK_ERROR_MS < *earliest => {
                return wrong(format!("was {} ms early", earliest - at));
            }
            None if !is_cancelled && *latest < by_ms => {
                return wrong(format!("has not fired, and was due {} ms before the cluster served", by_ms - latest));
            }
            _ => {}
        }
    }
    Ok(())
}

/// A tenant. All its durable sets here are in its group `default`.
#[derive(Debug)]
pub struct Tenant {
    pub operator: User,
    pub client: User,
    pub books: BTreeMap<&'static str, Book>,
    pub feed: Option<Feed>,
    pub topic: Option<Topic>,
    /// The row of its table; 0 without one.
    pub rate: u64,
    /// The most sets.
    pub quota: Option<u64>,
    /// The tenants that are granted its ledger.
    pub guests: BTreeSet<&'static str>,
    /// Whether its last checkpoint may have manifests that have changed since. A restore would bring those back.
    pub has_changed: bool,
}

impl Tenant {
    pub fn new(operator: User, client: User) -> Self {
        let (books, guests) = Default::default();
        Self { operator, client, books, feed: None, topic: None, rate: 0, quota: None, guests, has_changed: false }
    }

    pub fn sets(&self) -> Vec<&'static str> {
        self.books.keys().copied().chain(self.feed.as_ref().map(|_| FEED)).collect()
    }

    pub fn has_group(&self) -> bool {
        !self.sets().is_empty()
    }

    /// A post has been acknowledged.
    pub fn post(&mut self, set: &'static str, key: u64, serial: u64) {
        let book = self.books.entry(set).or_default();
        let entry = Entry { serial, set, key, count: book.of_key(key).count() as u64 + 1, rate: self.rate };
        book.entries.push(entry);
        if let Some(topic) = &mut self.topic {
            topic.entries.insert(serial, entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(serial: u64, count: u64) -> Entry {
        Entry { serial, set: LEDGER, key: 0, count, rate: 7 }
    }

    fn rows(all: &[(u64, [u64; 3])]) -> Rows {
        all.iter().map(|&(key, words)| (key, (words, 5_000))).collect()
    }

    #[track_caller]
    fn assert_fails(checked: Result<(), String>, why: &str) {
        assert!(checked.as_ref().is_err_and(|text| text.contains(why)), "{checked:?}, not {why}");
    }

    #[test]
    fn a_book_may_lose_only_what_is_not_saved() {
        let mut book = Book { entries: vec![entry(10, 1), entry(11, 2), entry(12, 3)], saved: 1 };
        let whole = rows(&[(0, [3, 33, 21])]);
        assert_eq!(book.check_state(&whole).and(book.check_rates(&whole)), Ok(()));
        assert_fails(book.check_rates(&rows(&[(0, [3, 33, 14])])), "rates of 14");
        assert_fails(book.check_state(&rows(&[(0, [3, 33, 21]), (9, [1, 2, 0])])), "account 9");
        assert_eq!(book.roll_back(&rows(&[(0, [2, 21, 14])])), [12]);
        assert_eq!(book.roll_back(&Rows::new()), [11]);
        assert_fails(book.check_state(&Rows::new()), "not [1, 10]");
    }

    #[test]
    fn a_topic_that_lacks_repeats_reorders_or_leaks_is_noticed() {
        let ([a, b], other) = ([entry(1, 1), entry(2, 2)], Entry { key: 1, ..entry(3, 1) });
        let mut topic = Topic { entries: [a, b, other].map(|it| (it.serial, it)).into(), ..Topic::default() };
        assert_fails(topic.check(0, &[a, b]), "lacks 1 of 3");
        topic.optional.insert(3);
        assert_eq!(topic.check(0, &[a, b]), Ok(()));
        assert_fails(topic.check(1, &[b]), "starts at offset 1");
        assert_fails(topic.check(0, &[a, b, b]), "a second time");
        assert_fails(topic.check(0, &[b, a]), "too late");
        assert_fails(topic.check(0, &[a, b, entry(4, 3)]), "never published");
        assert_fails(topic.check(0, &[a, Entry { rate: 8, ..b }]), "not Entry");
        topic.settle(0, &[a, other, b]);
        assert_fails(topic.check(0, &[a, b, other]), "had another");
    }

    #[test]
    fn a_position_covers_only_what_is_applied_once() {
        let (feed, once) = (Feed { is_small: true, position: 1, sent: 3 }, [1, 0, 0]);
        assert_eq!(feed.check(1, &rows(&[(0, once), (2, once)])), Ok(()));
        assert_fails(feed.check(3, &rows(&[(0, once), (2, once)])), "1 records before");
        assert_fails(feed.check(1, &rows(&[(0, [2, 0, 0])])), "2 times");
        assert_fails(feed.check(0, &Rows::new()), "not from 1");
    }

    #[test]
    fn a_timer_that_is_late_early_repeated_or_cancelled_is_noticed() {
        let timer = |due_ms, is_cancelled| [Timer { due_ms: (due_ms, due_ms), is_cancelled }];
        let bell = |count| rows(&[(0, [count, 0, 0])]);
        assert_eq!(check_timers(&timer(5_000, false), &bell(1), 6_000), Ok(()));
        assert_eq!(check_timers(&timer(7_000, false), &Rows::new(), 6_000), Ok(()));
        assert_fails(check_timers(&timer(5_000, false), &Rows::new(), 6_000), "has not fired");
        assert_fails(check_timers(&timer(5_500, false), &bell(1), 6_000), "500 ms early");
        assert_fails(check_timers(&timer(5_000, false), &bell(2), 6_000), "2 times");
        assert_fails(check_timers(&timer(5_000, true), &bell(1), 6_000), "overtaken");
    }
}
