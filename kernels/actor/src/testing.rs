//! Unit tests of actors without a device: [`drive`] runs one actor, and [`TestRuntime`] many in one thread.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::limits::BULK_BYTES_MAX;
use ringfleet_abi::slots::{Assembler, join};
use ringfleet_abi::{ActorId, ActorKey, Draws, Envelope, Failure, Flags, Hlc, SessionId, SetId};
use ringfleet_ir::Program;
use ringfleet_ir::interp::{Machine, Sent};
use ringfleet_ir::tables::Bound;

use crate::actor::{Accepts, ActorRef, AnyActor, AnyBehaviour};
use crate::address::{SetRef, Topic};
use crate::ctx::Ctx;
use crate::descriptor::{TypeDescriptor, TypeRegistry};
use crate::fault::Fault;
use crate::message::{AnyMessage, envelope as one_slot};
use crate::ops::FUEL_PER_MESSAGE;
use crate::plain::Plain;
use crate::sends::{SendBuffer, Target};
use crate::table::{self, AnyTable, InvalidTable, Model, Table, TableData};

/// The client that tests speak as.
const CLIENT: SessionId = SessionId(1);

/// The state of one actor, aligned as devices align it.
#[derive(Clone, Debug)]
pub struct StateSlot {
    words: Vec<u128>,
    bytes: usize,
}

impl StateSlot {
    /// The state of a newly activated actor.
    #[must_use]
    pub fn new(ty: &TypeDescriptor) -> Self {
        let mut slot = Self { words: vec![0; ty.state_bytes.div_ceil(16)], bytes: ty.state_bytes };
        (ty.init)(slot.bytes_mut());
        slot
    }

    /// The state's bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &bytemuck::cast_slice(&self.words)[..self.bytes]
    }

    /// The state's bytes, mutably.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        &mut bytemuck::cast_slice_mut(&mut self.words)[..self.bytes]
    }

    /// A copy of the state as its type.
    ///
    /// # Panics
    /// If the state is of another size, or an enum in it has the number of no variant.
    #[must_use]
    pub fn read<A: AnyActor>(&self) -> A {
        bytemuck::checked::pod_read_unaligned(self.bytes())
    }
}

/// The effects of the messages that [`drive`] gave to an actor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Messages that were handled.
    pub handled: usize,
    /// The slots of what was sent, in order.
    pub sends: Vec<(Target, Envelope)>,
    /// The first fault that failed the actor, and the index of its message's first envelope. Later messages were not handled.
    pub failed: Option<(usize, Fault)>,
    /// Where it failed; see [`TypeDescriptor::fault_location`].
    pub fault_site: u32,
    /// Handled messages whose sender got a reply or the promise of one.
    pub replied: usize,
    /// Messages rejected with [`Fault::BadMessage`]. They do not fail the actor.
    pub refused: usize,
    /// Whether the actor stopped. Later messages were not handled.
    pub stopped: bool,
}

impl Effects {
    /// The sent messages of type `M`, in order.
    #[must_use]
    pub fn sent<M: AnyMessage>(&self) -> Vec<M> {
        messages(self.sends.iter().map(|(_, slot)| slot))
    }

    /// The messages published to a topic, in order.
    #[must_use]
    pub fn published<M: AnyMessage>(&self, topic: Topic<M>) -> Vec<M> {
        messages(self.sends.iter().map(|(_, slot)| slot).filter(|slot| slot.as_publish() == Some(topic.tag())))
    }
}

/// The messages of type `M` in a sequence of slots.
fn messages<'a, M: AnyMessage>(slots: impl IntoIterator<Item = &'a Envelope>) -> Vec<M> {
    let mut assembler = Assembler::default();
    let message = |slot| M::from_payload(assembler.push(slot).filter(|(first, _)| first.kind == M::DESCRIPTOR.kind)?.1);
    slots.into_iter().filter_map(message).collect()
}

