//! A session's public handle. Its calls append to one bounded queue, and wait for the reports of the driver task.
//!
//! A tell takes a lock and copies one envelope, without a task, an allocation or a channel. The driver takes the whole queue at once.
//! Tells and asks share the queue, so they keep their order (C3). Batches enter it as columns (`columns`).

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;
use std::time::Duration;

use ringfleet_abi::answer::FAULT_STAMP_AHEAD;
use ringfleet_abi::limits::{BULK_BYTES_MAX, MESSAGE_BYTES_MAX};
use ringfleet_abi::slots::slots_for;
use ringfleet_abi::{
    ActorId, ActorKey, DeadReason, Envelope, Flags, HlcClock, KeySpace, LostReason, SessionId, SetId, ShardId, Verdict,
};
use ringfleet_actor::{Accepts, ActorRef, AnyActor, AnyMessage};
use ringfleet_env::Env;
use ringfleet_proto::control::{Directory, Durability, SetView, TypeReport};
use ringfleet_proto::map::IdMap;
use ringfleet_proto::wire::failed_tells::FailedTells;
use tokio::sync::{Notify, oneshot, watch};

use crate::batch::{Numbers, Part};
use crate::columns::Queued;
use crate::coordinators::Coordinators;
use crate::driver;
use crate::error::{AskError, Asked, ChannelLost, FailedTell, FlushError, RefusedReason, TellError};
use crate::gathered::Gathered;
use crate::key_texts::Call;
use crate::link::Dialler;
use crate::new_sets::CATCH_UP_LIMIT;
use crate::operations::Sites;
use crate::producer::feed::Feed;
use crate::recent_texts::RecentTexts;
use crate::recovery::{Recovered, Recoveries};
use crate::rows::{DeadTells, DeadWatches};
use crate::single::Waiter;
use crate::streams::Registered;
use crate::turns::Lookups;
use crate::typed::{Address, decode_reply, may_have_grown};

/// Reports of lost channels that wait to be read. Beyond it the oldest are dropped; they stay counted.
const LOST_EVENTS_MAX: usize = 1024;

/// One message of [`Session::tell_many`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tell<'a> {
    /// The target's set.
    pub set: SetId,
    /// The target's key.
    pub key: ActorKey,
    /// The ID of the message type.
    pub kind: u16,
    /// The encoded message: at most 512 bytes, or 66,048 for a wide actor.
    pub payload: &'a [u8],
}

/// An actor's reply to an ask.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    /// The ID of the message type.
    pub kind: u16,
    len: u16,
    payload: [u8; MESSAGE_BYTES_MAX],
}

impl Reply {
    pub(crate) fn new(kind: u16, bytes: &[u8]) -> Self {
        let mut payload = [0; MESSAGE_BYTES_MAX];
        payload[..bytes.len()].copy_from_slice(bytes);
        Self { kind, len: bytes.len() as u16, payload }
    }

    /// The encoded message.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.payload[..self.len.into()]
    }

    /// Decodes the reply. Returns `None` if it is not an `M`.
    #[must_use]
    pub fn message<M: AnyMessage>(&self) -> Option<M> {
        M::from_payload(self.payload()).filter(|_| self.kind == M::DESCRIPTOR.kind)
    }
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reply").field("kind", &self.kind).field("payload", &self.payload()).finish()
    }
}

/// The bytes of a typed message, without an allocation unless it is a bulk message.
struct Encoded {
    short: Reply,
    bulk: Vec<u8>,
}

impl Encoded {
    fn payload(&self) -> &[u8] {
        if self.bulk.is_empty() { self.short.payload() } else { &self.bulk }
    }
}

fn payload_of<M: AnyMessage>(message: &M) -> Encoded {
    message.with_payload(|bytes| {
        let (short, bulk) = if bytes.len() <= MESSAGE_BYTES_MAX { (bytes, &[][..]) } else { (&[][..], bytes) };
        Encoded { short: Reply::new(M::DESCRIPTOR.kind, short), bulk: bulk.to_vec() }
    })
}

