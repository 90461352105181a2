//! Names the row behind the first dead letter of a load or a table.
//!
//! A producer knows the position of a record that has failed. Any other session learns only the key, so all rows with that key are named.

use std::collections::VecDeque;
use std::fmt::Display;

use ringfleet_abi::SetId;
use ringfleet_client::rows::FirstDead;
use ringfleet_client::{FailedTell, Session};
use ringfleet_records::{RowPlace, Rows};

use crate::keys::mention_failed;

/// The keys of earlier rows are forgotten beyond this, which is eight times a session's default window.
const KEPT_WORDS_MAX: usize = 2 << 20;
/// What a batch takes besides its keys, and so does each of its places.
const OVERHEAD_WORDS: usize = 8;
const LISTED_MAX: usize = 5;

/// For each run of a batch's rows that follow each other in one file or table: the index of its first row, and that row's place.
pub type Places = Vec<(usize, RowPlace)>;

/// The rows that have a dead letter's key and kind.
#[derive(Debug, Default)]
pub struct Candidates {
    listed: Vec<String>,
    unlisted: u64,
    is_exact: bool,
}

impl Candidates {
    /// Adds the next one. `is_it`: the dead letter is known to be this row.
    pub fn add<T: Display>(&mut self, is_it: bool, place: impl FnOnce() -> T) {
        if is_it {
            *self = Self { listed: vec![place().to_string()], unlisted: 0, is_exact: true };
        } else if self.listed.len() == LISTED_MAX {
            self.unlisted += 1;
        } else if !self.is_exact {
            self.listed.push(place().to_string());
        }
    }

    /// What follows the description of the dead letter. `forgotten` earlier rows were not searched.
    #[must_use]
    pub fn words(&self, forgotten: u64) -> String {
        let listed = self.listed.join(", ");
        if self.is_exact {
            return format!("; it is {listed}");
        }
        if listed.is_empty() {
            return listed;
        }
        let more = (self.unlisted > 0).then(|| format!(" and {} more", self.unlisted));
        let earlier = (forgotten > 0).then(|| format!(", and perhaps in the first {forgotten} rows"));
        format!("; its key is in {listed}{}{}", more.unwrap_or_default(), earlier.unwrap_or_default())
    }
}

#[derive(Debug)]
struct Batch {
    first_position: u64,
    keys: Vec<u64>,
    places: Places,
}

impl Batch {
    fn words(&self) -> usize {
        self.keys.len() + OVERHEAD_WORDS * (1 + self.places.len())
    }

    fn place(&self, at: usize) -> RowPlace {
        let run = self.places.iter().rfind(|(first, _)| *first <= at);
        run.map(|(first, place)| place.plus(at - first)).expect("a batch's first run begins with its first row")
    }
}

/// The keys of the latest rows.
#[derive(Debug, Default)]
struct Recent {
    batches: VecDeque<Batch>,
    words: usize,
    forgotten: u64,
}

impl Recent {
    fn push(&mut self, batch: Batch) {
        self.words += batch.words();
        self.batches.push_back(batch);
        while let Some(old) = self.batches.pop_front_if(|_| self.words > KEPT_WORDS_MAX) {
            self.words -= old.words();
            self.forgotten += old.keys.len() as u64;
        }
    }

    fn rows_of(&self, key: u64, position: Option<u64>) -> String {
        let mut found = Candidates::default();
        for batch in &self.batches {
            for (at, _) in batch.keys.iter().enumerate().filter(|(_, it)| **it == key) {
                found.add(position == Some(batch.first_position + at as u64), || batch.place(at));
            }
        }
        found.words(self.forgotten)
    }
}

/// Watches the rows of one message type that a session sends to one set from now on.
#[derive(Debug)]
pub struct DeadRows {
    session: Session,
    kind: u16,
    first: FirstDead,
    recent: Recent,
    /// The first refused and the first skipped tell, each with the words for its row.
    found: [Option<(FailedTell, String)>; 2],
}

impl DeadRows {
    #[must_use]
    pub fn new(session: &Session, set: SetId, kind: u16) -> Self {
        let first = FirstDead::new(session, set);
        Self { session: session.clone(), kind, first, recent: Recent::default(), found: [None, None] }
    }

    /// Notes rows before they are sent. `first_position` matters only for a producer.
    pub fn note(&mut self, rows: &Rows, first_position: u64, places: Places) {
        self.look();
        if !rows.is_empty() {
            self.recent.push(Batch { first_position, keys: rows.keys().to_vec(), places });
        }
    }

    fn look(&mut self) {
        for (found, is_skipped) in self.found.iter_mut().zip([false, true]).filter(|(found, _)| found.is_none()) {
            *found = self.first.get(&self.session, is_skipped).map(|(tell, position)| {
                let rows = (tell.kind == self.kind).then(|| self.recent.rows_of(tell.actor.key, position));
                (tell, rows.unwrap_or_default())
            });
        }
    }

    async fn mention(&mut self, words: &str, is_skipped: bool) -> Option<String> {
        self.look();
        let (tell, rows) = self.found[usize::from(is_skipped)].as_ref()?;
        Some(mention_failed(&self.session, words, tell).await + rows)
    }

    /// Describes the first dead letter that the set has not skipped, after these words.
    pub async fn refused(&mut self, words: &str) -> Option<String> {
        self.mention(words, false).await
    }

    /// The same for the first that it has skipped.
    pub async fn skipped(&mut self, words: &str) -> Option<String> {
        self.mention(words, true).await
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn only_a_position_with_the_same_key_gives_one_row_and_forgotten_rows_are_never_ruled_out() {
        let place = |file: &str, before| RowPlace { file: Some(Path::new(file).into()), before };
        let mut recent = Recent::default();
        let places = vec![(0, place("a.csv", 10)), (2, place("b.csv", 0))];
        recent.push(Batch { first_position: 100, keys: vec![7, 8, 8, 7], places });
        let both = "; its key is in row 11 in a.csv, row 2 in b.csv";
        assert_eq!([None, Some(101)].map(|position| recent.rows_of(7, position)), [both, both]);
        assert_eq!(recent.rows_of(8, Some(101)), "; it is row 12 in a.csv");
        assert_eq!(recent.rows_of(9, None), "");

        let keys = vec![7; KEPT_WORDS_MAX - 2 * OVERHEAD_WORDS];
        recent.push(Batch { first_position: 104, keys, places: vec![(0, RowPlace::default().plus(4))] });
        let hedged =
            "; its key is in row 5, row 6, row 7, row 8, row 9 and 2097131 more, and perhaps in the first 4 rows";
        assert_eq!(recent.rows_of(7, Some(100)), hedged);
        assert_eq!(recent.rows_of(7, Some(200)), "; it is row 101");
    }
}
