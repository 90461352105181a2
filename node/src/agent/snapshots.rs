//! Copies the state of the agent's loop to where the health port and the metrics read it (C7).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::{LostReason, Status, WorkerCounters};
use ringfleet_env::{Env, Instant};
use ringfleet_node_core::{DeviceAccount, Ledger, NodeProto};
use ringfleet_proto::control::{Load, NodeView};

use super::TURN_MAX;
use super::connections::Connections;
use super::devices::Devices;
use crate::conditions::Emptied;
use crate::faults::Faults;
use crate::membership::Membership;
use crate::metrics::{KeyTexts, Producers};
use crate::packages::{Catalog, Packages};
use crate::pump::Pump;
use crate::shared::{Shared, Snapshot};
use crate::storage::Storage;
use crate::tables::Tables;

/// The least time between two snapshots. One more is taken this long after the loop has become idle.
const INTERVAL_MIN: Duration = Duration::from_millis(20);

/// The parts of the agent that a snapshot reads.
pub(super) struct Sources<'a> {
    pub proto: &'a mut NodeProto,
    pub devices: &'a Devices,
    pub connections: &'a Connections,
    pub membership: &'a Membership,
    pub view: Option<&'a NodeView>,
    pub types: &'a Catalog,
    pub packages: &'a Packages,
    pub tables: &'a Tables,
    pub storage: Option<&'a Storage>,
}

pub(super) struct Snapshots {
    env: Env,
    shared: Arc<Shared>,
    taken_at: Instant,
    /// Whether the loop has made progress since the last snapshot.
    is_stale: bool,
    /// The failures of actors since the last snapshot.
    faults: Faults,
    /// The search for failed shards may visit every shard, so after one that found none the next waits until then.
    search_at: Instant,
    emptied: Emptied,
}

impl Snapshots {
    pub fn new(env: &Env, shared: Arc<Shared>) -> Self {
        Self {
            env: env.clone(),
            shared,
            taken_at: env.now(),
            is_stale: true,
            faults: Faults::default(),
            search_at: Instant::ZERO,
            emptied: Emptied::default(),
        }
    }

    pub fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    /// When the loop must wake up for a snapshot. An idle loop takes one with each of its regular turns.
    pub fn due(&self) -> Option<Instant> {
        self.is_stale.then(|| self.taken_at + INTERVAL_MIN)
    }

    /// Keeps the failure of an actor, if the status reports one.
    pub fn note_fault(&mut self, status: Status) {
        match status {
            Status::ActorFailed { actor, fault } => self.faults.note(actor, fault),
            Status::ActorFailedAt { actor, failure } => self.faults.note_site(actor, failure),
            _ => {}
        }
    }

    /// Takes a snapshot if one is due. Returns the node's load then, for the next renewal of the lease.
    pub fn take_if_due(&mut self, from: &mut Sources<'_>) -> Option<Load> {
        let now = self.env.now();
        if now < self.due().unwrap_or(self.taken_at + TURN_MAX) {
            return None;
        }
        (self.taken_at, self.is_stale) = (now, false);
        let (ledger, counters, code_changes) =
            (from.proto.ledger(), from.devices.counters(), from.devices.code_changes());
        self.shared.update(|snapshot| {
            let bytes = |place: usize| counters.get(place).into_iter().flatten().map(|it| it.actor_bytes_now).sum();
            snapshot
                .actor_budget
                .update(from.devices.first_members().map(|(index, place)| (index.0, place, bytes(place))));
            snapshot.actor_budget.apply(from.proto);
        });
        let shards_failed = self.shards_failed(now, from.proto);
        let (load, actors_by_set) = (self.load(&ledger, &counters, shards_failed, from), actors_by_set(from));
        let shards_detoured = from.proto.shards_detoured() as u64;
        from.storage.iter().for_each(|storage| storage.show(from.proto));
        self.audit_denials(from);
        self.shared.update(|snapshot| {
            snapshot.ledger = ledger;
            snapshot.topics = from.proto.topic_stats();
            snapshot.packages = from.packages.stats();
            snapshot.tables = from.tables.stats();
            snapshot.producers = Producers::new(from.proto.producer_stats(), from.view);
            snapshot.key_texts = KeyTexts::new(from.proto.key_text_stats(), from.view);
            snapshot.telemetry.collect_runs(from.proto);
            snapshot.shards_failed = load.shards_failed.into();
            snapshot.shards_detoured = shards_detoured;
            let mut flow = from.proto.take_flow_report();
            snapshot.overload.drop_undone(&mut flow.dead, from.view);
            snapshot.telemetry.collect_sets(from.proto, from.view);
            snapshot.telemetry.collect_drops(&flow.dead, from.types, from.view);
            snapshot.overload.update(&self.env, flow, from.types, from.view);
            snapshot.overload.explain(|actor| self.faults.latest(actor));
            for (at, (places, pump)) in from.devices.iter().enumerate() {
                snapshot.telemetry.collect_device(from.proto, at, places, pump);
                snapshot.telemetry.collect_profiles(from.types, places, pump);
            }
            snapshot.telemetry.update_skew(now, &counters);
            snapshot.telemetry.judge_drops(now);
            snapshot.devices = counters;
            snapshot.actors_by_set = actors_by_set;
            snapshot.code_changes = code_changes;
            self.faults.move_to(&mut snapshot.faults);
            count_links(snapshot, from.connections);
            snapshot.clock = *from.membership.clock.borrow();
        });
        Some(load)
    }