/// A session's counters since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Tells and asks that were queued.
    pub sent: u64,
    /// Messages that were acknowledged: handled, dead-lettered or finally refused.
    pub acked: u64,
    /// Messages reported lost.
    pub lost: u64,
    /// Resends after a node answered `Busy`.
    pub busy_retries: u64,
    /// Resends after a shard had moved.
    pub moved: u64,
    /// Connections that broke or could not be opened.
    pub reconnects: u64,
    /// Tells that became dead letters: the handler failed, the actor had failed before, the message was malformed, or its timestamp was too
    /// far ahead (C6). They count as `acked`, too. [`Session::poll_failed`] has the details.
    /// A tell that its set [skips](crate::Skipped) goes to that set's topic instead, and is not counted here.
    pub refused: u64,
}

impl Counters {
    /// Messages that are queued or in flight: neither acknowledged nor reported lost.
    #[must_use]
    pub fn outstanding(&self) -> u64 {
        self.sent - self.acked - self.lost
    }
}

/// A client session. Clones are handles of the same one.
///
/// When the last handle is dropped, a background task delivers the tells that no [flush](Session::flush) has waited for, and then closes
/// the session. If it cannot, as when the program exits, it logs an error with their number; without a logger that goes to stderr.
#[derive(Clone, Debug)]
pub struct Session {
    pub(crate) shared: Arc<Shared>,
    /// Nothing is ever sent: the driver ends when the last handle drops it.
    _handles: Arc<oneshot::Sender<Infallible>>,
}

/// What the handles and the driver share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) env: Env,
    pub(crate) session: SessionId,
    pub(crate) window: u64,
    trunk_shards_min: u16,
    /// Whether it is connected to a node whose version has no trunks.
    pub(crate) has_old_node: AtomicBool,
    pub(crate) coordinators: Coordinators,
    pub(crate) type_lookups: Lookups,
    pub(crate) directory_lookups: Lookups,
    /// The latest timestamp that it has heard, or given to a traced message.
    pub(crate) clock: HlcClock,
    pub(crate) trace_one_in: AtomicU32,
    directory: Mutex<Arc<Directory>>,
    state: Mutex<State>,
    /// Apart from `state`, because a caller holds it for a whole batch of keys.
    recent: Mutex<RecentTexts>,
    /// Only a producer's session has it.
    pub(crate) feed: OnceLock<Mutex<Feed>>,
    /// The driver has something to take.
    pub(crate) work: Notify,
    /// Something that a handle may wait for has happened: room, acknowledgements, a younger directory, an end.
    pub(crate) progress: Notify,
}

/// The NACK of a tell, its reason, and the node's protocol if that is too old.
pub(crate) type Nack = (Envelope, DeadReason, Option<u16>);

/// Everything under one lock, held for a few instructions and never across a wait.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// Messages that the driver has not taken yet, in order.
    pub(crate) queue: Vec<Envelope>,
    /// The same for messages in columns.
    pub(crate) columns: Vec<Queued>,
    /// Gathered columns that were sent, for their buffers.
    pub(crate) spare: Option<Gathered>,
    /// What is known of sets.
    pub(crate) sets: IdMap<u16, SetRoute>,
    /// Names and actor types of sets, for errors.
    names: HashMap<u16, (String, String)>,
    /// Sets by the tag that actor references carry.
    pub(crate) tags: IdMap<u32, SetId>,
    /// The same for typed messages, by the tag and what stands for their layouts.
    pub(crate) addresses: IdMap<(u32, u64), Address>,
    /// The single asks in `queue`, with the positions of their first slots. The driver gives them their numbers.
    pub(crate) waiters: Vec<(usize, Waiter)>,
    /// The parts of batches whose asks are in `queue`.
    pub(crate) parts: Vec<Part>,
    pub(crate) numbers: Numbers,
    /// Whether the driver has to look for asks and batches whose callers have stopped waiting.
    pub(crate) has_given_up: bool,
    /// Whether a producer waits for its queued records, so that the driver must not let the queue grow.
    pub(crate) is_hurried: bool,
    pub(crate) counters: Counters,
    /// Slots of outstanding messages beyond their first.
    continuations: u64,
    /// Services that wait for room.
    pub(crate) wakers: Vec<Waker>,
    /// Subscriptions and exports that the driver has not taken yet.
    pub(crate) opened: Vec<(u32, Registered)>,
    pub(crate) last_stream: u32,
    /// Keys to name or look up that the driver has not taken yet.
    pub(crate) key_calls: Vec<Call>,
    pub(crate) types: Vec<Arc<TypeReport>>,
    pub(crate) sites: Sites,
    lost: VecDeque<ChannelLost>,
    failed: VecDeque<Nack>,
    pub(crate) dead: DeadTells,
    pub(crate) dead_watches: DeadWatches,
    /// By set: the channels that broke because their shard had lost its state.
    pub(crate) state_losses: HashMap<SetId, u64>,
    /// Messages lost since the last flush, and the first report.
    pub(crate) lost_since_flush: u64,
    first_lost: Option<ChannelLost>,
    /// Whether a tell was taken since the last flush began, and may be outstanding or lost.
    pub(crate) has_unflushed_tells: bool,
    pub(crate) ended: Option<String>,
    recoveries: Recoveries,
}

