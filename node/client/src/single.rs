//! A single ask on its caller's side (C4).
//!
//! The caller takes the session's lock once, to queue the envelope and a [`Waiter`], and then waits on a channel. The driver
//! numbers the ask and keeps its deadline, so an ask needs no timer of its own.

use std::time::Duration;

use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{ActorId, ActorKey, Flags, SetId};
use ringfleet_actor::AnyMessage;
use ringfleet_env::Instant;
use tokio::sync::oneshot;

use crate::error::{AskError, RefusedReason, TellError, UnknownReason};
use crate::session::{Session, Shared, Tell, check};

/// A reply on its way to its caller. A [`Reply`](crate::Reply) has room for the longest message, which makes each move of it slow.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) kind: u16,
    len: u32,
    short: [u8; PAYLOAD_BYTES_MAX],
    /// Empty unless the payload is too long for `short`.
    long: Box<[u8]>,
}

impl Received {
    pub(crate) fn new(kind: u16, payload: &[u8]) -> Self {
        let mut reply = Self { kind, len: payload.len() as u32, short: [0; PAYLOAD_BYTES_MAX], long: Box::default() };
        match reply.short.get_mut(..payload.len()) {
            Some(short) => short.copy_from_slice(payload),
            None => reply.long = payload.into(),
        }
        reply
    }

    pub(crate) fn payload(&self) -> &[u8] {
        self.short.get(..self.len as usize).unwrap_or(&self.long)
    }
}

/// An actor's reply to [`Session::ask_bulk`], of any size.
#[derive(Debug)]
pub struct BulkReply {
    /// The ID of the message type.
    pub kind: u16,
    reply: Received,
}

impl BulkReply {
    pub(crate) fn of(Answer { reply, .. }: Answer) -> Self {
        Self { kind: reply.kind, reply }
    }

    /// The encoded message.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        self.reply.payload()
    }

    /// Decodes the reply. Returns `None` if it is not an `M`.
    #[must_use]
    pub fn message<M: AnyMessage>(&self) -> Option<M> {
        M::from_payload(self.payload()).filter(|_| self.kind == M::DESCRIPTOR.kind)
    }
}

/// A reply, and the partial replies before it.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) reply: Received,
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
    /// Like [`Session::ask`], but the reply may be a bulk message. `ask` takes replies of up to 512 bytes.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn ask_bulk(
        &self,
        set: SetId,
        key: ActorKey,
        kind: u16,
        payload: &[u8],
        limit: Duration,
    ) -> Result<BulkReply, AskError> {
        self.request(Tell { set, key, kind, payload }, Flags::ASK, limit).await.map(BulkReply::of)
    }

    /// An ask or an operation.
    pub(crate) fn request<'a>(
        &'a self,
        tell: Tell<'a>,
        flags: Flags,
        limit: Duration,
    ) -> impl Future<Output = Result<Answer, AskError>> + 'a {
        self.request_traced(tell, flags, limit, None)
    }

    /// `trace` is the timestamp of a traced ask.
    pub(crate) async fn request_traced(
        &self,
        tell: Tell<'_>,
        flags: Flags,
        limit: Duration,
        trace: Option<u64>,
    ) -> Result<Answer, AskError> {
        let limit = if is_on(Mutant::AskLate) { limit * 2 } else { limit };
        let deadline = self.shared.env.now() + limit;
        loop {
            let obstacle = match self.shared.take_ask(&tell, flags, deadline, trace) {
                Ok(Some(waiting)) => return waiting.ended().await,
                Ok(None) => None,
                Err(TellError::NoSuchSet { set }) => Some(set),
                Err(error) => return Err(not_sent(error)),
            };
            // Boxed, because its timer would make the future of every ask several times larger.
            Box::pin(self.wait_to_ask(obstacle, deadline)).await?;
        }
    }

    /// Waits for a set that the directory lacks, or else for room.
    async fn wait_to_ask(&self, missing: Option<SetId>, deadline: Instant) -> Result<(), AskError> {
        let env = &self.shared.env;
        let Some(set) = missing else {
            let room = env.timeout_at(deadline, self.wait_for_room()).await;
            return room.map_err(|_| AskError::Refused(RefusedReason::Deadline));
        };
        let known = env.timeout_at(deadline, self.wait_for_set(set)).await;
        known.unwrap_or(Err(TellError::NoSuchSet { set })).map_err(not_sent)
    }
}

fn not_sent(error: TellError) -> AskError {
    AskError::Refused(RefusedReason::NotSent(error))
}

impl Shared {
    /// Puts an ask into the queue; `None` if there is no room.
    fn take_ask(
        &self,
        tell: &Tell<'_>,
        flags: Flags,
        deadline: Instant,
        trace: Option<u64>,
    ) -> Result<Option<Waiting<'_>>, TellError> {
        let (end, receiver) = oneshot::channel();
        let mut state = self.lock();
        state.check_open()?;
        if state.slots() >= self.window {
            return Ok(None);
        }
        check(tell, state.route(tell.set)?)?;
        let (at, is_first) = (state.queue.len(), state.waiters.is_empty());
        state.waiters.push((at, Waiter { end, deadline }));
        state.push(ActorId::client(self.session, 0), tell, flags);
        if let Some(stamp) = trace {
            crate::trace::mark(&mut state.queue[at..], stamp);
        }
        drop(state);
        if is_first {
            self.work.notify_one();
        }
        Ok(Some(Waiting { shared: self, end: Some(receiver) }))
    }
}
