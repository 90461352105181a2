//! `accnet.finding` keeps one piece of evidence, and publishes it.

use ringfleet_actor::prelude::*;

use super::trail::RECENT;
use crate::hash::hash;

/// All evidence, as it is found.
pub const EVIDENCE: Topic<Evidence> = Topic::new("accnet.evidence");

/// The tests.
#[plain]
#[repr(u8)]
#[derive(Debug, Default, PartialOrd, Ord)]
pub enum Test {
    /// An entry's debits and credits differ.
    #[default]
    Unbalanced,
    /// Entries have the same day, accounts and amounts.
    Duplicate,
    /// An amount has returned to an account.
    Cycle,
    /// An amount flows so often that its trail forgot flows which could still begin a cycle.
    Crowded,
    /// Only one entry connects two busy accounts. It is judged from the totals, and has no [`Evidence`].
    RarePair,
    /// An account's first digits do not follow Benford's law. Its statement says so, and there is no [`Evidence`].
    Benford,
    /// An entry's debits are a round sum.
    Round,
    /// An entry is dated on a Saturday or Sunday.
    Weekend,
}

/// A finding, or a part of one.
#[message]
#[derive(Debug, Default)]
pub struct Evidence {
    /// The parts of a finding have the same test and subject.
    pub subject: u64,
    /// The amount at issue.
    pub cents: i64,
    /// One entry; or the flows of a cycle, in order.
    pub items: BoundedVec<u32, { RECENT + 1 }>,
    /// The test that found it.
    pub test: Test,
}

/// Evidence of one item.
#[device_fn]
pub fn evidence(test: Test, subject: u64, cents: i64, item: u32) -> Evidence {
    let mut found = Evidence { subject, cents, items: BoundedVec::new(), test };
    found.items.push(item);
    found
}

/// The key of the actor that keeps it.
#[device_fn]
pub fn key_of(found: &Evidence) -> u64 {
    hash(found.subject, ((found.items[0] as u64) << 8) | found.test as u64)
}

/// One piece of evidence.
#[actor(name = "accnet.finding", max_sends = 1)]
#[derive(Default)]
pub struct Finding {
    /// What was reported.
    pub evidence: Evidence,
}

#[handlers]
impl Finding {
    fn on_evidence(&mut self, m: &Evidence, ctx: &mut Ctx) {
        self.evidence = *m;
        ctx.publish(EVIDENCE, m);
    }
}
