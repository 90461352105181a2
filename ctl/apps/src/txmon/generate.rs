//! The built-in ledger: the month of [`Model`], with countries, more honest habits, and fraud of five more patterns.
//! As there, some of the fraud stays outside its rule and some honest accounts fall into one. Only integers are used, so every machine
//! makes the same ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringfleet_abi::hash::mix64;
use ringfleet_actors::txmon::DAY_MS;
use ringfleet_actors::txmon::ledger::{Kind, Transaction};
use ringfleet_actors::txmon::model::Model;
use ringfleet_actors::txmon::v2::rules::Rule;

use super::ledger::{Entry, RULE_NAMES, country};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 3_600_000;
const HOME: &str = "DE";
const ABROAD: [&str; 6] = ["AT", "BR", "ES", "FR", "TH", "US"];
/// How many of a thousand persons follow each pattern.
const SUSPECTS_PER_MILLE: usize = 6;

/// Generates a ledger. The model must have a payday, which is its fifth day.
pub(super) fn ledger(model: Model) -> Vec<Entry> {
    let base = model.ledger().transactions;
    let payees = |kind| Vec::from_iter(BTreeSet::from_iter(base.iter().filter(|t| t.kind == kind).map(|t| t.payee)));
    let first_day = base[0].time_ms / DAY_MS;
    let mut town = Town {
        state: mix64(!model.seed),
        days: first_day..first_day + u64::from(model.days),
        persons: payees(Kind::Salary),
        merchants: payees(Kind::Purchase),
        entries: Vec::new(),
    };
    let label = |t: &Transaction| t.label.map(|rule| RULE_NAMES[usize::from(rule.index())].0);
    town.entries.extend(base.iter().map(|t| Entry { transaction: *t, country: 0, label: label(t) }));
    for person in town.persons.clone() {
        town.shop(person);
    }
    town.locate_purchases();
    for _ in 0..=town.persons.len() * SUSPECTS_PER_MILLE / 1000 {
        town.spend_at_once();
        town.clone_card();
        town.collect(Some(Rule::FanIn));
        town.collect(None);
        town.scatter();
        town.take_over();
    }
    let mut entries = town.entries;
    entries.retain(|entry| town.days.contains(&entry.day().into()));
    entries.sort_by_key(|entry| entry.transaction.time_ms);
    entries
}

struct Town {
    state: u64,
    days: Range<u64>,
    persons: Vec<u32>,
    merchants: Vec<u32>,
    entries: Vec<Entry>,
}

