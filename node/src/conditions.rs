//! The conditions that a node reports with its lease renewals.

use std::time::Duration;

use ringfleet_env::Instant;
use ringfleet_proto::control::{Conditions, Durability, NodeView};

use crate::shared::Shared;

/// How long `status` warns of a vanished object. Whatever deleted it may do so again.
const VANISHED_FOR: Duration = Duration::from_secs(3600);

/// How long `status` says that a volatile set has lost state.
const EMPTIED_FOR: Duration = Duration::from_secs(3600);

/// Notices when this node starts a volatile shard whose earlier state has not come with it.
#[derive(Debug, Default)]
pub(crate) struct Emptied {
    view_index: u64,
    /// The set of the last such shard, and when it was noticed.
    last: Option<(u16, Instant)>,
}

impl Emptied {
    fn recent_set(&mut self, view: &NodeView, incarnation: u64, now: Instant) -> Option<u16> {
        let seen = std::mem::replace(&mut self.view_index, view.index);
        if view.index != seen {
            let is_volatile = |id| view.sets.iter().any(|set| set.set == id && set.durability == Durability::Volatile);
            let mut new = view.shards.iter().filter(|it| it.incarnation == incarnation && it.since_index > seen);
            let emptied = new.find(|it| it.epoch > 1 && it.moves == 0 && is_volatile(it.set));
            self.last = emptied.map(|shard| (shard.set, now)).or(self.last);
        }
        self.last.filter(|(_, at)| now < *at + EMPTIED_FOR).map(|(set, _)| set)
    }
}

pub(crate) fn current(shared: &Shared, view: Option<&NodeView>, emptied: &mut Emptied) -> Conditions {
    let mut conditions = Conditions::default();
    if let Some(link) = shared.link_health() {
        conditions.certificate_expiry_s = Some(link.certificate_expiry_s);
        conditions.certificate_reload_failed = link.reload_error.is_some();
    }
    shared.update(|snapshot| {
        conditions.workers_stalled = snapshot.stalled.len() as u32;
        conditions.devices_suspect = snapshot.device_health.suspect.len() as u32;
        let failed = snapshot.device_health.safe_mode.values().filter(|mode| mode.cause.is_some());
        conditions.gpus_in_safe_mode = Some(failed.count() as u32).filter(|count| *count > 0);
        conditions.queue_bytes = snapshot.overload.used_bytes;
        conditions.queue_budget_bytes = snapshot.overload.budget_bytes;
        let budget = &snapshot.actor_budget;
        conditions.actor_memory = budget.limits().map(|limits| (budget.used_bytes(), limits.bytes));
        let missing_bytes = snapshot.groups.values().map(|group| group.room.missing_bytes).sum();
        conditions.recovery_missing_bytes = Some(missing_bytes).filter(|bytes: &u64| *bytes > 0);
        let id = |name: &str| Some(view?.sets.iter().find(|set| set.name == name)?.set);
        conditions.shed_set = snapshot.overload.shedding().find_map(id);
        conditions.full_set = snapshot.overload.full().find_map(id);
        conditions.emptied_set = view.and_then(|view| emptied.recent_set(view, snapshot.incarnation, shared.env.now()));
        (conditions.dropping_set, conditions.dropping_for_s) = snapshot.telemetry.dropping().unzip();
        let mut vanished = snapshot.groups.values().filter_map(|group| group.vanished_at);
        conditions.objects_vanished = vanished.any(|at| shared.env.now() < at + VANISHED_FOR);
        let stall = snapshot.topics.stall;
        conditions.stalled_topic = stall.map(|stall| stall.topic);
        conditions.stalled_session = stall.map(|stall| stall.session.0);
        conditions.waiting_set =
            stall.and_then(|stall| stall.publisher).or(snapshot.overload.waiting_set).map(|set| set.0);
    });
    conditions
}
