//! `bank`: a load that detects any lost or duplicated message, and any lost state.
//!
//! A transfer is three messages: debit, credit, receipt. The receipt starts the next transfer, so a fixed number of *chains* is in flight.
//! The keys are `0..accounts`. A driver talks to account 0 only, the root of a tree over all accounts:
//!
//! 1. tell [`Open`], and wait for an audit;
//! 2. tell [`Start`];
//! 3. audit until [`Totals::finished`] counts every chain, then once more, because an audit is no snapshot.
//!
//! To audit, tell [`Audit`] and ask [`TotalsAsked`] until the answer is not all zero.

use ringfleet_actor::prelude::*;

use crate::hop::mixed;

/// What each account is opened with.
pub const OPENING_BALANCE: i64 = 1000;
/// Children of an account in the tree.
const FAN_OUT: u64 = 4;
/// Shifts the continuous power law so that its first ranks match the discrete one.
const ZIPF_SHIFT: f64 = 0.6;

/// Resets every account.
#[message]
#[derive(Debug)]
pub struct Open {
    /// How many.
    pub accounts: u64,
}

/// What a chain of transfers carries along.
#[plain]
#[derive(Debug)]
pub struct Chain {
    /// No transfer starts after this time of the cluster's clock, except each chain's first.
    pub until_ms: u64,
    /// Chooses accounts and amounts. In [`Start`] and [`Spawn`], the number of chains.
    pub seed: u32,
    /// Transfers left at most, the current one included.
    pub rounds: u32,
    /// The keys are `0..accounts`.
    pub accounts: u32,
    /// 0: uniform keys. Otherwise the constant of the Zipf distribution.
    pub skew: f32,
}

/// Starts the chains.
#[message]
#[derive(Debug)]
pub struct Start {
    /// Their parameters.
    pub chain: Chain,
}

impl Start {
    /// `in_flight` chains of `rounds` transfers each, with uniform or Zipf (exponent 1.1) keys and no time limit.
    #[must_use]
    pub fn new(accounts: u32, in_flight: u32, rounds: u32, zipf: bool) -> Self {
        let skew = if zipf { 1.0 - math::pow(f64::from(accounts) / ZIPF_SHIFT + 1.0, -0.1) } else { 0.0 };
        Self { chain: Chain { until_ms: u64::MAX, seed: in_flight, rounds, accounts, skew: skew as f32 } }
    }
}

/// Starts the chains numbered `next`, `next + accounts`, and so on.
#[message]
#[derive(Debug)]
pub struct Spawn {
    /// Their parameters.
    pub chain: Chain,
    /// The first.
    pub next: u64,
}

/// Takes money from the payer.
#[message]
#[derive(Debug)]
pub struct Debit {
    /// Its chain.
    pub chain: Chain,
}

/// Gives it to the payee.
#[message]
#[derive(Debug)]
pub struct Credit {
    /// Its chain.
    pub chain: Chain,
    /// How much.
    pub amount: i64,
}

/// Confirms it to the payer.
#[message]
#[derive(Debug)]
pub struct Receipt {
    /// Its chain.
    pub chain: Chain,
}

/// Adds up all accounts. One at a time.
#[message]
#[derive(Debug)]
pub struct Audit {
    /// How many.
    pub accounts: u64,
}

/// Asks for the [`Totals`] of the last audit; all zero while it runs.
#[message]
#[derive(Debug)]
pub struct TotalsAsked {}

/// The sums over a subtree of accounts.
#[message]
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Money.
    pub balance: i64,
    /// Completed transfers.
    pub transfers: u64,
    /// When the last account was opened or the last chain ended, by the cluster's clock.
    pub last_ms: u64,
    /// Accounts that were opened and have kept their state.
    pub accounts: u32,
    /// Chains that have ended.
    pub finished: u32,
}

/// One account. It may be overdrawn.
#[actor(name = "bank", width = lane, max_sends = 5)]
#[derive(Debug, Default)]
pub struct Account {
    own: Totals,
    audit: Totals,
    /// Children that have not answered the audit.
    awaited: u64,
}

#[handlers]
impl Account {
    fn on_open(&mut self, m: &Open, ctx: &mut Ctx) {
        self.own =
            Totals { balance: OPENING_BALANCE, transfers: 0, last_ms: ctx.now().wall_ms(), accounts: 1, finished: 0 };
        let first = ctx.key() * FAN_OUT + 1;
        for child in first..m.accounts.min(first + FAN_OUT) {
            ctx.tell(Account::at(child), &Open { accounts: m.accounts });
        }
    }

    fn on_start(&mut self, m: &Start, ctx: &mut Ctx) {
        let first = ctx.key() * FAN_OUT + 1;
        let spawners = m.chain.accounts.min(m.chain.seed) as u64;
        for child in first..spawners.min(first + FAN_OUT) {
            ctx.tell(Account::at(child), &Start { chain: m.chain });
        }
        ctx.tell(Account::at(ctx.key()), &Spawn { chain: m.chain, next: ctx.key() })
    }

