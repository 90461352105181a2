//! The rows of the five queries, as text that any engine can produce: values joined by `|`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ringfleet_abi::hash::fnv1a64;

use super::category::Average;
use super::events::Bid;
use super::seller::{LocalItem, NewSeller};
use super::window::HotItem;

/// Each query's name, title and columns.
const QUERIES: [(&str, &str, &str); 5] = [
    ("q3", "LOCAL ITEMS", "name|city|state|auction"),
    ("q4", "AVERAGE PRICE BY CATEGORY", "category|price|auctions"),
    ("q5", "HOT ITEMS", "end_ms|auction|bids"),
    ("q7", "HIGHEST BIDS", "time_ms|auction|bidder|price|channel|url"),
    ("q8", "NEW SELLERS", "id|name|start_ms"),
];
/// The rows of a query that are printed.
const SHOWN_ROWS: usize = 5;

/// The rows of each query. A row that arrives twice, as it may after a recovery, counts once.
#[derive(Clone, Debug, Default)]
pub struct Results {
    rows: BTreeMap<String, BTreeSet<String>>,
    /// For each category, the auctions and the text of its row.
    averages: BTreeMap<u64, (u64, String)>,
}

impl Results {
    /// Adds a row to the query with this name, such as `q3`.
    pub fn add(&mut self, query: &str, row: String) {
        self.rows.entry(query.to_owned()).or_default().insert(row);
    }

    /// Adds a row of q3.
    pub fn add_local_item(&mut self, LocalItem { name, city, state, auction }: &LocalItem) {
        self.add("q3", format!("{name}|{city}|{state}|{auction}"));
    }

    /// Replaces a category's row of q4, unless that is of more auctions.
    pub fn add_average(&mut self, Average { category, price, auctions }: &Average) {
        if self.averages.get(category).is_some_and(|(known, _)| known > auctions) {
            return;
        }
        let row = format!("{category}|{price}|{auctions}");
        if let Some((_, replaced)) = self.averages.insert(*category, (*auctions, row.clone())) {
            self.rows.entry("q4".to_owned()).or_default().remove(&replaced);
        }
        self.add("q4", row);
    }

    /// Adds a row of q5.
    pub fn add_hot_item(&mut self, HotItem { end_ms, auction, bids }: &HotItem) {
        self.add("q5", format!("{end_ms}|{auction}|{bids}"));
    }

    /// Adds a row of q7.
    pub fn add_highest_bid(&mut self, Bid { auction, bidder, price, channel, url, time_ms }: &Bid) {
        self.add("q7", format!("{time_ms}|{auction}|{bidder}|{price}|{channel}|{url}"));
    }

    /// Adds a row of q8.
    pub fn add_new_seller(&mut self, NewSeller { id, name, start_ms }: &NewSeller) {
        self.add("q8", format!("{id}|{name}|{start_ms}"));
    }

    /// The rows of a query, sorted.
    pub fn rows(&self, query: &str) -> impl Iterator<Item = &str> {
        self.rows.get(query).into_iter().flatten().map(String::as_str)
    }

    /// The first row that only one of the two has.
    #[must_use]
    pub fn difference(&self, expected: &Self) -> Option<String> {
        let only_in = |a: &Self, b: &Self, query: &str| {
            a.rows(query).find(|row| !b.rows.get(query).is_some_and(|rows| rows.contains(*row))).map(str::to_owned)
        };
        QUERIES.iter().find_map(|(query, ..)| {
            let missing = only_in(expected, self, query).map(|row| format!("{query} lacks the row {row}"));
            missing.or_else(|| only_in(self, expected, query).map(|row| format!("{query} has the extra row {row}")))
        })
    }
}

/// The first rows of each query, and a checksum of all.
impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (query, title, columns) in QUERIES {
            let rows: Vec<&str> = self.rows(query).collect();
            let checksum = fnv1a64(rows.join("\n").as_bytes());
            writeln!(f, "{query} {title}: {} rows, checksum {checksum:016x}", rows.len())?;
            let shown = [columns].into_iter().chain(rows.into_iter().take(SHOWN_ROWS));
            let cells: Vec<Vec<&str>> = shown.map(|row| row.split('|').collect()).collect();
            let width = |at: usize| cells.iter().filter_map(|row| row.get(at)).map(|cell| cell.chars().count()).max();
            for row in &cells {
                let padded = row.iter().enumerate().map(|(at, cell)| format!("{cell:0$}", width(at).unwrap_or(0)));
                writeln!(f, "  {}", padded.collect::<Vec<_>>().join("  ").trim_end())?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
