//! Graceful shutdown: the node keeps serving while the coordinator migrates its shards away. Recovery groups whose shards stay
//! take a final checkpoint (C5).

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use ringfleet_abi::Incarnation;
use ringfleet_env::{Env, Instant};
use ringfleet_proto::control::durability::{GroupEvent, GroupView};
use ringfleet_proto::control::migration::DrainStatus;
use ringfleet_proto::control::view::{SetState, SetView};
use ringfleet_proto::control::{Durability, Failure, NodeView};
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::NodeError;
use crate::membership::{Membership, Request};
use crate::storage::report_once;

/// Below the 30 s that Kubernetes waits by default, which leaves time to stop the devices.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the coordinators may be silent before a node gives up what is not worth its whole timeout. An election takes up to 2 s (C10).
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(4);
/// The least that final checkpoints get, however short the drain timeout is.
const CHECKPOINT_TIMEOUT_MIN: Duration = Duration::from_secs(10);
const SILENCE: &str = "no coordinator answers";
/// Time for clients to read the last replies before their connections close.
const LINGER: Duration = Duration::from_millis(200);

/// Drains one incarnation.
pub(crate) struct Drain {
    env: Env,
    incarnation: Incarnation,
    requests: mpsc::Sender<Request>,
    view: watch::Receiver<Option<Arc<NodeView>>>,
}

impl Drain {
    pub(crate) fn new(env: &Env, membership: &Membership) -> Self {
        let (requests, view) = (membership.requests.clone(), membership.view.clone());
        Self { env: env.clone(), incarnation: membership.incarnation, requests, view }
    }

    /// Returns when the shards have left, cannot leave, or the timeout has passed. Logs what is lost by stopping then, and fails if
    /// that includes durable state.
    ///
    /// Durable shards that have not left by half the timeout get the rest for their final checkpoints. What those leave of it goes to
    /// the volatile shards again.
    pub(crate) async fn run(self, given: Option<Duration>) -> Result<(), NodeError> {
        let timeout = given.unwrap_or(DEFAULT_TIMEOUT);
        // Without a timeout of its own, a node that stops after its coordinators should not keep its operator waiting.
        let silence_max = given.unwrap_or(COORDINATOR_TIMEOUT);
        let (had_shards, deadline) = (!self.owned(&[]).is_empty(), self.env.now() + timeout);
        let first = if self.groups().is_empty() { timeout } else { timeout / 2 };
        let mut outcome = if timeout.is_zero() {
            Err("draining is switched off".to_owned())
        } else if self.view.borrow().as_ref().is_none_or(|view| view.members.len() < 2) {
            Err("there is no other node".to_owned())
        } else {
            tracing::info!(shards = self.owned(&[]), ?timeout, "draining before shutdown");
            self.drain_within(first, silence_max).await
        };
        let was_cut_short = outcome.is_err() && self.env.now() + (timeout - first) >= deadline;
        let (groups, checkpoint_deadline) = (self.groups(), deadline.max(self.env.now() + CHECKPOINT_TIMEOUT_MIN));
        let checkpoints = join_all(groups.iter().map(|group| self.checkpoint_by(group, checkpoint_deadline))).await;
        // These recover from the store, with or without a final checkpoint.
        let saved: Vec<u16> = groups.iter().flat_map(|group| group.sets.clone()).collect();
        if was_cut_short && self.env.now() < deadline && !self.owned(&saved).is_empty() {
            outcome = self.drain_within(deadline - self.env.now(), silence_max).await;
        }
        match (outcome, self.owned(&saved)) {
            (Ok(()), _) if had_shards => {
                tracing::info!("drained: every shard has moved to another node");
                self.env.sleep(LINGER).await;
            }
            (Err(reason), shards) if !shards.is_empty() => {
                tracing::warn!(shards, reason, "stopping without a full drain: the state of these shards is lost");
            }
            _ => {}
        }
        checkpoints.into_iter().collect()
    }

    /// The recovery groups that have shards on this node.
    fn groups(&self) -> Vec<GroupView> {
        let Some(view) = self.view.borrow().clone() else { return Vec::new() };
        let own = || view.shards.iter().filter(|shard| shard.incarnation == self.incarnation.0);
        view.groups.iter().filter(|group| own().any(|shard| group.sets.contains(&shard.set))).cloned().collect()
    }

    /// Takes a group's final checkpoint. Without one, `journal` sets lose nothing, so only `snapshot` sets make that an error.
    async fn checkpoint_by(&self, group: &GroupView, deadline: Instant) -> Result<(), NodeError> {
        let mut problem = None;
        let outcome = self.env.timeout_at(deadline, self.wait_for_checkpoint(&group.name, &mut problem)).await;
        let Err(reason) = outcome.unwrap_or_else(|_| Err(problem.unwrap_or_else(|| "it timed out".to_owned()))) else {
            tracing::info!(group = group.name, "the group's state is in the store");
            return Ok(());
        };
        tracing::warn!(group = group.name, reason, "no final checkpoint: the group goes back to its last one");
        self.unsaved(&group.name, &reason).map_or(Ok(()), Err)
    }

    fn unsaved(&self, group: &str, reason: &str) -> Option<NodeError> {
        unsaved(self.view.borrow().as_ref()?, group, reason.to_owned())
    }

