//! What a message does not keep of its row: the exact time, and the key as it was written.

use crate::cell::Cell;
use crate::event_time::Stamp;

/// It has an entry for every row or for none. A batch of plain numbers has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Originals {
    /// Each row's time, and where its key ends in `spellings`.
    rows: Vec<(Option<Stamp>, usize)>,
    spellings: String,
}

impl Originals {
    /// `key` is the actor's, which needs no spelling if it is the number in `cell`.
    pub fn push(&mut self, stamp: Option<Stamp>, key: u64, cell: &Cell<'_>) {
        match cell {
            Cell::Int(number) if *number == i128::from(key) => {}
            Cell::Float(number) if *number == key as f64 => {}
            Cell::Text(text) | Cell::Decimal(text) if text.parse() == Ok(key) => {}
            Cell::Text(text) | Cell::Decimal(text) => self.spellings.push_str(text),
            other => self.spellings.push_str(&other.shown()),
        }
        self.rows.push((stamp, self.spellings.len()));
    }

    /// For a row whose key needs no spelling.
    #[cfg(feature = "arrow")]
    #[inline]
    pub fn push_stamp(&mut self, stamp: Stamp) {
        self.rows.push((Some(stamp), self.spellings.len()));
    }

    pub fn truncate(&mut self, len: usize) {
        self.rows.truncate(len);
        self.spellings.truncate(self.rows.last().map_or(0, |row| row.1));
    }

    #[inline]
    pub fn stamp(&self, at: usize) -> Option<Stamp> {
        self.rows.get(at)?.0
    }

    #[inline]
    pub fn spelling(&self, at: usize) -> Option<&str> {
        let end = self.rows.get(at)?.1;
        Some(&self.spellings[at.checked_sub(1).map_or(0, |before| self.rows[before].1)..end])
            .filter(|it| !it.is_empty())
    }
}