/// Removes the slots that `wanted` selects, and returns their messages.
fn take<M: AnyMessage>(slots: &mut Vec<Envelope>, wanted: impl Fn(&Envelope) -> bool) -> Vec<M> {
    // Only the first slot of a bulk message is sure to have its kind.
    let mut is_taken = false;
    let taken = slots.extract_if(.., |slot| {
        if !slot.is_continuation() {
            is_taken = slot.kind == M::DESCRIPTOR.kind && wanted(slot);
        }
        is_taken
    });
    messages(&taken.collect::<Vec<_>>())
}

/// An ask from the test's client to `to`. For a message of more than 32 bytes, use [`AnyMessage::to_slots`].
#[must_use]
pub fn ask<M: AnyMessage>(to: ActorId, message: &M) -> Envelope {
    one_slot(message, ActorId::client(CLIENT, 1), to, Flags::ASK)
}

/// A tell from the test's client to `to`.
#[must_use]
pub fn tell<M: AnyMessage>(to: ActorId, message: &M) -> Envelope {
    one_slot(message, ActorId::client(CLIENT, 0), to, Flags::NONE)
}

/// Lets one actor of the set that is named like its type handle `envelopes` in order. A long message is its consecutive slots. The
/// message that starts at index n is stamped `n + 1` milliseconds.
pub fn drive(ty: &TypeDescriptor, state: &mut [u8], envelopes: &[Envelope]) -> Effects {
    drive_with_tables(ty, state, envelopes, &[])
}

/// As [`drive`], with these versions of tables.
pub fn drive_with_tables(
    ty: &TypeDescriptor,
    state: &mut [u8],
    envelopes: &[Envelope],
    tables: &[TableData],
) -> Effects {
    let mut sends = SendBuffer::new();
    let mut draws = Draws::new(fnv1a32(ty.name.as_bytes()));
    drive_with(envelopes, |envelope, payload, hlc, effects| {
        let mut ctx = Ctx::new(envelope.to(), envelope, hlc, &mut sends, &mut draws);
        ctx.set_payload(payload);
        ctx.set_tables(tables);
        (ty.handle)(state, envelope, &mut ctx)
            .map_err(|fault| Failure { fault: fault.code(), site: ctx.fault_site() })?;
        effects.stopped = ctx.stopped();
        effects.replied += usize::from(ctx.replied());
        effects.sends.extend(sends.iter().map(|(target, envelope)| (target, *envelope)));
        Ok(())
    })
}

/// As [`drive`], but the program of the type runs in the interpreter.
///
/// # Errors
/// The error from compiling or verifying the program.
pub fn drive_program(
    program: &Program,
    state: &mut [u8],
    envelopes: &[Envelope],
) -> Result<Effects, ringfleet_ir::Error> {
    drive_program_with_tables(program, state, envelopes, &[])
}

/// As [`drive_program`], with these versions of tables.
///
/// # Errors
/// As there.
pub fn drive_program_with_tables(
    program: &Program,
    state: &mut [u8],
    envelopes: &[Envelope],
    tables: &[TableData],
) -> Result<Effects, ringfleet_ir::Error> {
    let tables: Vec<_> = tables
        .iter()
        .map(|data| Bound { tag: data.tag(), version: data.version(), rows: data.rows(), bytes: data.bytes() })
        .collect();
    let machine = Machine::new(program, FUEL_PER_MESSAGE)?.with_tables(&tables);
    let mut draws = Draws::new(fnv1a32(program.name.as_bytes()));
    Ok(drive_with(envelopes, |envelope, payload, hlc, effects| {
        let did = machine.handle_message(state, envelope, payload, hlc.0, &mut draws)?;
        effects.stopped = did.stopped;
        effects.replied += usize::from(did.replied);
        effects.sends.extend(did.sends.into_iter().map(|(sent, envelope)| (target(sent), envelope)));
        Ok(())
    }))
}

