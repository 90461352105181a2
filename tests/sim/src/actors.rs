//! Actors of the simulated workload, and who watches them handle.
//!
//! A client tells a relay numbered messages, the relay tells the sink of the same key: two hops that usually lie on different
//! nodes. The devices run the shipped code of the actors; what is added here is an observer around each handler, which notes what was
//! handled where, when and with which stamps.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::OnceLock;

use ringfleet_abi::Envelope;
use ringfleet_actor::prelude::*;
use ringfleet_actor::{Behaviour, Fault, TypeDescriptor};

use crate::checks::c5_durability::Step;
use crate::checks::c8_migration::State;
use crate::exec::{HostId, current_host, current_task};
use crate::long::{LongRelayed, LongStamped};

/// Keys that each client tells.
pub const KEYS: u64 = 12;

/// One message of a client: numbers of one session to one key begin at 1.
#[message]
pub struct Stamped {
    /// Its number.
    pub seq: u64,
    /// The session.
    pub session: u64,
}

/// The same message, handed on by a relay.
#[message]
pub struct Relayed {
    /// Its number.
    pub seq: u64,
    /// The session.
    pub session: u64,
    /// The relay's stamp when it handled the message.
    pub relayed_at: u64,
}

/// Asks a sink what it has seen.
#[message]
pub struct Read {
    /// Its number among the asks of its session.
    pub number: u64,
    /// The session.
    pub session: u64,
}

/// Makes a relay set a timer.
#[message]
pub struct Arm {
    /// The same for all timers, so that they must fire in the order set.
    pub delay_ms: u32,
}

/// A relay's timer.
#[message]
pub struct Tick {
    /// Its number among the relay's timers, from 1.
    pub number: u64,
}

/// What a sink has seen.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Seen {
    /// Messages handled since it was activated.
    pub handled: u64,
}

/// The first hop.
#[actor(name = "sim.relay", width = lane)]
#[derive(Default)]
pub struct Relay {
    handled: u64,
    timer_errors: u64,
    armed: u64,
    fired: u64,
}

#[handlers]
impl Relay {
    fn on_stamped(&mut self, m: &Stamped, ctx: &mut Ctx) {
        self.handled += 1;
        ctx.tell(Sink::at(ctx.key()), &Relayed { seq: m.seq, session: m.session, relayed_at: ctx.now().0 });
    }

    fn on_arm(&mut self, m: &Arm, ctx: &mut Ctx) {
        // Few enough for all relays to fit on one worker.
        if self.armed < self.fired + 4 {
            self.armed += 1;
            ctx.after(m.delay_ms, &Tick { number: self.armed });
        }
    }

    fn on_tick(&mut self, m: &Tick, _ctx: &mut Ctx) {
        self.fired += 1;
        if m.number != self.fired {
            self.timer_errors += 1;
        }
    }

    fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
        ctx.reply(&Seen { handled: self.handled });
    }
}

/// The second hop.
#[actor(name = "sim.sink", width = lane)]
#[derive(Default)]
pub struct Sink {
    handled: u64,
}

#[handlers]
impl Sink {
    fn on_relayed(&mut self, _m: &Relayed, _ctx: &mut Ctx) {
        self.handled += 1;
    }

    fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
        ctx.reply(&Seen { handled: self.handled });
    }
}

/// Which actor type handled something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Hop {
    /// The first.
    Relay,
    /// The second.
    Sink,
}

impl Hop {
    /// The name of the type, and of the set.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Relay => "sim.relay",
            Self::Sink => "sim.sink",
        }
    }
}

/// A handler has run.
#[derive(Debug, Clone, Copy)]
pub struct Handling {
    /// Which actor type.
    pub hop: Hop,
    /// Which actor.
    pub key: u64,
    /// On which host.
    pub host: HostId,
    /// In which task: every incarnation of a node has devices of its own, and every device a task.
    pub task: u64,
    /// The message's stamp.
    pub sent_at: u64,
    /// The stamp of the handling.
    pub handled_at: u64,
    /// Session and number, if it is one of a stream.
    pub of: Option<(u64, u64)>,
    /// Session and number, if it is an ask.
    pub ask: Option<(u64, u64)>,
    /// The relay's stamp, at the second hop.
    pub relayed_at: Option<u64>,
    /// The state afterwards.
    pub state: State,
    /// Its number, if the actor is a durable one.
    pub step: Option<Step>,
}