impl Town {
    fn within(&mut self, range: Range<u64>) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        range.start + mix64(self.state) % (range.end - range.start)
    }

    fn one_in(&mut self, times: u64) -> bool {
        self.within(0..times) == 0
    }

    fn person(&mut self) -> u32 {
        let at = self.within(0..self.persons.len() as u64);
        self.persons[at as usize]
    }

    fn abroad(&mut self) -> u32 {
        country(ABROAD[self.within(0..ABROAD.len() as u64) as usize])
    }

    fn time(&mut self, hours: Range<u64>) -> u64 {
        self.within(self.days.clone()) * DAY_MS + self.within(hours.start * HOUR_MS..hours.end * HOUR_MS)
    }

    fn buy(&mut self, time_ms: u64, payer: u32, cents: Range<u64>, country: u32, label: Option<Rule>) {
        let (merchant, cents) = (self.within(0..self.merchants.len() as u64), self.within(cents) as u32);
        let payee = self.merchants[merchant as usize];
        let transaction = Transaction { time_ms, kind: Kind::Purchase, payer, payee, cents, label: None };
        self.entries.push(Entry { transaction, country, label });
    }

    fn transfer(&mut self, time_ms: u64, (payer, payee): (u32, u32), cents: Range<u64>, label: Option<Rule>) {
        let cents = self.within(cents) as u32;
        let transaction = Transaction { time_ms, kind: Kind::Transfer, payer, payee, cents, label: None };
        self.entries.extend((payer != payee).then_some(Entry { transaction, country: 0, label }));
    }

    /// Honest habits that resemble fraud: purchases at night, a shopping trip, and now and then a car.
    fn shop(&mut self, person: u32) {
        for _ in 0..if self.one_in(10) { 6 } else { 0 } {
            let time_ms = self.time(0..7);
            self.buy(time_ms, person, 300..30_000, 0, None);
        }
        let mut time_ms = self.time(9..19);
        for _ in 0..if self.one_in(8) { self.within(3..7) } else { 0 } {
            self.buy(time_ms, person, 1_000..50_000, 0, None);
            time_ms += self.within(5 * MINUTE_MS..50 * MINUTE_MS);
        }
        if self.one_in(800) {
            self.buy(time_ms, person, 800_000..3_000_000, 0, None);
        }
    }

    /// Some persons go abroad for a few days, and a few live at a border.
    fn locate_purchases(&mut self) {
        let mut habits = BTreeMap::new();
        for person in self.persons.clone() {
            let departure = self.within(self.days.clone());
            let away = departure..departure + if self.one_in(5) { self.within(2..8) } else { 0 };
            habits.insert(person, (away, self.abroad(), self.one_in(300)));
        }
        let mut entries = std::mem::take(&mut self.entries);
        for entry in entries.iter_mut().filter(|entry| entry.transaction.kind == Kind::Purchase) {
            let (away, abroad, is_at_border) = &habits[&entry.transaction.payer];
            let is_abroad = away.contains(&entry.day().into()) || *is_at_border && self.one_in(4);
            entry.country = if is_abroad { *abroad } else { country(HOME) };
        }
        self.entries = entries;
    }

    fn spend_at_once(&mut self) {
        let (time_ms, person) = (self.time(7..22), self.person());
        self.buy(time_ms, person, 1_200_000..6_000_000, country(HOME), Some(Rule::Amount));
    }

    /// A card is copied during a purchase, and used abroad.
    fn clone_card(&mut self) {
        let (time_ms, person, abroad) = (self.time(7..20), self.person(), self.abroad());
        self.buy(time_ms, person, 500..8_000, country(HOME), None);
        let time_ms = time_ms + self.within(5 * MINUTE_MS..2 * HOUR_MS);
        self.buy(time_ms, person, 5_000..60_000, abroad, Some(Rule::Geography));
    }

    /// Many pay one person within hours: a mule's takings or, without a label, a present.
    fn collect(&mut self, label: Option<Rule>) {
        let (begin_ms, collector) = (self.time(6..16), self.person());
        for _ in 0..self.within(7..20) {
            let (time_ms, payer) = (begin_ms + self.within(0..8 * HOUR_MS), self.person());
            let cents = if label.is_some() { 30_000..95_000 } else { 1_000..50_000 };
            self.transfer(time_ms, (payer, collector), cents, label);
        }
    }

    /// One person pays many, too slowly for the velocity rule.
    fn scatter(&mut self) {
        let (mut time_ms, person) = (self.time(6..12), self.person());
        for _ in 0..self.within(7..17) {
            let payee = self.person();
            self.transfer(time_ms, (person, payee), 40_000..95_000, Some(Rule::FanOut));
            time_ms += self.within(20 * MINUTE_MS..HOUR_MS);
        }
    }

    /// A stolen card is tried with a small sum and then used, within every threshold. Only the model can find this.
    fn take_over(&mut self) {
        let hours = if self.one_in(3) { 7..22 } else { 0..5 };
        let (mut time_ms, person) = (self.time(hours), self.person());
        self.buy(time_ms, person, 100..900, country(HOME), None);
        for _ in 0..self.within(2..7) {
            time_ms += self.within(2 * MINUTE_MS..25 * MINUTE_MS);
            self.buy(time_ms, person, 15_000..90_000, country(HOME), Some(Rule::Model));
        }
    }
}