fn drive_with(
    envelopes: &[Envelope],
    mut handle: impl FnMut(&Envelope, &[u8], Hlc, &mut Effects) -> Result<(), Failure>,
) -> Effects {
    let (mut effects, mut buffer, mut at) = (Effects::default(), vec![0; BULK_BYTES_MAX], 0);
    while at < envelopes.len() && !effects.stopped {
        let Some(payload) = join(&envelopes[at..], &mut buffer) else {
            effects.refused += 1;
            at += 1;
            continue;
        };
        match handle(&envelopes[at], payload, Hlc::from_wall_ms(at as u64 + 1), &mut effects) {
            Ok(()) => effects.handled += 1,
            Err(failure) if failure.fault == Fault::BadMessage.code() => effects.refused += 1,
            Err(Failure { fault, site }) => {
                return Effects {
                    failed: Fault::from_code(fault).map(|fault| (at, fault)),
                    fault_site: site,
                    ..effects
                };
            }
        }
        at += 1 + envelopes[at].slots_after();
    }
    effects
}

fn target(sent: Sent) -> Target {
    match sent {
        Sent::Tag(tag) => Target::Tag(tag),
        Sent::Set(set) => Target::Set(set),
        Sent::Timer(delay_ms) => Target::Timer { delay_ms },
    }
}

/// A single-threaded stand-in for a cluster, with one set per actor type, named like the type. Messages are handled in the order sent.
/// Timers fire in the order of their delays, without waiting, once no message is left.
#[derive(Debug)]
pub struct TestRuntime {
    types: TypeRegistry,
    sets: BTreeMap<u32, (SetId, &'static TypeDescriptor)>,
    actors: BTreeMap<(u16, ActorKey), (StateSlot, Draws)>,
    queue: VecDeque<Envelope>,
    timers: BTreeMap<(u64, u64), Envelope>,
    replies: Vec<Envelope>,
    published: Vec<Envelope>,
    /// The number of the next ask. It only advances past an ask that is still open.
    ask: u32,
    /// One for each entry of `failed`.
    failure_locations: Vec<Option<String>>,
    dead: BTreeSet<(u16, ActorKey)>,
    sends: Box<SendBuffer>,
    tables: Vec<TableData>,
    now_ms: u64,
    timers_made: u64,
    /// Messages that were handled.
    pub handled: u64,
    /// Messages that failed their actor, or that no handler took, with the reason. An actor that has failed stays failed.
    pub failed: Vec<(Envelope, Fault)>,
    /// Messages to actors that had failed before.
    pub dead_lettered: u64,
    /// Messages to a set that does not exist.
    pub astray: u64,
}

/// The earlier name of [`TestRuntime`].
pub type Town = TestRuntime;

impl TestRuntime {
    /// A runtime with one empty set per type.
    #[must_use]
    pub fn new(types: TypeRegistry) -> Self {
        let sets = types
            .iter()
            .enumerate()
            .map(|(at, ty)| (fnv1a32(ty.name.as_bytes()), (SetId(at as u16 + 1), ty)))
            .collect();
        Self {
            types,
            sets,
            actors: BTreeMap::new(),
            queue: VecDeque::new(),
            timers: BTreeMap::new(),
            replies: Vec::new(),
            published: Vec::new(),
            ask: 1,
            failure_locations: Vec::new(),
            dead: BTreeSet::new(),
            sends: Box::default(),
            tables: Vec::new(),
            now_ms: 1,
            timers_made: 0,
            handled: 0,
            failed: Vec::new(),
            dead_lettered: 0,
            astray: 0,
        }
    }

    /// Makes these rows the next version of a table, and returns its number.
    pub fn put_table<T: Plain>(&mut self, table: Table<T>, rows: &[T]) -> u32 {
        self.put(table, &table::bytes_of(rows)).expect("values of `T` are valid rows")
    }

    /// Makes an imported model the next version of `model`, and returns its number.
    ///
    /// # Errors
    /// The bytes are not a model of `N` features.
    pub fn put_model<const N: usize>(&mut self, model: Model<N>, bytes: &[u8]) -> Result<u32, InvalidTable> {
        self.put(model, bytes)
    }

