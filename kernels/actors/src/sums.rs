//! `sums`: keyed sums with uniform or Zipf keys, with or without a combiner. It detects any lost, duplicated or misdelivered add.
//!
//! A fixed number of *chains* is in flight. Each step of a chain sends [`ADDS_PER_STEP`] adds, and moves on to a uniformly chosen actor.
//! The driver uses the messages of [`bank`] and talks to actor 0 only:
//!
//! 1. tell [`Open`], and wait for an audit;
//! 2. tell [`StartSums`];
//! 3. audit until [`Totals::finished`] counts every chain, the balance is that of the opening, and [`Totals::transfers`] stands still.
//!
//! [`Totals::transfers`] counts the adds that were applied, merged ones included.

use ringfleet_actor::prelude::*;

use crate::bank::{self, Audit, Chain, OPENING_BALANCE, Open, Totals, TotalsAsked, pick};
use crate::hop::mixed;

/// Adds that one step of a chain sends.
pub const ADDS_PER_STEP: u64 = 7;
/// Children of an actor in the tree.
const FAN_OUT: u64 = 4;

/// Starts the chains.
#[message]
#[derive(Debug)]
pub struct StartSums {
    /// Their parameters.
    pub chain: Chain,
    /// 1: they send [`MergedAdd`]; 0: [`PlainAdd`].
    pub combine: u64,
}

impl StartSums {
    /// `chains` chains of `rounds` steps each, with uniform or Zipf (exponent 1.1) keys and no time limit.
    #[must_use]
    pub fn new(actors: u32, chains: u32, rounds: u32, zipf: bool, combine: bool) -> Self {
        Self { chain: bank::Start::new(actors, chains, rounds, zipf).chain, combine: combine.into() }
    }
}

/// Starts the chains numbered `next`, `next + actors`, and so on.
#[message]
#[derive(Debug)]
pub struct SpawnSums {
    /// Their parameters.
    pub chain: Chain,
    /// The first.
    pub next: u32,
    /// As in [`StartSums`].
    pub combine: bool,
}

/// One step of a chain.
#[message]
#[derive(Debug)]
pub struct SumStep {
    /// Its chain.
    pub chain: Chain,
    /// As in [`StartSums`].
    pub combine: bool,
}

/// One add.
#[message]
#[derive(Debug)]
pub struct PlainAdd {
    /// What to add.
    pub amount: i64,
}

/// One add, or several that were merged.
#[message]
#[derive(Debug)]
pub struct MergedAdd {
    /// What to add.
    #[combine(sum)]
    pub amount: i64,
    /// How many adds that is.
    #[combine(sum)]
    pub adds: u64,
}

/// One sum, and a source of adds to others.
#[actor(name = "sums", width = lane, max_sends = 8)]
#[derive(Debug, Default)]
pub struct Sums {
    own: Totals,
    audit: Totals,
    /// Children that have not answered the audit.
    awaited: u64,
}

#[handlers]
impl Sums {
    fn on_open(&mut self, m: &Open, ctx: &mut Ctx) {
        self.own =
            Totals { balance: OPENING_BALANCE, transfers: 0, last_ms: ctx.now().wall_ms(), accounts: 1, finished: 0 };
        let first = ctx.key() * FAN_OUT + 1;
        for child in first..m.accounts.min(first + FAN_OUT) {
            ctx.tell(Sums::at(child), m);
        }
    }

    fn on_start_sums(&mut self, m: &StartSums, ctx: &mut Ctx) {
        let first = ctx.key() * FAN_OUT + 1;
        let spawners = m.chain.accounts.min(m.chain.seed) as u64;
        for child in first..spawners.min(first + FAN_OUT) {
            ctx.tell(Sums::at(child), m);
        }
        ctx.tell(Sums::at(ctx.key()), &SpawnSums { chain: m.chain, next: ctx.key() as u32, combine: m.combine != 0 })
    }

