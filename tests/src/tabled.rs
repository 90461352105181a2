//! An actor that reads a table of numbers, and remembers what it has seen.

use ringfleet_actor::Table;
use ringfleet_actor::prelude::*;

/// The table.
pub const NUMBERS: Table<u64> = Table::new("test.numbers");

/// Adds a row to the actor's sum; asks for a [`Summed`].
#[message]
pub struct AddRow {
    /// Which.
    pub row: u64,
}

/// Asks for a [`Summed`].
#[message]
pub struct ReadSum {}

/// What an actor has added up.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Summed {
    /// The sum of the rows.
    pub sum: u64,
    /// The version that the answering handler sees.
    pub version: u32,
    /// How often the actor has seen an older version than before.
    pub went_back: u32,
}

/// Sums rows.
#[actor(name = "test.tabled", max_sends = 1)]
#[derive(Default)]
pub struct Tabled {
    sum: u64,
    version: u32,
    went_back: u32,
}

#[handlers]
impl Tabled {
    fn on_add_row(&mut self, m: &AddRow, ctx: &mut Ctx) {
        let version = ctx.table_version(NUMBERS);
        self.went_back += u32::from(version < self.version);
        self.version = version;
        self.sum += ctx.table(NUMBERS)[m.row as usize];
        ctx.reply(&Summed { sum: self.sum, version, went_back: self.went_back })
    }

    fn on_read_sum(&mut self, _m: &ReadSum, ctx: &mut Ctx) {
        ctx.reply(&Summed { sum: self.sum, version: ctx.table_version(NUMBERS), went_back: self.went_back })
    }
}