    /// The same for a model with several outputs.
    ///
    /// # Errors
    /// The bytes are not a model of `N` features and up to `K` outputs.
    pub fn put_multi_model<const N: usize, const K: usize>(
        &mut self,
        model: table::MultiModel<N, K>,
        bytes: &[u8],
    ) -> Result<u32, InvalidTable> {
        self.put(model, bytes)
    }

    fn put(&mut self, table: impl AnyTable, bytes: &[u8]) -> Result<u32, InvalidTable> {
        let version = TableData::find(&self.tables, table).map_or(0, TableData::version) + 1;
        let data = TableData::copy_of(&table.descriptor(), version, bytes)?;
        self.tables.retain(|old| old.tag() != data.tag());
        self.tables.push(data);
        Ok(version)
    }

    /// Sends a tell as a client, and runs until no message or timer is left.
    pub fn tell<A: Accepts<M>, M: AnyMessage>(&mut self, to: ActorRef<A>, message: &M) {
        self.enter(to.set_tag(), to.key(), message, 0, Flags::NONE);
    }

    /// Tells every active actor of a set, as a client.
    pub fn broadcast<A: Accepts<M>, M: AnyMessage>(&mut self, to: SetRef<A>, message: &M) {
        self.enter(to.set_tag(), 0, message, 0, Flags::BROADCAST);
    }

    /// Sends an ask as a client, and returns the first slot of its first reply. [`TestRuntime::request`] decodes the reply.
    pub fn ask<A: Accepts<M>, M: AnyMessage>(&mut self, to: ActorRef<A>, message: &M) -> Option<Envelope> {
        self.answers(to, message).first().copied()
    }

    /// Sends an ask as a client, and returns its first reply if that is an `R`.
    pub fn request<R: AnyMessage, M: AnyMessage>(&mut self, to: ActorRef<impl Accepts<M>>, message: &M) -> Option<R> {
        R::from_slots(&self.answers(to, message))
    }

    /// Takes the replies of type `R` that no call has returned: deferred replies, and replies to tells.
    pub fn take_replies<R: AnyMessage>(&mut self) -> Vec<R> {
        take(&mut self.replies, |_| true)
    }

    /// Takes what has been published to a topic, in order.
    pub fn take_published<M: AnyMessage>(&mut self, topic: Topic<M>) -> Vec<M> {
        take(&mut self.published, |slot| slot.as_publish() == Some(topic.tag()))
    }

    /// The `file:line` of the failure at this index of [`TestRuntime::failed`], if a handler ran.
    #[must_use]
    pub fn failure_location(&self, index: usize) -> Option<&str> {
        self.failure_locations.get(index)?.as_deref()
    }

    /// A copy of an actor's state; `None` if it was never activated.
    #[must_use]
    pub fn state<A: AnyBehaviour>(&self, key: ActorKey) -> Option<A> {
        let (set, _) = self.sets.get(&fnv1a32(A::TYPE_NAME.as_bytes()))?;
        Some(self.actors.get(&(set.0, key))?.0.read())
    }

    /// An actor's state in place, which suits one that is too large for the stack.
    #[must_use]
    pub fn state_ref<A: AnyBehaviour>(&self, key: ActorKey) -> Option<&A> {
        let (set, _) = self.sets.get(&fnv1a32(A::TYPE_NAME.as_bytes()))?;
        Some(bytemuck::checked::from_bytes(self.actors.get(&(set.0, key))?.0.bytes()))
    }

    /// The number of activated actors.
    #[must_use]
    pub fn actors(&self) -> usize {
        self.actors.len()
    }

    /// The registered actor types.
    #[must_use]
    pub fn types(&self) -> &TypeRegistry {
        &self.types
    }