    fn on_spawn_sums(&mut self, m: &SpawnSums, ctx: &mut Ctx) {
        let mut chain = m.chain;
        chain.seed = m.next;
        for _ in 0..FAN_OUT {
            if chain.seed >= m.chain.seed {
                return;
            }
            ctx.tell(Sums::at(ctx.key()), &SumStep { chain, combine: m.combine });
            chain.seed = chain.seed.saturating_add(chain.accounts);
        }
        ctx.tell(Sums::at(ctx.key()), &SpawnSums { chain: m.chain, next: chain.seed, combine: m.combine })
    }

    fn on_sum_step(&mut self, m: &SumStep, ctx: &mut Ctx) {
        let mut chain = m.chain;
        let seed = chain.seed as u64 * (ADDS_PER_STEP + 1);
        for add in 0..ADDS_PER_STEP {
            let bits = mixed(seed + add, chain.rounds);
            let key = pick(bits as u32, chain.accounts, chain.skew);
            let amount = (bits >> 58) as i64 + 1;
            self.own.balance -= amount * Self::weight(key);
            if m.combine {
                ctx.tell(Sums::at(key), &MergedAdd { amount, adds: 1 });
            } else {
                ctx.tell(Sums::at(key), &PlainAdd { amount });
            }
        }
        if chain.rounds <= 1 || ctx.now().wall_ms() >= chain.until_ms {
            self.own.finished += 1;
            return;
        }
        let next = pick(mixed(seed + ADDS_PER_STEP, chain.rounds) as u32, chain.accounts, 0.0);
        chain.rounds -= 1;
        ctx.tell(Sums::at(next), &SumStep { chain, combine: m.combine })
    }

    fn on_plain_add(&mut self, m: &PlainAdd, ctx: &mut Ctx) {
        self.add(m.amount, 1, ctx)
    }

    fn on_merged_add(&mut self, m: &MergedAdd, ctx: &mut Ctx) {
        self.add(m.amount, m.adds, ctx)
    }

    fn on_audit(&mut self, m: &Audit, ctx: &mut Ctx) {
        self.audit = self.own;
        self.awaited = 0;
        let first = ctx.key() * FAN_OUT + 1;
        for child in first..m.accounts.min(first + FAN_OUT) {
            self.awaited += 1;
            ctx.tell(Sums::at(child), m);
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
        let mut totals = Totals { balance: 0, transfers: 0, last_ms: 0, accounts: 0, finished: 0 };
        if self.awaited == 0 {
            totals = self.audit;
            // A set that lost all its state has an answer, too.
            totals.last_ms = totals.last_ms.max(1);
        }
        ctx.reply(&totals)
    }

    /// What an amount is worth at an actor, so that an add to the wrong one changes the total.
    fn weight(key: u64) -> i64 {
        (key & 255) as i64 + 1
    }

    fn add(&mut self, amount: i64, adds: u64, ctx: &mut Ctx) {
        self.own.balance += amount * Self::weight(ctx.key());
        self.own.transfers += adds;
        self.own.last_ms = ctx.now().wall_ms();
    }

    fn report(&self, ctx: &mut Ctx) {
        if self.awaited == 0 && ctx.key() > 0 {
            ctx.tell(Sums::at((ctx.key() - 1) / FAN_OUT), &self.audit)
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_actor::testing::TestRuntime;

    use super::*;

    #[test]
    fn an_audit_finds_every_add_and_the_opening_balance() {
        for (chains, zipf, combine) in [(7, false, false), (1234, true, true)] {
            let mut town = TestRuntime::new(TypeRegistry::new(types![Sums]).expect("one type"));
            town.tell(Sums::at(0), &Open { accounts: 100 });
            town.tell(Sums::at(0), &StartSums::new(100, chains, 5, zipf, combine));
            town.tell(Sums::at(0), &Audit { accounts: 100 });
            let reply = town.ask(Sums::at(0), &TotalsAsked {}).expect("a reply");
            let Totals { balance, transfers, accounts, finished, .. } = Totals::from_envelope(&reply).expect("totals");
            let adds = u64::from(chains) * 5 * ADDS_PER_STEP;
            assert_eq!((balance, transfers, accounts, finished), (100_000, adds, 100, chains));
            let hottest = town.state::<Sums>(0).expect("the root").own.transfers;
            assert_eq!(hottest > adds / 8, zipf, "{hottest} of {adds}");
        }
    }
}