/// What a session must know of a set to address it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SetRoute {
    pub(crate) keys: KeySpace,
    pub(crate) shards: u16,
    /// Whether its messages are likely to travel in trunks, and so need no sorting.
    pub(crate) is_mixed: bool,
}

impl Session {
    pub(crate) fn start(
        env: &Env,
        dialler: Dialler,
        coordinators: &Coordinators,
        session: SessionId,
        (directory, types): (Directory, Option<Vec<Arc<TypeReport>>>),
        window: usize,
        running: watch::Receiver<()>,
    ) -> Self {
        let directory = Arc::new(directory);
        let shared = Arc::new(Shared {
            env: env.clone(),
            session,
            window: window as u64,
            trunk_shards_min: dialler.trunk_shards_min,
            has_old_node: AtomicBool::new(false),
            coordinators: coordinators.clone(),
            type_lookups: Lookups::default(),
            directory_lookups: Lookups::default(),
            clock: HlcClock::default(),
            trace_one_in: AtomicU32::new(0),
            directory: Mutex::new(directory.clone()),
            state: Mutex::new(State { types: types.unwrap_or_default(), ..State::default() }),
            recent: Mutex::default(),
            feed: OnceLock::new(),
            work: Notify::new(),
            progress: Notify::new(),
        });
        shared.adopt(&directory);
        let (handles, dropped) = oneshot::channel();
        let ends = (dropped, running);
        let driver = driver::run(shared.clone(), dialler, coordinators.clone(), directory, ends);
        env.spawn("client session", driver).detach();
        Self { shared, _handles: Arc::new(handles) }
    }

