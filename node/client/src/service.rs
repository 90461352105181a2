//! A session as a [`tower_service::Service`]: a call is an ask, and readiness is room in the window.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ringfleet_abi::{ActorKey, SetId};
use ringfleet_actor::{Accepts, ActorRef, AnyActor, AnyMessage};
use tower_service::Service;

use crate::error::{AskError, RefusedReason};
use crate::session::{Reply, Session};

/// An untyped ask; see [`Session::ask`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    set: SetId,
    key: ActorKey,
    kind: u16,
    payload: Vec<u8>,
    timeout: Duration,
}

impl Request {
    /// An ask that waits at most `timeout` for its reply.
    #[must_use]
    pub fn new(set: SetId, key: ActorKey, kind: u16, payload: impl Into<Vec<u8>>, timeout: Duration) -> Self {
        Self { set, key, kind, payload: payload.into(), timeout }
    }
}

/// A typed ask with a reply of type `R`; see [`Session::ask_of`].
pub struct Ask<A, M, R> {
    to: ActorRef<A>,
    message: M,
    timeout: Duration,
    reply: PhantomData<fn() -> R>,
}

impl<A: Accepts<M>, M: AnyMessage, R: AnyMessage> Ask<A, M, R> {
    /// An ask that waits at most `timeout` for its reply.
    #[must_use]
    pub fn new(to: ActorRef<A>, message: M, timeout: Duration) -> Self {
        Self { to, message, timeout, reply: PhantomData }
    }
}

impl<A, M: Clone, R> Clone for Ask<A, M, R> {
    fn clone(&self) -> Self {
        Self { message: self.message.clone(), ..*self }
    }
}

impl<A, M: AnyMessage, R> fmt::Debug for Ask<A, M, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ask")
            .field("message", &M::DESCRIPTOR.name)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl Session {
    /// Reserves nothing: if another task takes the room, the call waits for more within its timeout.
    fn poll_room(&self, cx: &Context<'_>) -> Poll<Result<(), AskError>> {
        let mut state = self.shared.lock();
        state.check_open().map_err(|error| AskError::Refused(RefusedReason::NotSent(error)))?;
        if state.slots() < self.shared.window {
            return Poll::Ready(Ok(()));
        }
        if !state.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
            state.wakers.push(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl Service<Request> for Session {
    type Response = Reply;
    type Error = AskError;
    type Future = Pin<Box<dyn Future<Output = Result<Reply, AskError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), AskError>> {
        self.poll_room(cx)
    }

    fn call(&mut self, Request { set, key, kind, payload, timeout }: Request) -> Self::Future {
        let session = self.clone();
        Box::pin(async move { session.ask(set, key, kind, &payload, timeout).await })
    }
}

impl<A, M, R> Service<Ask<A, M, R>> for Session
where
    A: AnyActor + Accepts<M> + 'static,
    M: AnyMessage + Send + Sync + 'static,
    R: AnyMessage + Send + 'static,
{
    type Response = R;
    type Error = AskError;
    type Future = Pin<Box<dyn Future<Output = Result<R, AskError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), AskError>> {
        self.poll_room(cx)
    }

    fn call(&mut self, Ask { to, message, timeout, .. }: Ask<A, M, R>) -> Self::Future {
        let session = self.clone();
        Box::pin(async move { session.ask_of(to, &message, timeout).await })
    }
}