    async fn wait_for_checkpoint(&self, group: &str, problem: &mut Option<String>) -> Result<(), String> {
        let mut heard = self.env.now();
        loop {
            match report_once(&self.requests, group, GroupEvent::Stopping).await {
                Some(Ok(progress)) if progress.may_stop => return Ok(()),
                Some(Ok(progress)) => (*problem, heard) = (progress.problem, self.env.now()),
                Some(Err(Failure::Refused(refusal))) => return Err(refusal.message),
                Some(Err(_)) if self.env.now() < heard + COORDINATOR_TIMEOUT => {}
                Some(Err(_)) if self.unsaved(group, "").is_some() => *problem = Some(SILENCE.to_owned()),
                Some(Err(_)) => return Err(SILENCE.to_owned()),
                None => return Err("the node is no longer a member".to_owned()),
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }

    async fn drain_within(&self, timeout: Duration, silence_max: Duration) -> Result<(), String> {
        let drained = self.env.timeout(timeout, self.wait_until_empty(silence_max)).await;
        drained.unwrap_or_else(|_| Err("the drain timeout has passed".to_owned()))
    }

    async fn wait_until_empty(&self, silence_max: Duration) -> Result<(), String> {
        loop {
            let status = self.env.timeout(silence_max, self.poll()).await.map_err(|_| SILENCE.to_owned())??;
            if status.is_settled() {
                return if status.stuck == 0 { Ok(()) } else { Err(status.reason) };
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks for the drain, which is idempotent, until a leader answers.
    async fn poll(&self) -> Result<DrainStatus, String> {
        loop {
            let (answer, answered) = oneshot::channel();
            // A failed send drops `answer`, which is handled below.
            let _ = self.requests.send(Request::Drain { answer }).await;
            match answered.await.map_err(|_| "the node is no longer a member".to_owned())? {
                Ok(status) => return Ok(status),
                Err(Failure::Refused(refusal)) => return Err(refusal.message),
                Err(_) => self.env.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The shards of this node, such as `4 of counter, 2 of bank`, without those of the sets in `except`.
    fn owned(&self, except: &[u16]) -> String {
        let Some(view) = self.view.borrow().clone() else { return String::new() };
        let of_set = |set: &SetView| {
            let shards = view.shards.iter().filter(|shard| shard.incarnation == self.incarnation.0);
            let count = shards.filter(|shard| shard.set == set.set).count();
            (count > 0 && set.state == SetState::Active).then(|| format!("{count} of {}", set.name))
        };
        view.sets.iter().filter(|set| !except.contains(&set.set)).filter_map(of_set).collect::<Vec<_>>().join(", ")
    }
}

/// What a stop without a final checkpoint loses. A group that is recovering, or has never served, has nothing newer than the store.
fn unsaved(view: &NodeView, name: &str, reason: String) -> Option<NodeError> {
    let group = view.groups.iter().find(|group| group.name == name && group.plan.is_none() && group.committed > 0)?;
    let sets = view.sets.iter().filter(|set| group.sets.contains(&set.set) && set.durability == Durability::Snapshot);
    let sets = sets.map(|set| format!("set {}", set.name)).collect::<Vec<_>>().join(", ");
    (!sets.is_empty()).then(|| NodeError::StateNotSaved {
        group: name.to_owned(),
        sets,
        checkpoint: group.committed,
        reason,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(shards: u32, migrations: u32, stuck: u32) -> DrainStatus {
        DrainStatus { shards, migrations, stuck, reason: "no target".to_owned() }
    }

    /// Drains against a coordinator that gives these answers and then none. Returns the outcome and how many answers were unused.
    async fn drain(timeout: Duration, answers: Vec<Result<DrainStatus, Failure>>) -> (Result<(), String>, usize) {
        let (requests, mut asked) = mpsc::channel(1);
        let drain = Drain { env: Env::tokio(), incarnation: Incarnation(1), requests, view: watch::channel(None).1 };
        let (mut answers, mut drained) =
            (answers.into_iter(), std::pin::pin!(drain.drain_within(timeout, COORDINATOR_TIMEOUT)));
        loop {
            tokio::select! {
                biased;
                outcome = &mut drained => return (outcome, answers.len()),
                Some(Request::Drain { answer }) = asked.recv(), if answers.len() > 0 => {
                    let _ = answer.send(answers.next().expect("one is left"));
                }
            }
        }
    }

    #[tokio::test]
    async fn a_drain_outlasts_an_election_and_waits_for_the_last_migration() {
        let election = Err(Failure::Unavailable { message: "no leader".to_owned() });
        let answers = vec![Ok(status(2, 0, 0)), election, Ok(status(0, 1, 0)), Ok(status(0, 0, 0))];
        assert_eq!(drain(DEFAULT_TIMEOUT, answers).await, (Ok(()), 0));
    }

    #[tokio::test]
    async fn a_drain_that_cannot_finish_ends_and_says_why() {
        let stuck = drain(DEFAULT_TIMEOUT, vec![Ok(status(3, 1, 2)), Ok(status(2, 0, 2))]).await;
        assert_eq!(stuck, (Err("no target".to_owned()), 0));
        let (late, _) = drain(Duration::from_millis(100), vec![Ok(status(3, 1, 0))]).await;
        assert_eq!(late, Err("the drain timeout has passed".to_owned()));
    }
}
