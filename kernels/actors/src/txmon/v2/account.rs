//! `txmon.v2.account`: what one account did lately, checked against the current rules and model.

use ringfleet_actor::prelude::*;

use super::case::{ALERTS, Case, RuleAlert};
use super::rules::{DEFAULT_RULES, MODEL, RULES, Rule, Rules};
use crate::txmon::account::{AccountAsked, AccountReport, Posted};
use crate::txmon::case::PAGE_ALERTS;
use crate::txmon::{DAY_MS, RECENT, REMEMBERED, TRACE_WINDOW_MS};

/// The most deposits of a structuring alert.
pub const DEPOSITS_MAX: u32 = 8;
/// The payers of one day that an account tells apart.
pub const PAYERS_MAX: u32 = 16;
/// The most transfers of a round trip.
pub const HOPS_MAX: u32 = 8;

const HOUR_MS: u64 = 3_600_000;
const MISSING: f32 = f32::NAN;

/// A transaction that this account pays, or its deposit. Numbers must rise and times must not fall, or the actor fails.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Posting {
    /// When it happened, in Unix time.
    pub time_ms: u64,
    /// The payee's account; 0 for a deposit.
    pub to: u32,
    /// How much it was.
    pub cents: u32,
    /// Its number in the ledger, from 1.
    pub seq: u32,
    /// One of the kinds of [`Posted`].
    pub kind: u32,
    /// Any number for the country where it was made; 0 if that is unknown.
    pub country: u32,
}

/// Another account has paid this one.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Receipt {
    /// That account.
    pub payer: u32,
    /// How much.
    pub cents: u32,
    /// The transaction's number.
    pub seq: u32,
    /// Its day (UTC), from 1970.
    pub day: u32,
    /// Whether it counts for fan-in.
    pub is_transfer: bool,
}

/// Asks whether a day's transfers to this account are a fan-in, before any of a later day is posted.
/// The reply is a [`RuleAlert`], [`NoAlert`] or [`ReceiptsPending`].
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct InflowAsked {
    /// The day (UTC), from 1970.
    pub day: u32,
    /// How many transfers it has.
    pub transfers: u32,
}

/// Not all receipts have arrived: ask again.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct ReceiptsPending {}

/// The rule has found nothing.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct NoAlert {}

/// Asks how a chain of transfers that leads to this account goes on. The reply is a [`RuleAlert`] for the origin, or [`Onward`].
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Chain {
    /// When its first transfer happened.
    pub first_ms: u64,
    /// The account that paid that.
    pub origin: u32,
    /// How much that was.
    pub first_cents: u32,
    /// Its number.
    pub first_seq: u32,
    /// How much the transfer to this account was.
    pub cents: u32,
    /// Its number.
    pub seq: u32,
    /// The transfers so far.
    pub hops: u32,
}

/// The transfers that continue a [`Chain`].
#[message]
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Onward {
    /// How many entries of each array count.
    pub count: u32,
    /// Their payees.
    pub to: [u32; 2],
    /// Their amounts.
    pub cents: [u32; 2],
    /// Their numbers.
    pub seq: [u32; 2],
}

/// A remembered transaction. Number 0: none.
#[plain]
#[derive(Debug, Default)]
struct Remembered {
    time_ms: u64,
    to: u32,
    cents: u32,
    seq: u32,
    is_transfer: bool,
    /// A later transfer has the same payee.
    is_repeated: bool,
}

/// Some transactions together.
#[plain]
#[derive(Debug, Default)]
struct Tally {
    cents: u64,
    first_seq: u32,
    last_seq: u32,
    count: u32,
    /// The distinct payees or payers of the transfers among them.
    parties: u32,
}

