//! The agent's part of exports and topics: it opens snapshots for the protocol, and lets subscribers catch up before it stops.

use std::time::Duration;

use ringfleet_abi::{Hlc, Status};
use ringfleet_gpu::image::Contents;
use ringfleet_node_core::NodeProto;
use ringfleet_node_core::ShardRows;
use ringfleet_proto::wire::streams::StateRow;

use super::Agent;
use crate::pump::Pump;

/// How long a drained node waits for subscribers to fetch its last messages. Messages that are left become a gap.
const LINGER: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Rows(Contents);

impl ShardRows for Rows {
    fn count(&self) -> usize {
        self.0.actors().len()
    }

    fn row(&self, at: usize) -> StateRow<'_> {
        let (actor, state) = self.0.actor(at as u32);
        StateRow { key: actor.key, timestamp: Hlc(actor.hlc()), failure: actor.failure(), state }
    }
}

/// Gives a snapshot to the protocol. Returns false if the status is about anything else.
pub(super) fn collect_snapshot(proto: &mut NodeProto, pump: &Pump, status: Status) -> bool {
    let (Status::Captured { shard, .. } | Status::TransferFailed { shard, .. }) = status else { return false };
    if !proto.is_exporting(shard) {
        return false;
    }
    let image = pump.images().take(shard).filter(|_| matches!(status, Status::Captured { .. }));
    let contents = image.and_then(|image| image.read().ok());
    if contents.is_none() {
        tracing::warn!(%shard, ?status, "no snapshot for an export");
    }
    proto.handle_snapshot(shard, contents.map(|contents| Box::new(Rows(contents)) as _));
    true
}

impl Agent {
    pub(super) async fn serve_last_publishes(&mut self) {
        let deadline = self.env.now() + LINGER;
        while self.proto.has_unconfirmed_publishes() && self.env.now() < deadline && !self.fenced {
            if self.turn() {
                tokio::task::yield_now().await;
            } else {
                let _ = self.env.timeout_at(deadline.min(self.wake_at()), self.notify.notified()).await;
            }
        }
    }
}