thread_local! {
    /// Hosts whose device fails with the next message.
    static BROKEN: RefCell<BTreeSet<HostId>> = const { RefCell::new(BTreeSet::new()) };
    static HANDLED: RefCell<Vec<Handling>> = const { RefCell::new(Vec::new()) };
}

/// A run begins on this thread: nothing is left of another one.
pub fn begin() {
    BROKEN.with_borrow_mut(BTreeSet::clear);
    HANDLED.with_borrow_mut(Vec::clear);
}

/// The device of a host fails with the next message that it handles.
pub fn break_device(host: HostId) {
    BROKEN.with_borrow_mut(|broken| broken.insert(host));
}

/// It does not, if it has not yet.
pub fn mend_device(host: HostId) {
    BROKEN.with_borrow_mut(|broken| broken.remove(&host));
}

/// As a device does that faults: the worker is lost between two instructions of a handler.
pub(crate) fn fail_if_broken() {
    let broken = BROKEN.with_borrow_mut(|broken| broken.remove(&current_host()));
    assert!(!broken, "the device fails");
}

/// Takes what was handled on this thread since it was last taken.
pub fn take(into: &mut Vec<Handling>) {
    HANDLED.with_borrow_mut(|handled| into.append(handled));
}

pub(crate) fn word(payload: &[u8], at: usize) -> Option<u64> {
    payload.get(at * 8..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

pub(crate) fn note(hop: Hop, state: &[u8], incoming: &Envelope, ctx: &Ctx<'_>) {
    if incoming.kind == Arm::KIND || incoming.kind == Tick::KIND {
        return;
    }
    let payload = incoming.payload();
    let is_relayed = [Relayed::KIND, LongRelayed::KIND].contains(&incoming.kind);
    let stream = is_relayed || [Stamped::KIND, LongStamped::KIND].contains(&incoming.kind);
    let numbered = word(payload, 1).zip(word(payload, 0));
    let (of, ask) = if stream { (numbered, None) } else { (None, numbered) };
    let relayed_at = is_relayed.then(|| word(payload, 2)).flatten();
    let state = State { handled: word(state, 0).unwrap_or(0), timer_errors: word(state, 1).unwrap_or(0) };
    record(Handling { of, ask, relayed_at, state, ..handling(hop, incoming, ctx) });
}

/// What every handling has.
pub(crate) fn handling(hop: Hop, incoming: &Envelope, ctx: &Ctx<'_>) -> Handling {
    Handling {
        hop,
        key: ctx.key(),
        host: current_host(),
        task: current_task(),
        sent_at: incoming.hlc,
        handled_at: ctx.now().0,
        of: None,
        ask: None,
        relayed_at: None,
        state: State::default(),
        step: None,
    }
}

pub(crate) fn record(handling: Handling) {
    HANDLED.with_borrow_mut(|handled| handled.push(handling));
}

fn relay(state: &mut [u8], incoming: &Envelope, ctx: &mut Ctx<'_>) -> Result<(), Fault> {
    fail_if_broken();
    (Relay::DESCRIPTOR.handle)(state, incoming, ctx).inspect(|()| note(Hop::Relay, state, incoming, ctx))
}

fn sink(state: &mut [u8], incoming: &Envelope, ctx: &mut Ctx<'_>) -> Result<(), Fault> {
    fail_if_broken();
    (Sink::DESCRIPTOR.handle)(state, incoming, ctx).inspect(|()| note(Hop::Sink, state, incoming, ctx))
}

/// The types that simulated nodes carry.
#[must_use]
pub fn types() -> [&'static TypeDescriptor; 2] {
    static RELAY: OnceLock<TypeDescriptor> = OnceLock::new();
    static SINK: OnceLock<TypeDescriptor> = OnceLock::new();
    [
        RELAY.get_or_init(|| TypeDescriptor { handle: relay, ..*Relay::DESCRIPTOR }),
        SINK.get_or_init(|| TypeDescriptor { handle: sink, ..*Sink::DESCRIPTOR }),
    ]
}
