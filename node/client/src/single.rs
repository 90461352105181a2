//! A single ask on its caller's side (C4).
//!
//! The caller takes the session's lock once, to queue the envelope and a [`Waiter`], and then waits on a channel. The driver
//! numbers the ask and keeps its deadline, so an ask needs no timer of its own.

use std::time::Duration;

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{ActorId, Flags};
use ringfleet_env::Instant;
use tokio::sync::oneshot;

use crate::error::{AskError, RefusedReason, TellError, UnknownReason};
use crate::session::{Reply, Session, Shared, Tell, check};

/// A reply, and the partial replies before it.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) reply: Reply,
    pub(crate) parts: Vec<u8>,
}

/// How the driver reaches the caller of an ask.
#[derive(Debug)]
pub(crate) struct Waiter {
    /// Closed when the caller stops waiting.
    pub(crate) end: oneshot::Sender<Result<Answer, AskError>>,
    pub(crate) deadline: Instant,
}

/// Has the driver take an ask back if its caller stops waiting.
struct Waiting<'a> {
    shared: &'a Shared,
    /// `None` once the ask has ended.
    end: Option<oneshot::Receiver<Result<Answer, AskError>>>,
}

impl Waiting<'_> {
    async fn ended(mut self) -> Result<Answer, AskError> {
        let end = match &mut self.end {
            Some(end) => end.await.ok(),
            None => None,
        };
        self.end = None;
        // The driver drops a waiter only when the session ends.
        end.unwrap_or_else(|| Err(AskError::Unknown(UnknownReason::Ended(self.shared.end_reason()))))
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        // The channel closes first, because the driver looks for closed ones.
        if self.end.take().map(drop).is_some() {
            self.shared.give_up();
        }
    }
}

impl Session {
    /// An ask or an operation.
    pub(crate) async fn request(&self, tell: Tell<'_>, flags: Flags, limit: Duration) -> Result<Answer, AskError> {
        let limit = if is_on(Mutant::AskLate) { limit * 2 } else { limit };
        let (env, not_sent) = (&self.shared.env, |error| AskError::Refused(RefusedReason::NotSent(error)));
        let deadline = env.now() + limit;
        loop {
            match self.shared.take_ask(&tell, flags, deadline) {
                Ok(Some(waiting)) => return waiting.ended().await,
                Ok(None) => {
                    if env.timeout_at(deadline, self.wait_for_room()).await.is_err() {
                        return Err(AskError::Refused(RefusedReason::Deadline));
                    }
                }
                Err(TellError::NoSuchSet { set }) => match env.timeout_at(deadline, self.wait_for_set(set)).await {
                    Ok(known) => known.map_err(not_sent)?,
                    Err(_) => return Err(not_sent(TellError::NoSuchSet { set })),
                },
                Err(error) => return Err(not_sent(error)),
            }
        }
    }
}

impl Shared {
    /// Puts an ask into the queue; `None` if there is no room.
    fn take_ask(&self, tell: &Tell<'_>, flags: Flags, deadline: Instant) -> Result<Option<Waiting<'_>>, TellError> {
        let (end, receiver) = oneshot::channel();
        let mut state = self.lock();
        state.check_open()?;
        if state.slots() >= self.window {
            return Ok(None);
        }
        check(tell, state.route(tell.set)?)?;
        let at = state.queue.len();
        state.waiters.push((at, Waiter { end, deadline }));
        state.push(ActorId::client(self.session, 0), tell, flags);
        drop(state);
        if at == 0 {
            self.work.notify_one();
        }
        Ok(Some(Waiting { shared: self, end: Some(receiver) }))
    }
}
