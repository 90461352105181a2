//! The workload and the faults of the migration scenarios.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ringfleet_client::{CallError, Client};
use ringfleet_env::Env;
use ringfleet_proto::control::{AdminVerb, CordonMode, Destination, MigrationPhase};

use crate::actors::Hop;
use crate::cluster::{Cluster, SHARDS};
use crate::exec::{HostId, lock};
use crate::faults::Kind;
use crate::observe::Checks;
use crate::rng::Rng;
use crate::world::{name_of, node};

/// The count of committed migrations in a report.
pub const COMMITTED: &str = "migrations committed";
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Shorter than any phase, each of which takes a Raft commit.
const POLL_INTERVAL: Duration = Duration::from_micros(500);
/// How long a fault waits for a migration in its phase.
const AIM_TIMEOUT: Duration = Duration::from_secs(1);

/// Moves random shards to random workers, several at once, until the faults end. A short cordon aborts some of the moves.
pub async fn move_shards(cluster: Arc<Cluster>, checks: Arc<Checks>, client: Client, env: Env, mut rng: Rng) {
    let any_node = |rng: &mut Rng| name_of(node(rng.between(1, cluster.scenario.nodes.into()) as u16));
    while !lock(&checks.recovery).has_begun() {
        for _ in 0..rng.between(1, 16) {
            let (set, index) = (rng.pick(&[Hop::Relay, Hop::Sink]).name().to_owned(), rng.below(SHARDS.into()) as u16);
            let is_wide = cluster.scenario.has_wide_actors() && rng.chance(600_000);
            let set = if is_wide { crate::durable::wide::SET.to_owned() } else { set };
            let is_fed = cluster.scenario.has_producers() && rng.chance(600_000);
            let set = if is_fed { crate::durable::producers::SET.to_owned() } else { set };
            let publishes = cluster.scenario.has_topics() && rng.chance(700_000);
            let set = if publishes { crate::durable::topics::SET.to_owned() } else { set };
            // A node has one device with two workers, or two with one each.
            let either = rng.below(2) as u16;
            let (device, worker) = if cluster.scenario.processes > 1 { (either, 0) } else { (0, either) };
            let to = Destination { node: any_node(&mut rng), device: Some(device), worker: Some(worker) };
            let (client, verb) = (client.clone(), AdminVerb::MoveShard { set, index, to });
            // Refusals are expected: the shard may be moving, or be there already.
            env.spawn("move", async move { drop(client.call(verb, CALL_TIMEOUT).await) }).detach();
        }
        env.sleep(Duration::from_micros(rng.below(20_000))).await;
        let (node, cordons) = (any_node(&mut rng), rng.chance(400_000));
        // Waiting for the uncordon also holds the next moves back while there is no leader.
        for mode in cordons.then_some(Some(CordonMode::Cordon)).into_iter().chain([None]) {
            let verb = AdminVerb::Cordon { node: node.clone(), device: None, mode };
            while !matches!(client.call(verb.clone(), CALL_TIMEOUT).await, Ok(_) | Err(CallError::Refused(_))) {
                env.sleep(Duration::from_millis(10)).await;
            }
        }
        env.sleep(Duration::from_millis(rng.below(150) * cluster.scenario.pause)).await;
    }
}

#[derive(Clone, Copy, Debug)]
enum Role {
    Source,
    Target,
    Leader,
}

/// A fault that hits one role of a migration in one phase.
#[derive(Debug)]
pub struct Aim {
    /// Its count in a report.
    pub name: String,
    /// The fault.
    pub kind: Kind,
    phase: MigrationPhase,
    role: Role,
}

/// Every combination.
pub static AIMS: LazyLock<Vec<Aim>> = LazyLock::new(|| {
    use MigrationPhase::{Aborted, Committed, Preparing, Transferring};
    let mut aims = Vec::new();
    for phase in [Preparing, Transferring, Committed, Aborted] {
        for role in [Role::Source, Role::Target, Role::Leader] {
            let name = |kind: Kind| format!("{} {role:?} when {phase:?}", kind.name()).to_lowercase();
            aims.extend([Kind::Kill, Kind::Pause, Kind::Isolate].map(|kind| Aim {
                name: name(kind),
                kind,
                phase,
                role,
            }));
        }
    }
    aims
});

impl Aim {
    /// Waits for a migration in the phase, and returns the host that has the role.
    pub async fn victim(&self, cluster: &Cluster) -> Option<HostId> {
        let env = cluster.world.env();
        let deadline = env.now() + AIM_TIMEOUT;
        while env.now() < deadline {
            if let Some(host) = self.find(cluster) {
                return Some(host);
            }
            env.sleep(POLL_INTERVAL).await;
        }
        None
    }

    fn find(&self, cluster: &Cluster) -> Option<HostId> {
        let leader = cluster.leader()?;
        let migrations = leader.group.published().state().migration_views();
        let migration = migrations.into_iter().rfind(|migration| migration.phase == self.phase)?;
        let host_of = |incarnation| cluster.nodes().find(|&host| cluster.incarnation_at(host) == Some(incarnation));
        let host = match self.role {
            Role::Source => host_of(migration.source.incarnation)?,
            Role::Target => host_of(migration.target.incarnation)?,
            Role::Leader => cluster.services().into_iter().find(|(_, _, service)| Arc::ptr_eq(service, &leader))?.0,
        };
        cluster.world.is_up(host).then_some(host)
    }
}
