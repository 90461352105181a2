//! The model's features, computed serially: for the reference, and for those who train a model.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use ringfleet_actors::txmon::ledger::{Kind, Transaction};
use ringfleet_actors::txmon::v2::rules::FEATURES;
use ringfleet_actors::txmon::{DAY_MS, RECENT};
use ringfleet_records::CsvWriter;

use super::ledger::{Entry, name};

const HOUR_MS: u64 = 3_600_000;

/// A transaction with its number.
pub(super) type Numbered = (u32, Transaction);

/// What an account did, as far as features depend on it.
#[derive(Default)]
pub(super) struct Habits {
    payments: Vec<Numbered>,
    /// Before the last payment.
    spent_cents: u64,
    /// The country of the last transaction that had one.
    country: u32,
}

impl Habits {
    /// Adds a transaction of the account, and returns its features if it is a purchase or a transfer.
    pub(super) fn add(&mut self, seq: u32, entry: &Entry) -> Option<[f32; FEATURES.len()]> {
        let (now, flag) = (entry.transaction, |is: bool| f32::from(u8::from(is)));
        let is_other_country = (self.country != 0 && entry.country != 0).then_some(flag(self.country != entry.country));
        if entry.country != 0 {
            self.country = entry.country;
        }
        if !matches!(now.kind, Kind::Purchase | Kind::Transfer) {
            return None;
        }
        let last = self.payments.last().map(|(_, last)| *last);
        self.spent_cents += last.map_or(0, |last| u64::from(last.cents));
        self.payments.push((seq, now));
        let (hour, day) = (self.within(HOUR_MS), self.within(DAY_MS));
        let is_known_payee = self.within(u64::MAX).iter().filter(|(_, it)| it.payee == now.payee).count() > 1;
        Some([
            now.cents as f32,
            flag(now.kind == Kind::Transfer),
            (now.time_ms / HOUR_MS % 24) as f32,
            last.map_or(f32::NAN, |last| ((now.time_ms - last.time_ms) / 1000) as f32),
            self.earlier_mean_cents().map_or(f32::NAN, |mean| now.cents as f32 / mean as f32),
            (self.payments.len() - 1) as f32,
            hour.len() as f32,
            sum(hour) as f32,
            day.len() as f32,
            payees(&transfers(day)) as f32,
            flag(is_known_payee),
            is_other_country.unwrap_or(f32::NAN),
        ])
    }

    /// The mean of the payments before the last.
    pub(super) fn earlier_mean_cents(&self) -> Option<u64> {
        self.spent_cents.checked_div(self.payments.len() as u64 - 1)
    }

    /// The remembered payments that happened less than this before the last one.
    pub(super) fn within(&self, span_ms: u64) -> &[Numbered] {
        let recent = &self.payments[self.payments.len().saturating_sub(RECENT as usize)..];
        let now_ms = recent.last().map_or(0, |(_, last)| last.time_ms);
        &recent[recent.partition_point(|(_, it)| now_ms - it.time_ms >= span_ms)..]
    }
}

pub(super) fn sum(all: &[Numbered]) -> u64 {
    all.iter().map(|(_, it)| u64::from(it.cents)).sum()
}

pub(super) fn transfers(all: &[Numbered]) -> Vec<Numbered> {
    all.iter().filter(|(_, it)| it.kind == Kind::Transfer).copied().collect()
}

pub(super) fn payees(all: &[Numbered]) -> usize {
    BTreeSet::from_iter(all.iter().map(|(_, it)| it.payee)).len()
}

/// Writes CSV: for each purchase and transfer its number, its features and its label. A missing value is empty.
pub(super) fn write(ledger: &[Entry], to: &mut impl Write) -> io::Result<()> {
    let mut csv = CsvWriter::new(&mut *to);
    csv.cells(["seq"]).cells(FEATURES).row(&[&"label"])?;
    let mut habits: BTreeMap<u32, Habits> = BTreeMap::new();
    for (seq, entry) in (1..).zip(ledger) {
        if let Some(features) = habits.entry(entry.transaction.account()).or_default().add(seq, entry) {
            let cells = features.map(|value| if value.is_nan() { String::new() } else { value.to_string() });
            csv.cells([seq]).cells(cells).row(&[&entry.label.map_or("", name)])?;
        }
    }
    to.flush()
}