/// One account.
#[actor(name = "txmon.v2.account", max_sends = 11)]
#[derive(Debug, Default)]
pub struct Account {
    balance_cents: i64,
    /// The sum of all payments: purchases and transfers.
    spent_cents: u64,
    last_ms: u64,
    velocity_muted_ms: u64,
    fan_out_muted_ms: u64,
    model_muted_ms: u64,
    /// The last transaction with a country.
    located: Remembered,
    /// The transfers that were received on `inflow_day`.
    inflow: Tally,
    /// A ring of the last payments.
    recent: [Remembered; RECENT as usize],
    /// A ring of the last transfers that are large enough for a round trip.
    large: [Remembered; REMEMBERED as usize],
    /// A ring of the last deposits that count for structuring and are in no alert.
    near: [Remembered; DEPOSITS_MAX as usize],
    /// Payers of `inflow`. Which ones are here depends on the order of arrival, but their number does not.
    payers: [u32; PAYERS_MAX as usize],
    inflow_day: u32,
    country: u32,
    last_seq: u32,
    payments: u32,
    large_count: u32,
    near_count: u32,
    paid: u32,
    received: u32,
    deposits: u32,
    alerts: u32,
}

#[handlers]
impl Account {
    fn on_posting(&mut self, m: &Posting, ctx: &mut Ctx) {
        if m.seq <= self.last_seq || m.time_ms < self.last_ms {
            ctx.fail(1)
        }
        self.last_seq = m.seq;
        self.last_ms = m.time_ms;
        let rules = Self::rules(ctx);
        let is_transfer = m.kind == Posted::TRANSFER;
        let now =
            Remembered { time_ms: m.time_ms, to: m.to, cents: m.cents, seq: m.seq, is_transfer, is_repeated: false };
        let is_other_country = self.watch_country(&now, m.country, &rules, ctx);
        if m.kind == Posted::DEPOSIT {
            self.balance_cents += m.cents as i64;
            self.deposits += 1;
            self.watch_deposit(&now, &rules, ctx);
            return;
        }
        self.balance_cents -= m.cents as i64;
        self.paid += 1;
        let day = (m.time_ms / DAY_MS) as u32;
        let receipt = Receipt { payer: ctx.key() as u32, cents: m.cents, seq: m.seq, day, is_transfer };
        ctx.tell(Account::at(m.to as u64), &receipt);
        if m.kind != Posted::SALARY {
            self.watch_payment(&now, is_other_country, &rules, ctx);
        }
    }

    fn on_receipt(&mut self, m: &Receipt, ctx: &mut Ctx) {
        self.balance_cents += m.cents as i64;
        self.received += 1;
        // An earlier day has been decided already; only a replay brings its receipts this late.
        if !m.is_transfer || m.day < self.inflow_day {
            return;
        }
        if m.day > self.inflow_day || self.inflow.count == 0 {
            self.inflow_day = m.day;
            self.inflow = Tally { cents: 0, first_seq: m.seq, last_seq: m.seq, count: 0, parties: 0 };
        }
        self.inflow.cents += m.cents as u64;
        self.inflow.count += 1;
        self.inflow.first_seq = self.inflow.first_seq.min(m.seq);
        self.inflow.last_seq = self.inflow.last_seq.max(m.seq);
        for at in 0..self.inflow.parties {
            if self.payers[at as usize] == m.payer {
                return;
            }
        }
        if self.inflow.parties < PAYERS_MAX {
            self.payers[self.inflow.parties as usize] = m.payer;
            self.inflow.parties += 1;
        }
    }

    fn on_inflow_asked(&mut self, m: &InflowAsked, ctx: &mut Ctx) {
        let rules = Self::rules(ctx);
        if self.inflow_day != m.day || self.inflow.count != m.transfers {
            ctx.reply(&ReceiptsPending {})
        } else if self.inflow.parties >= rules.fan_in_payers && self.inflow.cents >= rules.fan_in_cents as u64 {
            let alert = Self::alert(Rule::FanIn, &self.inflow, ctx);
            ctx.reply(&alert)
        } else {
            ctx.reply(&NoAlert {})
        }
    }

