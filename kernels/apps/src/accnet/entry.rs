//! `accnet.entry` books and tests the postings of one entry. `accnet.twins` finds entries that are the same.

use ringfleet_actor::prelude::*;

use super::account::{Account, Booked};
use super::finding::{Finding, Test, evidence, key_of};
use crate::hash::hash;

/// A round sum is a multiple of this.
pub const ROUND_CENTS: i64 = 100_000;

/// A posting of an entry.
#[message]
pub struct EntryLine {
    /// Positive for a debit.
    pub cents: i64,
    /// The account's key.
    pub account: u32,
    /// The entry's date, in days from 1970.
    pub day: i32,
    /// Whether it completes the entry.
    pub is_last: bool,
}

/// An entry that is not complete yet. The key is its number.
#[actor(name = "accnet.entry", max_sends = 5, init = zero)]
pub struct Entry {
    sum: i64,
    debits: i64,
    /// The sum of the postings' hashes, so that their order does not count.
    fingerprint: u64,
}

#[handlers]
impl Entry {
    fn on_entry_line(&mut self, m: &EntryLine, ctx: &mut Ctx) {
        let mut digit = m.cents.unsigned_abs();
        while digit > 9 {
            digit /= 10;
        }
        let (debits, credits) = (m.cents.max(0), (-m.cents).max(0));
        ctx.tell(Account::at(m.account as u64), &Booked { debits, credits, postings: 1, digit: digit as u32 });
        self.sum += m.cents;
        self.debits += debits;
        self.fingerprint = self.fingerprint.wrapping_add(hash(m.account as u64, m.cents as u64));
        if !m.is_last {
            return;
        }
        if self.sum != 0 {
            Self::report(Test::Unbalanced, self.sum, ctx);
        }
        // Day 0 was a Thursday.
        if (m.day + 3).rem_euclid(7) >= 5 {
            Self::report(Test::Weekend, self.debits, ctx);
        }
        if self.debits != 0 {
            if self.debits % ROUND_CENTS == 0 {
                Self::report(Test::Round, self.debits, ctx);
            }
            let entered = Entered { cents: self.debits, entry: ctx.key() as u32 };
            ctx.tell(Twins::at(hash(self.fingerprint, m.day as u64)), &entered);
        }
        ctx.stop();
    }

    fn report(test: Test, cents: i64, ctx: &mut Ctx) {
        let entry = ctx.key();
        let found = evidence(test, entry, cents, entry as u32);
        ctx.tell(Finding::at(key_of(&found)), &found);
    }
}

/// An entry is complete.
#[message]
pub struct Entered {
    cents: i64,
    entry: u32,
}

/// The entries with one fingerprint and day, whose hash is the key.
#[actor(name = "accnet.twins", max_sends = 2, init = zero)]
pub struct Twins {
    lowest: u32,
    count: u32,
}

#[handlers]
impl Twins {
    /// Each entry is reported once, whichever came first.
    fn on_entered(&mut self, m: &Entered, ctx: &mut Ctx) {
        if self.count == 1 {
            Self::report(m.cents, self.lowest, ctx);
        }
        if self.count >= 1 {
            Self::report(m.cents, m.entry, ctx);
        }
        self.lowest = if self.count == 0 { m.entry } else { self.lowest.min(m.entry) };
        self.count += 1;
    }

    fn report(cents: i64, entry: u32, ctx: &mut Ctx) {
        let subject = ctx.key();
        let found = evidence(Test::Duplicate, subject, cents, entry);
        ctx.tell(Finding::at(key_of(&found)), &found);
    }
}
