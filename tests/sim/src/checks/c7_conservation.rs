//! C7 conservation and C9 bounds, from the counters that workers and agents keep themselves.
//!
//! * At any moment, what came into an agent is what became of it, exactly ([`Ledger`]).
//! * At any moment no counter of something that waits is above its bound (C9).
//! * Nothing is `overloaded` while budget remains (C9).
//! * In a quiet cluster nothing waits anywhere; and if no process has ended, over all workers and agents together
//!   `sent + client_in + node_in - taken_back = handled + replies_out + node_out + dead + lost`.

use ringfleet_abi::{DeadReason, WorkerCounters};
use ringfleet_node_core::Ledger;

use super::Violation;

/// What may wait at most.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// Messages that an agent keeps for other nodes.
    pub outbound: u64,
    /// Messages accepted by an agent that no worker is done with.
    pub pending: u64,
    /// Messages in the spills of a node's workers.
    pub spill: u64,
    /// Timers of a node's workers.
    pub timers: u64,
}

/// One node at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    /// Its name.
    pub node: String,
    /// The agent's counters.
    pub ledger: Ledger,
    /// The sum of its workers' counters.
    pub workers: WorkerCounters,
}

impl Counted {
    /// Messages that ended here as dead letters, or were reported lost.
    #[must_use]
    pub fn unhandled(&self) -> u64 {
        self.workers.dead_total() + self.ledger.dead_total() + self.ledger.lost_total()
    }

    /// What holds at any moment.
    ///
    /// # Errors
    /// What broke.
    pub fn check(&self, bounds: &Bounds) -> Result<(), Violation> {
        let Self { node, ledger, workers } = self;
        let (arrived, accounted) = (ledger.arrived(), ledger.accounted());
        if arrived != accounted {
            return Err(format!(
                "C7: {arrived} messages came into the agent of {node}, {accounted} are accounted for: {ledger:?}"
            ));
        }
        let waiting = [
            ("outbound", ledger.outbound_now, bounds.outbound),
            ("pending", ledger.pending_now, bounds.pending),
            ("in spills", workers.spill_now, bounds.spill),
            ("timers", workers.timers_now, bounds.timers),
        ];
        match waiting.into_iter().find(|(_, now, bound)| now > bound) {
            Some((what, now, bound)) => Err(format!("C9: {now} messages {what} at {node}, at most {bound}")),
            None => Ok(()),
        }
    }

    /// Messages dropped for load.
    #[must_use]
    pub fn shed(&self) -> u64 {
        self.workers.dead[DeadReason::Overloaded as usize] + self.ledger.dead[DeadReason::Overloaded as usize]
    }

    /// Only a node whose budget has been `exhausted` sheds.
    ///
    /// # Errors
    /// What broke.
    pub fn check_shedding(&self, exhausted: bool) -> Result<(), Violation> {
        if self.shed() > 0 && !exhausted {
            return Err(format!(
                "C9: {} dropped {} messages as overloaded while budget remained",
                self.node,
                self.shed()
            ));
        }
        Ok(())
    }

    /// What holds when nobody has sent anything for a while.
    ///
    /// # Errors
    /// What broke.
    pub fn check_quiet(&self) -> Result<(), Violation> {
        let Self { node, ledger, workers } = self;
        let waiting = (ledger.outbound_now, ledger.pending_now, workers.in_flight());
        if waiting != (0, 0, 0) {
            return Err(format!("C7: {node} is quiet and has outbound, pending, in flight: {waiting:?}"));
        }
        Ok(())
    }
}

/// Whether two readings of all nodes, some time apart, are equal and quiet.
///
/// One quiet reading proves nothing: counters are published late, so it may predate messages that are in flight now.
pub(crate) fn is_at_rest(before: &[Counted], now: &[Counted]) -> bool {
    before == now && now.iter().all(|node| node.check_quiet().is_ok())
}