    fn on_chain(&mut self, m: &Chain, ctx: &mut Ctx) {
        let rules = Self::rules(ctx);
        let hops_left = rules.round_trip_hops.min(HOPS_MAX).saturating_sub(m.hops);
        let mut onward = Onward::default();
        if hops_left > 0 && m.first_cents >= rules.round_trip_cents {
            let until_ms = m.first_ms.saturating_add((rules.round_trip_window_ms as u64).min(TRACE_WINDOW_MS));
            let least = m.first_cents as u64 * (100 - rules.round_trip_loss_percent.min(100) as u64);
            // From the oldest on.
            for age in 0..REMEMBERED {
                let next = self.large[((self.large_count % REMEMBERED + age) % REMEMBERED) as usize];
                if next.seq <= m.seq
                    || next.time_ms >= until_ms
                    || next.cents > m.cents
                    || (next.cents as u64) * 100 < least
                {
                    continue;
                }
                if next.to == m.origin {
                    let (cents, count) = (next.cents as u64, m.hops + 1);
                    let trip = Tally { cents, first_seq: m.first_seq, last_seq: next.seq, count, parties: 0 };
                    let alert = Self::alert(Rule::RoundTrip, &trip, ctx);
                    ctx.reply(&alert);
                    return;
                }
                if hops_left > 1 && onward.count < 2 {
                    let at = onward.count as usize;
                    onward.to[at] = next.to;
                    onward.cents[at] = next.cents;
                    onward.seq[at] = next.seq;
                    onward.count += 1;
                }
            }
        }
        ctx.reply(&onward)
    }

    /// An alert that an ask has found.
    fn on_rule_alert(&mut self, m: &RuleAlert, ctx: &mut Ctx) {
        self.file(m, ctx)
    }

    fn on_account_asked(&mut self, _m: &AccountAsked, ctx: &mut Ctx) {
        ctx.reply(&AccountReport {
            balance_cents: self.balance_cents,
            paid: self.paid,
            received: self.received,
            deposits: self.deposits,
            alerts: self.alerts,
        })
    }

    fn rules(ctx: &mut Ctx) -> Rules {
        if ctx.table(RULES).is_empty() { DEFAULT_RULES } else { ctx.table(RULES)[0] }
    }

    /// Returns the feature `is_other_country`.
    fn watch_country(&mut self, now: &Remembered, country: u32, rules: &Rules, ctx: &mut Ctx) -> f32 {
        if country == 0 {
            return MISSING;
        }
        let (before, country_before) = (self.located, self.country);
        self.located = *now;
        self.country = country;
        if country_before == 0 {
            return MISSING;
        }
        if country == country_before {
            return 0.0;
        }
        if now.time_ms - before.time_ms < rules.geography_window_ms as u64 {
            let both =
                Tally { cents: now.cents as u64, first_seq: before.seq, last_seq: now.seq, count: 2, parties: 0 };
            self.raise(Rule::Geography, &both, 0.0, ctx);
        }
        1.0
    }

    fn watch_deposit(&mut self, now: &Remembered, rules: &Rules, ctx: &mut Ctx) {
        if now.cents < rules.structuring_from_cents || now.cents >= rules.structuring_below_cents {
            return;
        }
        self.near[(self.near_count % DEPOSITS_MAX) as usize] = *now;
        self.near_count += 1;
        let count = rules.structuring_count.clamp(1, DEPOSITS_MAX);
        if self.near_count < count {
            return;
        }
        let first = self.near[((self.near_count - count) % DEPOSITS_MAX) as usize];
        if now.time_ms - first.time_ms < rules.structuring_window_ms as u64 {
            let mut tally = Tally { cents: 0, first_seq: first.seq, last_seq: now.seq, count, parties: 0 };
            for at in self.near_count - count..self.near_count {
                tally.cents += self.near[(at % DEPOSITS_MAX) as usize].cents as u64;
            }
            self.near_count = 0;
            self.raise(Rule::Structuring, &tally, 0.0, ctx)
        }
    }

