//! `accnet.trail` follows one amount through the network, and finds its cycles. `accnet.pair` is one edge of the network.

use ringfleet_actor::prelude::*;

use super::finding::{Finding, Test, evidence, key_of};

/// The days from the first flow of a cycle to its last.
pub const CYCLE_DAYS: i32 = 30;
/// The flows that a trail remembers. It reports one that it forgets early as [`Test::Crowded`].
pub const RECENT: usize = 64;

/// The trail's amount goes from a credited account to a debited one. Flows come in the order of their days.
#[message]
#[derive(Debug, PartialEq)]
pub struct Flow {
    /// Its own number.
    pub number: u32,
    /// Its entry.
    pub entry: u32,
    /// The entry's date, in days from 1970.
    pub day: i32,
    /// The credited account.
    pub from: u32,
    /// The debited account.
    pub to: u32,
}

/// No later flow will have an earlier day.
#[message]
pub struct DayPassed {
    /// In days from 1970.
    pub day: i32,
}

/// The latest flows of one amount, which is the key, in cents.
#[actor(name = "accnet.trail", max_sends = 3, init = zero)]
pub struct Trail {
    recent: BoundedVec<Flow, RECENT>,
}

#[handlers]
impl Trail {
    fn on_flow(&mut self, m: &Flow, ctx: &mut Ctx) {
        let cents = ctx.key() as i64;
        let moved = Moved { cents, flows: 1, first_entry: m.entry, last_entry: m.entry };
        ctx.tell(Pair::at(((m.from as u64) << 32) | m.to as u64), &moved);
        if m.from == m.to {
            return;
        }
        self.forget(m.day);
        self.search(m, cents, ctx);
        if self.recent.is_full() {
            let oldest = self.recent.remove(0);
            let found = evidence(Test::Crowded, cents as u64, cents, oldest.entry);
            ctx.tell(Finding::at(key_of(&found)), &found);
        }
        self.recent.push(*m);
    }

    /// Keeps the number of trails in proportion to a month's flows, and not to the ledger.
    fn on_day_passed(&mut self, m: &DayPassed, ctx: &mut Ctx) {
        self.forget(m.day);
        if self.recent.is_empty() {
            ctx.stop();
        }
    }

    fn forget(&mut self, today: i32) {
        self.recent.retain(|flow| today - flow.day <= CYCLE_DAYS);
    }

    /// Reports the latest way in which the amount went from `last.to` to `last.from`, if there is one.
    ///
    /// Going back in time, it marks for each account the latest flow that leaves it and leads on to `last.from`. Each account has one
    /// mark at most, so the way visits none twice.
    fn search(&self, last: &Flow, cents: i64, ctx: &mut Ctx) {
        let mut marks = 0_u64;
        for back in 0..self.recent.len() {
            let at = self.recent.len() - 1 - back;
            let mut flow = self.recent[at];
            let leads_on = flow.to == last.from || self.leaving(marks, flow.to) != RECENT;
            if !leads_on || flow.from == last.from || self.leaving(marks, flow.from) != RECENT {
                continue;
            }
            marks |= 1_u64 << at;
            if flow.from == last.to {
                let mut found = evidence(Test::Cycle, last.number as u64, cents, flow.number);
                while flow.to != last.from {
                    flow = self.recent[self.leaving(marks, flow.to)];
                    found.items.push(flow.number);
                }
                found.items.push(last.number);
                ctx.tell(Finding::at(key_of(&found)), &found);
                return;
            }
        }
    }

    /// The position of the marked flow that leaves an account, or `RECENT`.
    fn leaving(&self, mut marks: u64, account: u32) -> usize {
        while marks != 0 {
            let at = marks.trailing_zeros() as usize;
            if self.recent[at].from == account {
                return at;
            }
            marks &= marks - 1;
        }
        RECENT
    }
}

/// Flows from one account to another.
#[message]
#[derive(Debug, PartialEq)]
pub struct Moved {
    /// Their sum.
    #[combine(sum)]
    pub cents: i64,
    /// How many there are.
    #[combine(sum)]
    pub flows: u32,
    /// The lowest of their entries.
    #[combine(min)]
    pub first_entry: u32,
    /// The highest.
    #[combine(max)]
    pub last_entry: u32,
}

/// The key has the credited account in its high half, and the debited one in its low half.
#[actor(name = "accnet.pair", max_sends = 1, init = zero)]
pub struct Pair {
    /// All its flows.
    pub moved: Moved,
}

#[handlers]
impl Pair {
    fn on_moved(&mut self, m: &Moved, _ctx: &mut Ctx) {
        let all = &mut self.moved;
        all.first_entry = if all.flows == 0 { m.first_entry } else { all.first_entry.min(m.first_entry) };
        all.last_entry = all.last_entry.max(m.last_entry);
        all.cents += m.cents;
        all.flows += m.flows;
    }
}