    /// Asks, and takes the slots of the replies.
    fn answers<A: AnyActor, M: AnyMessage>(&mut self, to: ActorRef<A>, message: &M) -> Vec<Envelope> {
        let (asker, before) = (ActorId::client(CLIENT, self.ask), self.replies.len());
        self.enter(to.set_tag(), to.key(), message, self.ask, Flags::ASK);
        let answers: Vec<_> = self.replies.extract_if(before.., |slot| slot.to() == asker).collect();
        self.ask += u32::from(answers.is_empty());
        answers
    }

    fn enter<M: AnyMessage>(&mut self, tag: u32, key: ActorKey, message: &M, ask: u32, flags: Flags) {
        match self.sets.get(&tag) {
            Some((set, _)) => {
                self.queue.extend(message.to_slots(ActorId::client(CLIENT, ask), ActorId::new(*set, key), flags));
            }
            None => self.astray += 1,
        }
        self.run();
    }

    fn run(&mut self) {
        let mut assembler = Assembler::default();
        loop {
            if let Some(slot) = self.queue.pop_front() {
                if let Some((first, payload)) = assembler.push(&slot) {
                    self.deliver(first, payload);
                }
            } else if let Some(((due_ms, _), envelope)) = self.timers.pop_first() {
                self.now_ms = self.now_ms.max(due_ms);
                self.handle(&envelope, envelope.payload());
            } else {
                return;
            }
        }
    }

    fn deliver(&mut self, envelope: &Envelope, payload: &[u8]) {
        if !envelope.is_broadcast() {
            return self.handle(envelope, payload);
        }
        let actors = self.actors.range((envelope.to_set, 0)..=(envelope.to_set, ActorKey::MAX)).map(|(name, _)| *name);
        for (_, to_key) in actors.filter(|name| !self.dead.contains(name)).collect::<Vec<_>>() {
            self.handle(&Envelope { to_key, ..*envelope }, payload);
        }
    }

    fn handle(&mut self, envelope: &Envelope, payload: &[u8]) {
        let to = envelope.to();
        let Some((tag, (_, ty))) = self.sets.iter().find(|(_, (set, _))| *set == to.set) else {
            self.astray += 1;
            return;
        };
        if self.dead.contains(&(to.set.0, to.key)) {
            self.dead_lettered += 1;
            return;
        }
        let new = || (StateSlot::new(ty), Draws::new(*tag));
        let (slot, draws) = self.actors.entry((to.set.0, to.key)).or_insert_with(new);
        let mut ctx = Ctx::new(to, envelope, Hlc::from_wall_ms(self.now_ms), &mut self.sends, draws);
        ctx.set_payload(payload);
        ctx.set_tables(&self.tables);
        let outcome = (ty.handle)(slot.bytes_mut(), envelope, &mut ctx);
        let stopped = ctx.stopped();
        if let Err(fault) = outcome {
            self.failure_locations.resize(self.failed.len(), None);
            self.failure_locations.push(ty.fault_location(ctx.fault_site()));
            self.failed.push((*envelope, fault));
            if fault != Fault::BadMessage {
                self.dead.insert((to.set.0, to.key));
            }
            return;
        }
        self.handled += 1;
        if stopped {
            self.actors.remove(&(to.set.0, to.key));
        }
        for (target, envelope) in self.sends.iter() {
            let mut envelope = *envelope;
            match target {
                _ if envelope.as_publish().is_some() => self.published.push(envelope),
                Target::Set(SetId::CLIENT) => self.replies.push(envelope),
                Target::Set(_) => self.queue.push_back(envelope),
                Target::Timer { delay_ms } => {
                    self.timers_made += 1;
                    self.timers.insert((self.now_ms + u64::from(delay_ms), self.timers_made), envelope);
                }
                Target::Tag(tag) => match self.sets.get(&tag) {
                    Some((set, _)) => {
                        envelope.to_set = set.0;
                        self.queue.push_back(envelope);
                    }
                    None => self.astray += u64::from(!envelope.is_continuation()),
                },
            }
        }
    }
}