/// The sum of a quiet cluster of which all that was ever counted is at hand: no process has ended.
///
/// # Errors
/// What broke.
pub fn check_sum(nodes: &[Counted]) -> Result<(), Violation> {
    let sum = |of: &dyn Fn(&Counted) -> u64| nodes.iter().map(of).sum::<u64>();
    let came = sum(&|n| n.workers.sent + n.ledger.client_in + n.ledger.node_in) - sum(&|n| n.ledger.taken_back);
    let went =
        sum(&|n| n.workers.handled + n.workers.merged + n.ledger.replies_out + n.ledger.node_out + n.unhandled());
    if came != went {
        return Err(format!("C7: {came} messages were sent in the cluster, {went} are accounted for: {nodes:?}"));
    }
    Ok(())
}

/// Where nothing ever went wrong and nodes have room for what waits, no message ends as a dead letter: not even while shards move.
///
/// # Errors
/// What broke.
pub fn check_undisturbed(nodes: &[Counted]) -> Result<(), Violation> {
    let dead: u64 = nodes.iter().map(|node| node.workers.dead_total() + node.ledger.dead_total()).sum();
    if dead > 0 {
        return Err(format!("C7: {dead} messages ended as dead letters though nothing went wrong: {nodes:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: Bounds = Bounds { outbound: 10, pending: 10, spill: 10, timers: 10 };

    fn counted() -> Counted {
        let ledger = Ledger { client_in: 5, ingress_done: 5, ..Ledger::default() };
        let workers = WorkerCounters { ingress_in: 5, handled: 5, ingress_done: 5, ..WorkerCounters::default() };
        Counted { node: "n1".into(), ledger, workers }
    }

    #[test]
    fn a_cluster_is_at_rest_only_after_two_equal_quiet_readings() {
        let (quiet, mut later, mut busy) = ([counted()], [counted()], [counted()]);
        later[0].ledger.client_in += 1;
        later[0].ledger.ingress_done += 1;
        later[0].check_quiet().unwrap();
        busy[0].ledger.outbound_now = 1;
        assert!(is_at_rest(&quiet, &quiet));
        assert!(!is_at_rest(&quiet, &later));
        assert!(!is_at_rest(&busy, &busy));
    }

    #[test]
    fn damaged_counters_are_flagged_and_good_ones_pass() {
        let good = counted();
        good.check(&BOUNDS).unwrap();
        good.check_quiet().unwrap();
        check_sum(&[good.clone(), good.clone()]).unwrap();
        check_undisturbed(std::slice::from_ref(&good)).unwrap();
        let mut merged = good.clone();
        merged.workers.merged = 3;
        assert!(check_sum(std::slice::from_ref(&merged)).is_err());
        merged.workers.sent = 3;
        check_sum(&[merged]).unwrap();
        let mut dead = good.clone();
        dead.workers.dead[DeadReason::NotResident as usize] = 1;
        let told = check_undisturbed(&[dead]).unwrap_err();
        assert!(told.starts_with("C7: 1 messages ended as dead letters"));
        let mut shed = good.clone();
        shed.ledger.dead[DeadReason::Overloaded as usize] = 1;
        assert!(
            good.check_shedding(false).is_ok()
                && shed.check_shedding(true).is_ok()
                && shed.check_shedding(false).is_err()
        );
        assert!(check_undisturbed(&[shed]).is_err());

        let mut lost = good.clone();
        lost.ledger.ingress_done = 4;
        assert!(lost.check(&BOUNDS).unwrap_err().starts_with("C7: 5 messages came"));
        let mut too_many = good.clone();
        too_many.workers.spill_now = 11;
        assert!(too_many.check(&BOUNDS).unwrap_err().starts_with("C9: 11 messages in spills"));
        let mut stuck = good.clone();
        stuck.workers.handled = 4;
        assert!(stuck.check_quiet().unwrap_err().contains("(0, 0, 1)"));
        assert!(check_sum(&[good, stuck]).unwrap_err().starts_with("C7: 10 messages were sent"));
    }
}
