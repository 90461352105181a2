//! What a node tells the coordinator's planner: its profile once, then its load every second while it has any.

use std::collections::{BTreeMap, BTreeSet};
use std::{sync::Arc, time::Duration};

use ringfleet_actor::{TypeDescriptor, TypeRegistry};
use ringfleet_env::{Env, TaskHandle};
use ringfleet_ir::program::Type;
use ringfleet_ir::ty::Int;
use ringfleet_proto::control::limits::SETS_AT_ONCE_MAX;
use ringfleet_proto::control::{NodeProfile, NodeRequest, SetUsage, Usage};
use ringfleet_proto::wire::transfer::TRANSFER_SINCE;

use crate::config::{DeviceConfig, NodeConfig};
use crate::coordinators::Coordinators;
use crate::shared::{Shared, Snapshot};

/// Between two reports, and how long one may take.
const PERIOD: Duration = Duration::from_secs(1);
/// How long the profile waits for an answer: longer than an election.
const PROFILE_TIMEOUT: Duration = Duration::from_secs(3);
/// A hashed shard on a GPU begins with a table for this many actors (`node/cuda/src/tables/growth.rs`).
const FIRST_ACTORS: u32 = 32;

pub(crate) fn profile(config: &NodeConfig, types: &TypeRegistry) -> NodeProfile {
    // Record sizes matter on GPUs only, and finding them means translating every type.
    let may_have_gpu = config.devices.iter().any(|device| !matches!(device, DeviceConfig::Cpu(_)));
    let draws = |ty: &TypeDescriptor| {
        ty.program().and_then(|program| ringfleet_ir::cuda::device_code(&program)).is_ok_and(|code| code.draws)
    };
    let random_types = types.iter().filter(|ty| may_have_gpu && draws(ty)).map(|ty| ty.name.to_owned()).collect();
    let sends = types.iter().map(|ty| (ty.name.to_owned(), receivers(ty))).collect();
    let can_migrate = config.versions.newest() >= TRANSFER_SINCE;
    let actors_per_shard = config.actors_per_shard.min(FIRST_ACTORS);
    NodeProfile { can_migrate, actors_per_shard, random_types, store: None, sends, large_clusters: true }
}

/// The tags of the sets that a type's handlers name. A set that is only named in a message or in the state is not found.
fn receivers(ty: &TypeDescriptor) -> Vec<u32> {
    let Ok(program) = ty.program() else { return Vec::new() };
    let (mut tags, tag_bytes) = (BTreeSet::new(), size_of::<u32>());
    // A tag is a hash, so other constants are harmless: they match no set. An `ActorRef` begins with its tag.
    for constant in &program.consts {
        let is_tag = match &program.types[constant.ty as usize] {
            Type::Struct { name, .. } => name == "ActorRef",
            other => *other == Type::Int(Int::U32),
        };
        let bytes = constant.bytes.get(..tag_bytes).filter(|_| is_tag).and_then(|bytes| bytes.try_into().ok());
        tags.extend(bytes.map(u32::from_le_bytes));
    }
    tags.into_iter().rev().take(SETS_AT_ONCE_MAX).collect()
}

/// Reports for one incarnation.
pub(crate) struct Reporter {
    pub env: Env,
    pub coordinators: Coordinators,
    pub incarnation: u64,
    pub profile: NodeProfile,
    pub shared: Arc<Shared>,
}

impl Reporter {
    /// Offers the profile before it returns, so that a node that is ready can take the shards of the next one to stop.
    pub(crate) async fn start(self) -> TaskHandle {
        let mut accepted = self.offer_profile().await;
        let env = self.env.clone();
        let run = async move {
            // Coordinators refuse it until all of them are upgraded.
            while !accepted {
                self.env.sleep(PERIOD).await;
                accepted = self.offer_profile().await;
            }
            self.report_usage().await;
        };
        env.spawn("usage", run).abort_on_drop()
    }

    async fn offer_profile(&self) -> bool {
        let deadline_ms = PROFILE_TIMEOUT.as_millis() as u32;
        let request =
            NodeRequest::ReportProfile { incarnation: self.incarnation, profile: self.profile.clone(), deadline_ms };
        let answer = self.coordinators.call(&request, PROFILE_TIMEOUT).await;
        answer.inspect_err(|failure| tracing::debug!(%failure, "the profile was not accepted")).is_ok()
    }

    async fn report_usage(self) {
        let Self { env, coordinators, incarnation, shared, .. } = self;
        let mut last = (env.now(), Totals::of(&shared.snapshot()));
        loop {
            env.sleep_until(last.0 + PERIOD).await;
            let now = (env.now(), Totals::of(&shared.snapshot()));
            let usage = now.1.since(&last.1, now.0.saturating_since(last.0));
            last = now;
            if !usage.sets.is_empty() {
                // The next report replaces a lost one.
                let _ = coordinators.call(&NodeRequest::ReportUsage { incarnation, usage }, PERIOD).await;
            }
        }
    }
}

/// Cumulative counters.
struct Totals {
    busy_ns: Vec<Vec<u64>>,
    /// Messages handled, and messages from clients, by set.
    sets: BTreeMap<u16, (u64, u64)>,
}

impl Totals {
    fn of(snapshot: &Snapshot) -> Self {
        Self {
            busy_ns: snapshot
                .devices
                .iter()
                .map(|workers| workers.iter().map(|worker| worker.busy_ns).collect())
                .collect(),
            sets: snapshot
                .telemetry
                .sets
                .iter()
                .map(|(id, set)| (id.0, (set.handled, set.traffic.from_clients)))
                .collect(),
        }
    }

    /// Rates since `before`. A counter that fell belongs to a restarted device, and counts as idle.
    fn since(&self, before: &Self, elapsed: Duration) -> Usage {
        let per_s = |now: u64, then: u64| (now.saturating_sub(then) as f64 / elapsed.as_secs_f64()) as u64;
        let percent = |(&now, &then)| (per_s(now, then) / 10_000_000).min(100) as u8;
        let devices = self.busy_ns.iter().zip(&before.busy_ns);
        let sets = self.sets.iter().map(|(&set, &(handled, from_clients))| {
            let then = before.sets.get(&set).copied().unwrap_or_default();
            let handled_per_s = per_s(handled, then.0);
            SetUsage { set, handled_per_s, internal_per_s: handled_per_s.saturating_sub(per_s(from_clients, then.1)) }
        });
        Usage {
            busy_percent: devices.map(|(now, then)| now.iter().zip(then).map(percent).collect()).collect(),
            sets: sets.filter(|set| set.handled_per_s > 0).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_leave_out_client_messages_idle_sets_and_restarted_devices() {
        let before = Totals { busy_ns: vec![vec![0, 9_000_000_000]], sets: [(1, (100, 50)), (2, (7, 7))].into() };
        let now = Totals { busy_ns: vec![vec![1_500_000_000, 5]], sets: [(1, (1100, 250)), (2, (7, 7))].into() };
        let sets = vec![SetUsage { set: 1, handled_per_s: 500, internal_per_s: 400 }];
        assert_eq!(now.since(&before, 2 * PERIOD), Usage { busy_percent: vec![vec![75, 0]], sets });
    }
}