    fn shards_failed(&mut self, now: Instant, proto: &mut NodeProto) -> u32 {
        if now < self.search_at {
            return 0;
        }
        let failed = proto.shards_failed();
        if failed == 0 {
            self.search_at = now + TURN_MAX;
        }
        failed as u32
    }

    fn load(
        &mut self,
        ledger: &Ledger,
        counters: &[Vec<WorkerCounters>],
        shards_failed: u32,
        from: &Sources<'_>,
    ) -> Load {
        let mut workers = WorkerCounters::default();
        counters.iter().flatten().for_each(|worker| workers.add(worker));
        let in_flight = u64::try_from(workers.in_flight()).unwrap_or(0);
        workers.add(from.devices.retired_counters());
        Load {
            actors: workers.actors_now,
            handled: workers.handled,
            merged: workers.merged,
            in_flight: in_flight + ledger.outbound_now + ledger.pending_now,
            dead_lettered: workers.dead_total() + ledger.dead_total(),
            failures: workers.failures,
            restarts: workers.restarts,
            escalations: workers.escalations,
            memory_used_bytes: workers.actor_bytes_now,
            conditions: crate::conditions::current(&self.shared, from.view, &mut self.emptied),
            shards_failed,
        }
    }

    /// Passes the accesses that the protocol has denied on to the audit log (C11).
    fn audit_denials(&self, from: &mut Sources<'_>) {
        for denial in from.proto.take_denials() {
            if let Some(link) = from.connections.get(denial.link) {
                self.shared.gate.note_trespass(&self.env, &link.credential(), denial.action, &denial.set);
            }
        }
    }

    /// Ends the incarnation's accounts: the messages that it holds count as lost, and its counters are kept (C7).
    pub fn close_accounts(&self, proto: &mut NodeProto, devices: &Devices) {
        let reported = proto.abandon(LostReason::SenderFenced);
        let ledger = proto.ledger();
        let (devices, code_changes) = (devices.counters(), devices.code_changes());
        let mut held = 0;
        self.shared.update(|snapshot| {
            held = snapshot.past.bury(&ledger, &snapshot.of_lost, &devices);
            snapshot.ledger = Ledger::default();
            snapshot.of_lost = DeviceAccount::default();
            snapshot.egress_untaken = 0;
            snapshot.devices = Vec::new();
            snapshot.actors_by_set.clear();
            snapshot.telemetry.reset_devices();
            (snapshot.shards_owned, snapshot.shards_failed, snapshot.shards_detoured) = (0, 0, 0);
            (snapshot.links_node, snapshot.links_client) = (0, 0);
            snapshot.link_versions.clear();
            snapshot.code_changes = code_changes;
            snapshot.bury_changes();
        });
        if reported + held > 0 {
            tracing::warn!(agent = reported, devices = held, "messages are lost with this incarnation");
        }
    }
}

/// The number of actors by the name of their set, or by its id if the view lacks the set.
fn actors_by_set(from: &Sources<'_>) -> BTreeMap<String, u64> {
    let mut actors = BTreeMap::new();
    for (set, count) in from.devices.pumps().flat_map(Pump::actors_by_set) {
        let known = from.view.and_then(|view| view.sets.iter().find(|known| known.set == set.0));
        *actors.entry(known.map_or_else(|| set.to_string(), |set| set.name.clone())).or_default() += count;
    }
    actors
}

fn count_links(snapshot: &mut Snapshot, connections: &Connections) {
    (snapshot.links_client, snapshot.links_node) = (0, 0);
    snapshot.link_versions.clear();
    for link in connections.iter() {
        let is_client = link.peer.source().is_client();
        *if is_client { &mut snapshot.links_client } else { &mut snapshot.links_node } += 1;
        *snapshot.link_versions.entry((is_client, link.version)).or_default() += 1;
    }
}
