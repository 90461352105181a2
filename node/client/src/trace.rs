//! Traced messages: chosen ones, and a sample of the others.
//!
//! A traced message has the trace flag, which handlers pass on to what they send. It also has a timestamp of its own, where a session's
//! other messages share one. Session and timestamp are the id of its trace.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ringfleet_abi::{ActorId, ActorKey, Envelope, Flags, Hlc, SetId};
use ringfleet_proto::control::spans::{Origin, TraceId};

use crate::error::{AskError, TellError};
use crate::session::{Session, Shared, Tell, check};
use crate::single::BulkReply;

/// The trace of one message that is about to be sent. `ringfleet trace show` prints it by its id.
#[derive(Debug)]
#[must_use = "nothing is traced until a message is sent with it"]
pub struct Trace<'a> {
    session: &'a Session,
    stamp: u64,
}

impl Session {
    /// Begins a trace, which follows one message through every handler that it causes.
    pub fn begin_trace(&self) -> Trace<'_> {
        Trace { session: self, stamp: self.shared.trace_stamp() }
    }

    /// From now on traces one in `messages` of the session's tells and asks, chosen at random. 0 traces none.
    pub fn trace_one_in(&self, messages: u32) {
        self.shared.trace_one_in.store(messages, Ordering::Relaxed);
    }
}

impl Trace<'_> {
    /// Its id.
    #[must_use]
    pub fn id(&self) -> TraceId {
        Origin { session: self.session.id().0, stamp: self.stamp }.trace()
    }

    /// [`Session::tell`] of the traced message.
    ///
    /// # Errors
    /// [`TellError`]. The message was not queued.
    pub async fn tell(self, set: SetId, key: ActorKey, kind: u16, payload: &[u8]) -> Result<(), TellError> {
        self.session.wait_for_set(set).await?;
        while !self.session.shared.take_traced(&Tell { set, key, kind, payload }, self.stamp)? {
            self.session.wait_for_room().await;
        }
        Ok(())
    }

    /// [`Session::ask_bulk`] of the traced message.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn ask(
        self,
        set: SetId,
        key: ActorKey,
        kind: u16,
        payload: &[u8],
        limit: Duration,
    ) -> Result<BulkReply, AskError> {
        let asked = self.session.request_traced(Tell { set, key, kind, payload }, Flags::ASK, limit, Some(self.stamp));
        asked.await.map(BulkReply::of)
    }
}

/// Makes the slots of a message traced.
pub(crate) fn mark(slots: &mut [Envelope], stamp: u64) {
    for slot in slots {
        slot.set_flags(slot.flags().with(Flags::TRACE));
        slot.hlc = stamp;
    }
}

impl Shared {
    /// A timestamp after every reply so far (C6), and that no other traced message of the session has.
    pub(crate) fn trace_stamp(&self) -> u64 {
        // Before its first reply a session has no time. A random one of the 1970s keeps the ids of different clusters apart.
        let floor = if self.clock.last().wall_ms() == 0 { Hlc(self.env.random_u64() >> 10) } else { Hlc::ZERO };
        self.clock.tick(floor.wall_ms()).0
    }

    /// Returns false if the window is full.
    fn take_traced(&self, tell: &Tell<'_>, stamp: u64) -> Result<bool, TellError> {
        let mut state = self.lock();
        state.check_open()?;
        check(tell, state.route(tell.set)?)?;
        if state.slots() >= self.window {
            return Ok(false);
        }
        let at = state.queue.len();
        state.push(ActorId::client(self.session, 0), tell, Flags::NONE);
        mark(&mut state.queue[at..], stamp);
        state.has_unflushed_tells = true;
        drop(state);
        self.work.notify_one();
        Ok(true)
    }
}

/// Chooses a session's sample. It costs a comparison for each run or stretch of envelopes, and nothing for each message.
#[derive(Debug, Default)]
pub(crate) struct Sampler {
    one_in: u32,
    /// The slots before the next chosen one.
    skip: u64,
}

impl Sampler {
    /// Takes in the session's setting.
    pub(crate) fn follow(&mut self, shared: &Shared) {
        let one_in = shared.trace_one_in.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.one_in, one_in) != one_in && one_in != 0 {
            self.draw(shared);
        }
    }

    /// Geometric, so that each message has the same chance, also the first of a session that sends only a few.
    fn draw(&mut self, shared: &Shared) {
        let uniform = ((shared.env.random_u64() >> 11) + 1) as f64 / (1_u64 << 53) as f64;
        self.skip = (uniform.ln() / (-1.0 / f64::from(self.one_in)).ln_1p()) as u64;
    }

    /// The index of the first chosen one among the next `slots`. The next call begins behind it.
    #[inline]
    pub(crate) fn choose(&mut self, shared: &Shared, slots: usize) -> Option<usize> {
        if self.one_in == 0 {
            return None;
        }
        if let Some(skip) = self.skip.checked_sub(slots as u64) {
            self.skip = skip;
            return None;
        }
        let chosen = self.skip as usize;
        self.draw(shared);
        Some(chosen)
    }

    /// Traces the plain tells and asks whose first slots are chosen.
    pub(crate) fn sample(&mut self, shared: &Shared, slots: &mut [Envelope]) {
        let mut done = 0;
        while let Some(at) = self.choose(shared, slots.len() - done).map(|at| done + at) {
            if Flags::ASK.has(slots[at].flags()) && !slots[at].is_continuation() {
                let last = at + slots[at].slots_after();
                mark(&mut slots[at..=last], shared.trace_stamp());
            }
            done = at + 1;
        }
    }
}
