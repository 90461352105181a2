//! Keeps a stopping coordinator in service while nodes that stop with it take their final checkpoints (C5).

use crate::raft::Group;
use ringfleet_coordinator_core::groups::Shutdown;
use ringfleet_env::Env;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(20);
/// How much later than a coordinator a node may be signalled.
const GRACE: Duration = Duration::from_secs(1);
/// The longest delay of a stop. It is the nodes' drain timeouts that end the wait, and the chart allows an hour for them.
const LIMIT: Duration = Duration::from_secs(3600);
/// Without a leader for this long, nodes have given up too.
const UNHEARD_MAX: Duration = Duration::from_secs(4);

/// Returns when no node needs this coordinator for its final checkpoint, or at the limit. Followers wait too: a commit needs a quorum.
pub(crate) async fn outlast_nodes(env: &Env, group: &Group) {
    let (began, mut has_logged) = (env.now(), false);
    let mut needed_at = began;
    while !group.is_unheard(UNHEARD_MAX) {
        let shutdown = group.published().state().shutdown();
        match shutdown {
            Shutdown::NoDurableShards => return,
            Shutdown::NoneStopping if env.now() >= needed_at + GRACE => return,
            Shutdown::NoneStopping => {}
            Shutdown::Stopping(node) if env.now() >= began + LIMIT => {
                return tracing::warn!(node, limit = ?LIMIT, "stopping before a node's final checkpoint");
            }
            Shutdown::Stopping(node) => {
                if !std::mem::replace(&mut has_logged, true) {
                    tracing::info!(node, limit = ?LIMIT, "serving until the stopping nodes have saved their state");
                }
                needed_at = env.now();
            }
        }
        env.sleep(POLL).await;
    }
}
