//! Inspection of single actors: their state, their failure and its source line, and restarts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::operation::{ActorReport, Failure, OPERATION_INSPECT, OPERATION_RESTART};
use ringfleet_abi::{ActorId, ActorKey, Flags, Hlc, LostReason, SetId};
use ringfleet_proto::control::{AdminAnswer, AdminVerb, TypeReport};

use crate::error::{AskError, CallError, TellError, UnknownReason};
use crate::session::{Session, Tell};

/// Failures of asks whose source line can still be looked up.
const SITES_MAX: usize = 1024;

/// An active actor.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActorState {
    /// The actor's key.
    pub key: ActorKey,
    /// The timestamp of its last handler invocation.
    pub timestamp: Hlc,
    /// The actor's failure, if it has failed.
    pub failure: Option<Failure>,
    /// The actor's state, padded with zeros to a multiple of 16 bytes.
    pub state: Vec<u8>,
}

/// Where the actors of the latest failed asks failed.
#[derive(Debug, Default)]
pub(crate) struct Sites(VecDeque<(ActorId, Failure)>);

impl Sites {
    pub(crate) fn note(&mut self, actor: ActorId, failure: Failure) {
        self.0.truncate(SITES_MAX - 1);
        self.0.push_front((actor, failure));
    }
}

impl Session {
    /// Reads an actor's state, after this session's earlier messages to it. Returns `None` for an inactive actor, and does not activate it.
    ///
    /// # Errors
    /// [`AskError`]. A retry is always safe.
    pub async fn inspect(&self, set: SetId, key: ActorKey, timeout: Duration) -> Result<Option<ActorState>, AskError> {
        let (report, state) = self.operate(set, key, OPERATION_INSPECT, timeout).await?;
        let failure = (report.failed != 0).then(|| Failure::unpack(report.failure));
        Ok((report.stamp != 0).then_some(ActorState { key, timestamp: Hlc(report.stamp), failure, state }))
    }

    /// Resets a failed actor to its initial state. Returns false, and changes nothing, if it has not failed. Needs the operator role.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn restart(&self, set: SetId, key: ActorKey, timeout: Duration) -> Result<bool, AskError> {
        Ok(self.operate(set, key, OPERATION_RESTART, timeout).await?.0.failed != 0)
    }

    async fn operate(
        &self,
        set: SetId,
        key: ActorKey,
        kind: u16,
        timeout: Duration,
    ) -> Result<(ActorReport, Vec<u8>), AskError> {
        let answer = self.request(Tell { set, key, kind, payload: &[] }, Flags::OPERATION, timeout).await?;
        let report = bytemuck::try_pod_read_unaligned::<ActorReport>(answer.reply.payload()).ok();
        // A part is missing if the connection broke between them.
        let report = report.filter(|report| report.state_bytes as usize == answer.parts.len());
        let report = report.ok_or(AskError::Unknown(UnknownReason::ChannelLost(LostReason::Undeliverable)))?;
        Ok((report, answer.parts))
    }

    /// The description of a set's actor type: the fields of its state and its messages. It is fetched once per version of the code.
    ///
    /// # Errors
    /// [`CallError`], also if there is no such set or no node reports its type.
    pub async fn actor_type(&self, set: SetId, timeout: Duration) -> Result<Arc<TypeReport>, CallError> {
        let deadline = self.shared.env.now() + timeout;
        if !self.shared.lock().sets.contains_key(&set.0) {
            Box::pin(self.catch_up(timeout)).await?;
        }
        let (directory, timeout) = (self.directory(), deadline - self.shared.env.now());
        let view = directory.sets.iter().find(|view| view.set == set.0);
        let view = view.ok_or_else(|| CallError::Local(TellError::NoSuchSet { set }.to_string()))?;
        let cached = || {
            let is_ours = |ty: &&Arc<TypeReport>| (&ty.name, ty.code_hash) == (&view.actor_type, view.code_hash);
            self.shared.lock().types.iter().find(is_ours).cloned()
        };
        let coordinators = &self.shared.coordinators;
        let fill = |left| async move {
            let AdminAnswer::Types(types) = coordinators.call(AdminVerb::Types, left).await? else { return Ok(false) };
            self.shared.lock().types = types.into_iter().map(|info| Arc::new(info.report)).collect();
            Ok(true)
        };
        coordinators.look_up(&self.shared.type_lookups, timeout, || cached().is_some(), fill).await?;
        let missing =
            || format!("no live node reports actor type `{}` with the code of set {}", view.actor_type, view.name);
        cached().ok_or_else(|| CallError::Local(missing()))
    }

    /// The source line, such as `src/lib.rs:42`, at which the handler of a failed ask faulted. This session remembers its latest 1,024
    /// failures; if an actor has failed again with the same fault, it gives the later line.
    pub async fn locate(&self, error: &AskError, timeout: Duration) -> Option<String> {
        let AskError::Failed { actor, fault, .. } = error else { return None };
        let set = self.directory().sets.iter().find(|set| set.name == actor.set)?.set_id();
        let wanted = (ActorId::new(set, actor.key), *fault);
        let site = self.shared.lock().sites.0.iter().find(|(actor, failure)| (*actor, failure.fault) == wanted)?.1.site;
        self.locate_site(set, site, timeout).await
    }

    /// The source line of a [`Failure::site`] or a [`FailedTell::site`](crate::FailedTell::site) in this set.
    pub async fn locate_site(&self, set: SetId, site: u32, timeout: Duration) -> Option<String> {
        self.actor_type(set, timeout).await.ok()?.fault_location(site)
    }
}
