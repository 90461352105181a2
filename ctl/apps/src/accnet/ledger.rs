//! A ledger, and the flows between its accounts.

use std::cmp::Reverse;

use ringfleet_app_actors::accnet::entry::EntryLine;
use ringfleet_app_actors::accnet::trail::Flow;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Posting {
    pub account: u32,
    /// Positive for a debit.
    pub cents: i64,
    /// Its line or row in the file.
    pub line: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub name: String,
    /// Days from 1970.
    pub day: i32,
    pub postings: Vec<Posting>,
}

/// Accounts, entries and flows are numbered by their places here.
#[derive(Debug, PartialEq)]
pub(super) struct Ledger {
    pub accounts: Vec<String>,
    /// By day, and then as in the file.
    pub entries: Vec<Entry>,
    /// With their cents, in the order of their entries.
    pub flows: Vec<(u64, Flow)>,
}

impl Entry {
    pub(super) fn lines(&self) -> impl Iterator<Item = EntryLine> {
        (1..).zip(&self.postings).map(|(count, &Posting { account, cents, .. })| EntryLine {
            cents,
            account,
            day: self.day,
            is_last: count == self.postings.len(),
        })
    }

    /// The accounts and cents of its debits for a `sign` of 1, or of its credits for -1. The largest come first.
    fn side(&self, sign: i64) -> Vec<(u32, i64)> {
        let own = self.postings.iter().filter(|posting| posting.cents.signum() == sign);
        let mut side = Vec::from_iter(own.map(|posting| (posting.account, posting.cents.abs())));
        side.sort_by_key(|(_, cents)| Reverse(*cents));
        side
    }
}

impl Ledger {
    /// Sorts the entries, and splits them into flows: the credits fill the debits in turn. No cent is rounded, and what an unbalanced entry
    /// has left over does not flow.
    pub(super) fn new(accounts: Vec<String>, mut entries: Vec<Entry>) -> Self {
        entries.sort_by_key(|entry| entry.day);
        let mut flows = Vec::new();
        for (number, entry) in (0..).zip(&entries) {
            let (mut credits, mut debits, mut credit, mut debit) = (entry.side(-1), entry.side(1), 0_usize, 0_usize);
            while let (Some((from, left)), Some((to, room))) = (credits.get_mut(credit), debits.get_mut(debit)) {
                let cents = (*left).min(*room);
                let flow = Flow { number: flows.len() as u32, entry: number, day: entry.day, from: *from, to: *to };
                flows.push((cents as u64, flow));
                (*left, *room) = (*left - cents, *room - cents);
                (credit, debit) = (credit + usize::from(*left == 0), debit + usize::from(*room == 0));
            }
        }
        Self { accounts, entries, flows }
    }
}