    fn watch_payment(&mut self, now: &Remembered, is_other_country: f32, rules: &Rules, ctx: &mut Ctx) {
        let (earlier, cents) = (self.payments, now.cents as u64);
        let mean_cents = self.spent_cents / earlier.max(1) as u64;
        let pause_ms = now.time_ms - self.recent[(earlier.wrapping_sub(1) % RECENT) as usize].time_ms;
        let is_known_payee = self.remember(now, rules);
        let alone = Tally { cents, first_seq: now.seq, last_seq: now.seq, count: 1, parties: 0 };
        if now.cents >= rules.amount_cents && cents >= mean_cents * rules.amount_factor as u64 {
            self.raise(Rule::Amount, &alone, 0.0, ctx);
        }
        if now.time_ms >= self.velocity_muted_ms {
            let within = self.window(now, rules.velocity_window_ms as u64, false);
            if within.count > rules.velocity_count || within.cents > rules.velocity_cents as u64 {
                self.velocity_muted_ms = now.time_ms.saturating_add(rules.velocity_window_ms as u64);
                self.raise(Rule::Velocity, &within, 0.0, ctx);
            }
        }
        if now.is_transfer && now.time_ms >= self.fan_out_muted_ms {
            let within = self.window(now, rules.fan_out_window_ms as u64, true);
            if within.parties >= rules.fan_out_payees.max(1) && within.cents >= rules.fan_out_cents as u64 {
                self.fan_out_muted_ms = now.time_ms.saturating_add(rules.fan_out_window_ms as u64);
                self.raise(Rule::FanOut, &within, 0.0, ctx);
            }
        }
        if ctx.table_version(MODEL) == 0 || now.time_ms < self.model_muted_ms {
            return;
        }
        let (hour, day) = (self.window(now, HOUR_MS, false), self.window(now, DAY_MS, false));
        let features = [
            cents as f32,
            if now.is_transfer { 1.0 } else { 0.0 },
            (now.time_ms % DAY_MS / HOUR_MS) as f32,
            if earlier == 0 { MISSING } else { (pause_ms / 1000) as f32 },
            if mean_cents == 0 { MISSING } else { cents as f32 / mean_cents as f32 },
            earlier as f32,
            hour.count as f32,
            hour.cents as f32,
            day.count as f32,
            day.parties as f32,
            if is_known_payee { 1.0 } else { 0.0 },
            is_other_country,
        ];
        let score = ctx.score(MODEL, &features);
        if score >= rules.model_score {
            self.model_muted_ms = now.time_ms.saturating_add(rules.model_mute_ms as u64);
            self.raise(Rule::Model, &alone, score, ctx)
        }
    }

    /// Adds a payment, and returns whether another recent one has its payee.
    fn remember(&mut self, now: &Remembered, rules: &Rules) -> bool {
        self.recent[(self.payments % RECENT) as usize] = *now;
        self.payments += 1;
        self.spent_cents += now.cents as u64;
        if now.is_transfer && now.cents >= rules.round_trip_cents {
            self.large[(self.large_count % REMEMBERED) as usize] = *now;
            self.large_count += 1;
        }
        let mut is_known = false;
        for at in 0..RECENT as usize {
            let seq = self.recent[at].seq;
            if seq != 0 && seq != now.seq && self.recent[at].to == now.to {
                is_known = true;
                self.recent[at].is_repeated = self.recent[at].is_repeated || now.is_transfer;
            }
        }
        is_known
    }

    /// The recent payments, or only the transfers, that happened less than `span_ms` before `now`, which is among them.
    fn window(&self, now: &Remembered, span_ms: u64, only_transfers: bool) -> Tally {
        let mut tally = Tally { cents: 0, first_seq: now.seq, last_seq: now.seq, count: 0, parties: 0 };
        for at in 0..RECENT as usize {
            let entry = self.recent[at];
            if entry.seq != 0 && now.time_ms - entry.time_ms < span_ms && (entry.is_transfer || !only_transfers) {
                tally.cents += entry.cents as u64;
                tally.first_seq = tally.first_seq.min(entry.seq);
                tally.count += 1;
                if entry.is_transfer && !entry.is_repeated {
                    tally.parties += 1;
                }
            }
        }
        tally
    }

    fn alert(rule: Rule, tally: &Tally, ctx: &mut Ctx) -> RuleAlert {
        RuleAlert {
            cents: tally.cents,
            first_seq: tally.first_seq,
            last_seq: tally.last_seq,
            rules_version: ctx.table_version(RULES),
            model_version: ctx.table_version(MODEL),
            score: 0.0,
            count: tally.count.min(65_535) as u16,
            rule,
        }
    }

    fn raise(&mut self, rule: Rule, tally: &Tally, score: f32, ctx: &mut Ctx) {
        let mut alert = Self::alert(rule, tally, ctx);
        alert.score = score;
        self.file(&alert, ctx)
    }

    fn file(&mut self, alert: &RuleAlert, ctx: &mut Ctx) {
        let page = (self.alerts / PAGE_ALERTS) as u64;
        self.alerts += 1;
        ctx.tell(Case::at((page << 32) | ctx.key()), alert);
        ctx.publish(ALERTS, alert)
    }
}