    /// The session's ID in the cluster.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.shared.session
    }

    /// The session's counters.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.shared.lock().counters
    }

    /// The latest directory that the session has received.
    #[must_use]
    pub fn directory(&self) -> Arc<Directory> {
        self.shared.directory()
    }

    /// Whether the cluster has evicted the session or revoked its certificate, or its client was closed. Open a new session to continue.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.shared.lock().ended.is_some()
    }

    /// Looks up a set by name. It finds every set that `apply` has reported, unless no coordinator leads for ten seconds,
    /// and waits two seconds for one that is being created.
    ///
    /// # Errors
    /// [`TellError`].
    pub async fn set(&self, name: &str) -> Result<SetId, TellError> {
        let tag = ringfleet_abi::hash::fnv1a32(name.as_bytes());
        self.set_by_tag(tag, name, CATCH_UP_LIMIT).await
    }

    /// Queues a message. Waits while the window is full; use [`Session::flush`] to wait until the message is handled.
    ///
    /// # Errors
    /// [`TellError`]. The message was not queued.
    pub async fn tell(&self, set: SetId, key: ActorKey, kind: u16, payload: &[u8]) -> Result<(), TellError> {
        self.tell_many(&[Tell { set, key, kind, payload }]).await
    }

    /// Queues many messages in order. This is much faster than a call of [`Session::tell`] for each.
    ///
    /// # Errors
    /// The [`TellError`] of the first invalid message. Those before it were queued, and none after it.
    pub async fn tell_many(&self, tells: &[Tell<'_>]) -> Result<(), TellError> {
        let mut rest = tells;
        while !rest.is_empty() {
            match self.shared.take_alike(rest).map_or_else(|| self.shared.take(rest.iter().copied()), Ok) {
                Ok(0) => self.wait_for_room().await,
                Ok(taken) => rest = &rest[taken..],
                Err((taken, TellError::NoSuchSet { set })) => {
                    rest = &rest[taken..];
                    self.wait_for_set(set).await?;
                }
                Err((_, error)) => return Err(error),
            }
        }
        Ok(())
    }

    /// Queues a typed message. The compiler checks that the actor's type handles it.
    ///
    /// # Errors
    /// [`TellError`]. The message was not queued.
    pub async fn tell_to<A: Accepts<M>, M: AnyMessage>(&self, to: ActorRef<A>, message: &M) -> Result<(), TellError> {
        let Address { set, kind, .. } = self.address::<M, M>(to.set_tag(), A::TYPE_NAME, CATCH_UP_LIMIT).await?;
        // Copied only if it has to wait.
        let take = |payload: &[u8]| self.shared.take([Tell { set, key: to.key(), kind, payload }]);
        if message.with_payload(take) == Ok(1) {
            return Ok(());
        }
        self.tell(set, to.key(), kind, payload_of(message).payload()).await
    }

    /// Asks an actor, and waits at most `limit` for its reply (C4). After a timeout, the error says whether the ask was cancelled before any
    /// node could execute it. A reply of more than 512 bytes needs [`Session::ask_bulk`]; here it ends the ask as [`Verdict::NoReply`].
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn ask(
        &self,
        set: SetId,
        key: ActorKey,
        kind: u16,
        payload: &[u8],
        limit: Duration,
    ) -> Result<Reply, AskError> {
        let reply = self.request(Tell { set, key, kind, payload }, Flags::ASK, limit).await?.reply;
        if reply.payload().len() > MESSAGE_BYTES_MAX {
            tracing::warn!(bytes = reply.payload().len(), "a `Reply` cannot hold a bulk message; use `ask_bulk`");
            let actor = Box::new(self.shared.asked(ActorId::new(set, key)));
            return Err(AskError::Failed { actor, verdict: Verdict::NoReply, fault: 0 });
        }
        Ok(Reply::new(reply.kind, reply.payload()))
    }

    /// The typed form of [`Session::ask`], with a reply of type `R`.
    ///
    /// # Errors
    /// [`AskError`]. A reply of another type gives [`AskError::Failed`] with `no_reply`.
    pub async fn ask_of<A, M, R>(&self, of: ActorRef<A>, message: &M, limit: Duration) -> Result<R, AskError>
    where
        A: AnyActor + Accepts<M>,
        M: AnyMessage,
        R: AnyMessage,
    {
        let deadline = self.shared.env.now() + limit;
        let not_sent = |error| AskError::Refused(RefusedReason::NotSent(error));
        let Address { set, kind, misreads_reply } =
            self.address::<M, R>(of.set_tag(), A::TYPE_NAME, limit).await.map_err(not_sent)?;
        let left = deadline - self.shared.env.now();
        let reply = self.ask_bulk(set, of.key(), kind, payload_of(message).payload(), left).await?;
        let narrowed = may_have_grown::<R>(&reply).then(|| self.narrowed(set, &reply, &R::DESCRIPTOR)).flatten();
        decode_reply(&reply, narrowed.as_deref(), misreads_reply).ok_or_else(|| {
            let actor = Box::new(self.shared.asked(ActorId::new(set, of.key())));
            AskError::Failed { actor, verdict: ringfleet_abi::Verdict::NoReply, fault: 0 }
        })
    }

    /// Waits until the session has no outstanding message, so that all earlier ones were handled (C3). Concurrent sends prolong the wait.
    ///
    /// # Errors
    /// [`FlushError`] if messages were lost or refused for their timestamp since the last flush, or the session has ended. A tell that
    /// failed in its actor is no error here: see [`Session::poll_failed`].
    pub async fn flush(&self) -> Result<(), FlushError> {
        let is_gathering = {
            let mut state = self.shared.lock();
            state.has_unflushed_tells = false;
            !state.columns.is_empty()
        };
        if is_gathering {
            self.shared.work.notify_one();
        }
        loop {
            let progress = self.shared.progress.notified();
            let mut progress = std::pin::pin!(progress);
            progress.as_mut().enable();
            {
                let mut state = self.shared.lock();
                if state.counters.outstanding() == 0 {
                    let messages = std::mem::take(&mut state.lost_since_flush);
                    return match state.first_lost.take() {
                        Some(first) => Err(FlushError::Lost { messages, first }),
                        None => Ok(()),
                    };
                }
                if let Some(reason) = &state.ended {
                    return Err(FlushError::Ended { reason: reason.clone() });
                }
            }
            progress.await;
        }
    }

    /// Returns the next report of a broken channel, even one that lost no message.
    #[must_use]
    pub fn poll_lost(&self) -> Option<ChannelLost> {
        self.shared.lock().lost.pop_front()
    }

    /// The next report that a recovery group went back to a checkpoint while this session was open, if there is one (C5).
    #[must_use]
    pub fn poll_recovered(&self) -> Option<Recovered> {
        self.shared.lock().recoveries.reports.pop_front()
    }

    /// The next tell that became a dead letter, if there is one. The latest 1,024 are kept; [`Counters::refused`] counts all.
    #[must_use]
    pub fn poll_failed(&self) -> Option<FailedTell> {
        let nack = self.shared.lock().failed.pop_front()?;
        self.failed_tell(nack)
    }

    pub(crate) fn failed_tell(&self, (nack, reason, old_protocol): Nack) -> Option<FailedTell> {
        let (actor, (_, body)) = (self.shared.asked(nack.from()), nack.as_verdict()?);
        let fault = if reason == DeadReason::HandlerFailed { body.fault } else { 0 };
        Some(FailedTell { actor, kind: body.kind, reason, fault, site: nack.fault_site(), old_protocol })
    }

    /// Waits until there is room in the window, or the session has ended.
    pub(crate) async fn wait_for_room(&self) {
        self.until(|state| state.slots() < self.shared.window).await;
    }

    /// Waits until the condition holds, or the session has ended.
    pub(crate) async fn until(&self, holds: impl Fn(&State) -> bool) {
        loop {
            // Registered before looking: a wake-up between looking and waiting is not missed.
            let progress = self.shared.progress.notified();
            let mut progress = std::pin::pin!(progress);
            progress.as_mut().enable();
            {
                let state = self.shared.lock();
                if holds(&state) || state.ended.is_some() {
                    return;
                }
            }
            progress.await;
        }
    }
}

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        self.directory.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn recent(&self) -> MutexGuard<'_, RecentTexts> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts as many of `tells` into the queue as there is room for, and says how many. The last may exceed the window by its further slots.
    pub(crate) fn take<'a>(&self, tells: impl IntoIterator<Item = Tell<'a>>) -> Result<usize, (usize, TellError)> {
        let mut tells = tells.into_iter();
        let mut state = self.lock();
        state.check_open().map_err(|error| (0, error))?;
        let queued = state.queue.len();
        let full =
            queued.saturating_add(usize::try_from(self.window.saturating_sub(state.slots())).unwrap_or(usize::MAX));
        let from = ActorId::client(self.session, 0);
        let (mut taken, mut error) = (0, None);
        // Looked up again only where the set changes.
        let mut known: Option<(SetId, SetRoute)> = None;
        while let Some(tell) = &tells.next().filter(|_| state.queue.len() < full) {
            let checked = match known {
                Some((set, route)) if set == tell.set => check(tell, route),
                _ => state.route(tell.set).and_then(|route| {
                    known = Some((tell.set, route));
                    check(tell, route)
                }),
            };
            if let Err(invalid) = checked {
                error = Some(invalid);
                break;
            }
            state.push(from, tell, Flags::NONE);
            taken += 1;
        }
        state.has_unflushed_tells |= taken > 0;
        drop(state);
        // The driver takes everything once it is awake: only the first message after it slept wakes it.
        if queued == 0 && taken > 0 {
            self.work.notify_one();
        }
        error.map_or(Ok(taken), |error| Err((taken, error)))
    }

    /// Has the driver take back the asks whose callers have stopped waiting.
    pub(crate) fn give_up(&self) {
        self.lock().has_given_up = true;
        self.work.notify_one();
    }

    /// Has the driver take the queue at once.
    pub(crate) fn hurry(&self) {
        self.lock().is_hurried = true;
        self.work.notify_one();
    }

    /// The fewest shards of a set whose channels join trunks. A producer's frames need each record's place in its channel.
    pub(crate) fn trunk_shards_min(&self) -> u16 {
        if self.feed.get().is_some() { u16::MAX } else { self.trunk_shards_min }
    }

    pub(crate) fn routes(&self, directory: &Directory) -> IdMap<u16, SetRoute> {
        let route = |set: &SetView| {
            let is_mixed = set.shards >= self.trunk_shards_min() && set.durability != Durability::Journal;
            // Relaxed: it is only a hint.
            let is_mixed = is_mixed && !self.has_old_node.load(Ordering::Relaxed);
            (set.set, SetRoute { keys: set.keys.into(), shards: set.shards, is_mixed })
        };
        directory.sets.iter().map(route).collect()
    }

    /// Takes over what a directory says.
    pub(crate) fn adopt(&self, directory: &Arc<Directory>) {
        let mut state = self.lock();
        // Under the state's lock, so that whoever sees the new directory also finds its sets.
        *self.directory.lock().unwrap_or_else(PoisonError::into_inner) = directory.clone();
        state.sets = self.routes(directory);
        state.names = directory.sets.iter().map(|set| (set.set, (set.name.clone(), set.actor_type.clone()))).collect();
        state.recoveries.see(directory);
        state.addresses.clear();
        state.tags = directory.sets.iter().map(|set| (set.tag, set.set_id())).collect();
        drop(state);
        self.progress.notify_waiters();
    }

    /// An actor in the words of the directory.
    pub(crate) fn asked(&self, actor: ActorId) -> Asked {
        let names = self.lock().names.get(&actor.set.0).cloned();
        let (set, actor_type) = names.unwrap_or_else(|| (actor.set.to_string(), String::new()));
        Asked { set, actor_type, key: actor.key }
    }

    /// Counts acknowledged messages and lets waiters look.
    pub(crate) fn acknowledge(&self, count: impl FnOnce(&mut Counters)) {
        let mut state = self.lock();
        count(&mut state.counters);
        let Counters { sent, acked, lost, .. } = state.counters;
        assert!(acked + lost <= sent, "C7: of {sent} messages, {acked} are acknowledged and {lost} lost");
        state.has_unflushed_tells &= state.counters.outstanding() + state.lost_since_flush > 0;
        drop(state);
        self.notify_room();
    }

    /// Frees the slots, beyond their first, of messages that are about to be acknowledged or reported lost.
    pub(crate) fn release(&self, continuations: u64) {
        if continuations > 0 {
            let mut state = self.lock();
            assert!(continuations <= state.continuations, "C9: a slot of the window is freed once");
            state.continuations -= continuations;
        }
    }

    fn notify_room(&self) {
        let wakers = std::mem::take(&mut self.lock().wakers);
        wakers.into_iter().for_each(Waker::wake);
        self.progress.notify_waiters();
    }

    /// Whether the set's policy is `skip`.
    pub(crate) fn skips(&self, set: SetId) -> bool {
        self.directory().sets.iter().any(|view| view.set == set.0 && view.failures.skips())
    }

    /// Records tells that were not handled.
    pub(crate) fn report_failed(&self, failed: &FailedTells, old_protocol: Option<u16>) {
        let answer = &failed.latest;
        let Some((verdict, body)) = answer.as_verdict() else { return };
        let reason = match verdict {
            Verdict::ActorFailed => DeadReason::ActorFailed,
            Verdict::HandlerFailed => DeadReason::HandlerFailed,
            Verdict::NotResident => DeadReason::NotResident,
            Verdict::ShardFull => DeadReason::ShardFull,
            _ if body.fault == FAULT_STAMP_AHEAD => DeadReason::StampAhead,
            _ => DeadReason::BadMessage,
        };
        let (position, is_repeated) = self.failed_record(answer).map_or((None, false), |it| (Some(it.0), it.1));
        let nack = (*answer, reason, old_protocol.filter(|_| reason == DeadReason::BadMessage));
        let is_skipped = reason == DeadReason::HandlerFailed && self.skips(answer.from().set);
        let (actor, mut state) = (answer.from(), self.lock());
        if !is_repeated {
            state.dead.note(actor.set, body.kind, reason, failed.count);
        }
        state.dead_watches.note(nack, position, is_skipped);
        // Only the latest of them is known to be skipped.
        let refused = failed.count.saturating_sub(is_skipped.into());
        if is_skipped && refused == 0 && failed.undelivered == 0 {
            return;
        }
        state.counters.refused = state.counters.refused.saturating_add(refused);
        if state.failed.len() == LOST_EVENTS_MAX {
            state.failed.pop_front();
        }
        state.failed.push_back(nack);
        state.dead_watches.note(nack, position, false);
        // The other reasons are the application's own; these are a loss.
        if failed.undelivered > 0 {
            let index = state.route(actor.set).ok().and_then(|route| route.keys.shard_of(route.shards, actor.key));
            let shard = ShardId::new(actor.set, index.unwrap_or_default());
            state.lost_since_flush = state.lost_since_flush.saturating_add(failed.undelivered);
            state.first_lost.get_or_insert(ChannelLost {
                shard,
                after_seq: 0,
                messages: failed.undelivered,
                reason: LostReason::Undeliverable,
            });
        }
    }

    /// Reports a lost channel.
    pub(crate) fn report_lost(&self, lost: ChannelLost) {
        let mut state = self.lock();
        state.counters.lost += lost.messages;
        state.lost_since_flush += lost.messages;
        if matches!(lost.reason, LostReason::NodeLost | LostReason::ShardRestarted | LostReason::SetDeleted) {
            *state.state_losses.entry(lost.shard.set).or_default() += 1;
        }
        // A channel that breaks may cost nothing: what was not executed is sent again.
        if lost.messages > 0 && state.first_lost.is_none() {
            state.first_lost = Some(lost.clone());
        }
        if state.lost.len() == LOST_EVENTS_MAX {
            state.lost.pop_front();
        }
        state.lost.push_back(lost);
        drop(state);
        self.notify_room();
    }

    /// Ends the session for everybody who waits.
    pub(crate) fn end(&self, reason: &str) {
        let mut state = self.lock();
        state.ended.get_or_insert_with(|| reason.to_owned());
        // Dropping them ends their asks and streams.
        let _waiting =
            (std::mem::take(&mut state.waiters), std::mem::take(&mut state.parts), std::mem::take(&mut state.opened));
        let _naming = std::mem::take(&mut state.key_calls);
        drop(state);
        let _round = self.try_feed().and_then(|mut feed| feed.round.take());
        self.notify_room();
    }

    pub(crate) fn end_reason(&self) -> String {
        self.lock().ended.clone().unwrap_or_else(|| "its background task has exited".to_owned())
    }
}