    fn on_spawn(&mut self, m: &Spawn, ctx: &mut Ctx) {
        let mut chain = m.chain;
        let mut next = m.next;
        for _ in 0..FAN_OUT {
            if next >= m.chain.seed as u64 {
                return;
            }
            chain.seed = next as u32;
            ctx.tell(Account::at(ctx.key()), &Debit { chain });
            next += chain.accounts as u64;
        }
        ctx.tell(Account::at(ctx.key()), &Spawn { chain: m.chain, next })
    }

    fn on_debit(&mut self, m: &Debit, ctx: &mut Ctx) {
        let bits = mixed(m.chain.seed as u64, m.chain.rounds);
        let amount = (bits & 63) as i64 + 1;
        self.own.balance -= amount;
        ctx.tell(Account::at(pick(bits as u32, m.chain.accounts, m.chain.skew)), &Credit { chain: m.chain, amount })
    }

    fn on_credit(&mut self, m: &Credit, ctx: &mut Ctx) {
        self.own.balance += m.amount;
        ctx.reply(&Receipt { chain: m.chain })
    }

    fn on_receipt(&mut self, m: &Receipt, ctx: &mut Ctx) {
        self.own.transfers += 1;
        let mut chain = m.chain;
        if chain.rounds <= 1 || ctx.now().wall_ms() >= chain.until_ms {
            self.own.finished += 1;
            self.own.last_ms = ctx.now().wall_ms();
            return;
        }
        let bits = mixed(chain.seed as u64, chain.rounds) >> 32;
        chain.rounds -= 1;
        ctx.tell(Account::at(pick(bits as u32, chain.accounts, chain.skew)), &Debit { chain })
    }

    fn on_audit(&mut self, m: &Audit, ctx: &mut Ctx) {
        self.audit = self.own;
        self.awaited = 0;
        let first = ctx.key() * FAN_OUT + 1;
        for child in first..m.accounts.min(first + FAN_OUT) {
            self.awaited += 1;
            ctx.tell(Account::at(child), &Audit { accounts: m.accounts });
        }
        self.report(ctx);
    }

    fn on_totals(&mut self, m: &Totals, ctx: &mut Ctx) {
        // A leftover of an audit that was abandoned.
        if self.awaited == 0 {
            return;
        }
        self.audit.balance += m.balance;
        self.audit.transfers += m.transfers;
        self.audit.last_ms = self.audit.last_ms.max(m.last_ms);
        self.audit.accounts += m.accounts;
        self.audit.finished += m.finished;
        self.awaited -= 1;
        self.report(ctx);
    }

    fn on_totals_asked(&mut self, _m: &TotalsAsked, ctx: &mut Ctx) {
        if self.awaited > 0 {
            ctx.reply(&Totals { balance: 0, transfers: 0, last_ms: 0, accounts: 0, finished: 0 });
            return;
        }
        let t = self.audit;
        // A bank that lost all its state has an answer, too.
        ctx.reply(&Totals {
            balance: t.balance,
            transfers: t.transfers,
            last_ms: t.last_ms.max(1),
            accounts: t.accounts,
            finished: t.finished,
        })
    }

    fn report(&self, ctx: &mut Ctx) {
        if self.awaited == 0 && ctx.key() > 0 {
            let t = self.audit;
            ctx.tell(
                Account::at((ctx.key() - 1) / FAN_OUT),
                &Totals {
                    balance: t.balance,
                    transfers: t.transfers,
                    last_ms: t.last_ms,
                    accounts: t.accounts,
                    finished: t.finished,
                },
            )
        }
    }
}

/// The account for 32 random bits. Zipf keys invert the distribution function of the power law, and scatter the ranks over the shards.
#[device_fn]
pub fn pick(bits: u32, accounts: u32, skew: f32) -> u64 {
    if skew == 0.0 {
        return (bits as u64 * accounts as u64) >> 32;
    }
    let base = 1.0 - bits as f64 / 4_294_967_296.0 * skew as f64;
    let fifth = base * base * base * base * base;
    let rank = (ZIPF_SHIFT / (fifth * fifth) - ZIPF_SHIFT) as u32;
    rank as u64 * 2_654_435_761 % accounts as u64
}

#[cfg(test)]
mod tests {
    use ringfleet_actor::testing::TestRuntime;

    use super::*;

    #[test]
    fn an_audit_finds_every_transfer_and_all_the_money() {
        for (in_flight, zipf) in [(7, false), (1234, true)] {
            let mut town = TestRuntime::new(TypeRegistry::new(types![Account]).expect("one type"));
            town.tell(Account::at(0), &Open { accounts: 100 });
            town.tell(Account::at(0), &Start::new(100, in_flight, 5, zipf));
            town.tell(Account::at(0), &Audit { accounts: 100 });
            let root = town.state::<Account>(0).expect("the root");
            let Totals { balance, transfers, accounts, finished, .. } = root.audit;
            assert_eq!((balance, transfers, accounts, finished), (100_000, u64::from(in_flight) * 5, 100, in_flight));
            assert_ne!(root.own.balance, OPENING_BALANCE);
        }
    }

    #[test]
    fn the_hottest_of_a_million_zipf_keys_gets_twelve_percent() {
        let skew = Start::new(1_000_000, 1, 1, true).chain.skew;
        let hits = (0..1000).filter(|step| pick(step * (u32::MAX / 1000), 1_000_000, skew).run() == Ok(0)).count();
        assert!((120..128).contains(&hits), "{hits}");
    }
}