impl State {
    pub(crate) fn route(&self, set: SetId) -> Result<SetRoute, TellError> {
        self.sets.get(&set.0).copied().ok_or(TellError::NoSuchSet { set })
    }

    pub(crate) fn check_open(&self) -> Result<(), TellError> {
        self.ended.as_ref().map_or(Ok(()), |reason| Err(TellError::Ended { reason: reason.clone() }))
    }

    /// How much of the window is in use.
    pub(crate) fn slots(&self) -> u64 {
        self.counters.outstanding() + self.continuations
    }

    /// Counts so many messages as taken that are as long as `first`, and no bulk messages.
    pub(crate) fn count_alike(&mut self, first: &Tell<'_>, count: usize) {
        self.counters.sent += count as u64;
        self.continuations += (count * (slots_for(first.payload.len()) - 1)) as u64;
    }

    /// Queues a message that has passed [`check`].
    #[inline]
    pub(crate) fn push(&mut self, from: ActorId, tell: &Tell<'_>, flags: Flags) {
        self.counters.sent += 1;
        let to = ActorId::new(tell.set, tell.key);
        if let Ok(envelope) = Envelope::new(from, to, tell.kind, flags, tell.payload) {
            self.queue.push(envelope);
        } else if let Ok(header) = Envelope::new(from, to, tell.kind, flags, &[]) {
            let first = self.queue.len();
            header.split_into(tell.payload, &mut self.queue);
            self.continuations += (self.queue.len() - first - 1) as u64;
        }
    }
}

#[inline]
pub(crate) fn check(tell: &Tell<'_>, route: SetRoute) -> Result<(), TellError> {
    if tell.payload.len() > BULK_BYTES_MAX {
        return Err(TellError::PayloadLength { bytes: tell.payload.len() });
    }
    if route.keys.shard_of(route.shards, tell.key).is_none() {
        return Err(TellError::NoSuchKey { set: tell.set, key: tell.key });
    }
    Ok(())
}
