//! At least once: one destination for the live subscription and the durable topic. A message leaves by whichever has it first.

use std::cell::{Cell, RefCell};
use std::hash::{DefaultHasher, Hash, Hasher};

use ringfleet_client::GapReason;
use ringfleet_client::topics::TopicInfo;
use ringfleet_env::Instant;
use tokio::sync::{Mutex, Notify};

use super::Destination;
use super::event::Event;
use super::ledger::{Ledger, Mark};
use super::live::Live;
use super::skip::skips_live;
use super::subscriber::is_same_history;
use crate::failure::Outcome;
use crate::manifest::Sink;
use crate::run::{Context, TICK};

const CATCHING_UP: &str = "it is catching up from the durable topic";
const FULL: &str = "too many that it has sent are not durable yet";
const HIDDEN: &str = "its certificate does not reach the set that publishes them";

/// What outlives the attempts.
#[derive(Default)]
pub(super) struct Kept {
    topic: TopicInfo,
    ledger: Ledger,
    live: Live,
    /// Live messages that the destination has not confirmed. The next attempt sends them first, so that none is overtaken.
    taken: Vec<Event>,
}

/// The key's text is left out: a node forgets it when the actor stops.
fn mark(event: &Event) -> Mark {
    let (mut hasher, description) = (DefaultHasher::new(), &event.description);
    (description.set_id.0, event.key).hash(&mut hasher);
    let publisher = hasher.finish();
    (description.schema.digest, &event.message).hash(&mut hasher);
    Mark { timestamp: event.timestamp.0, publisher, digest: hasher.finish() }
}

/// One attempt.
pub(super) struct Relay<'a, D> {
    context: &'a Context<'a>,
    topic: &'a TopicInfo,
    /// Held from the look at the ledger until the ledger has the write.
    destination: Mutex<D>,
    ledger: RefCell<&'a mut Ledger>,
    taken: RefCell<&'a mut Vec<Event>>,
    /// Live and durable messages that the destination has taken and not confirmed.
    unconfirmed: Cell<(u64, u64)>,
    /// The last checkpoint that the subscription's session knows to have committed.
    committed: Cell<u64>,
    is_at_end: Cell<bool>,
    reached_end: Notify,
}

impl<'a, D: Destination> Relay<'a, D> {
    pub(super) fn new(
        context: &'a Context<'a>,
        destination: D,
        topic: &TopicInfo,
        kept: &'a mut Kept,
    ) -> (Self, &'a mut Live) {
        if !is_same_history(&kept.topic, topic) {
            *kept = Kept::default();
        }
        kept.topic = topic.clone();
        let Kept { topic, ledger, live, taken } = kept;
        ledger.reopen();
        taken.append(&mut live.pending);
        std::mem::swap(taken, &mut live.pending);
        let (destination, ledger, taken) = (Mutex::new(destination), RefCell::new(ledger), RefCell::new(taken));
        let (unconfirmed, committed, is_at_end, reached_end) = Default::default();
        (Self { context, topic, destination, ledger, taken, unconfirmed, committed, is_at_end, reached_end }, live)
    }

    /// The destination for the messages of the durable topic.
    pub(super) fn durable(&self) -> Durable<'_, 'a, D> {
        Durable { relay: self, taken: 0, stored: 0, due: None }
    }

    /// Sends live messages, until the destination fails. It begins only at the topic's end, so that it overtakes neither a backlog
    /// nor what the previous attempt has failed to write.
    pub(super) async fn forward(&self, spec: &Sink, live: &mut Live) -> Outcome {
        let (Context { env, monitor, .. }, topic) = (self.context, &self.topic.spec);
        monitor.set_delay(Some(CATCHING_UP));
        self.reached_end.notified().await;
        loop {
            live.pending.retain(|event| !skips_live(spec, event));
            while !live.pending.is_empty() {
                self.send(live).await?;
            }
            self.committed.set(live.committed(topic));
            let has_room = self.ledger.borrow().has_room();
            if !(has_room && (live.is_open() || self.is_at_end.get())) {
                live.close();
                monitor.set_delay(Some(if has_room { CATCHING_UP } else { FULL }));
                let _ = env.timeout(TICK, self.reached_end.notified()).await;
                continue;
            }
            if !live.is_open() {
                self.ledger.borrow_mut().subscribe();
                if let Err(cause) = live.open(self.context, topic).await {
                    monitor.set_delay(Some(&format!("it cannot subscribe: {cause}")));
                    env.sleep(TICK).await;
                    continue;
                }
            }
            monitor.set_delay(live.has_hidden_set.then_some(HIDDEN));
            match live.read(self.context, topic).await {
                Ok(None) => continue,
                // A recovery may have set the timestamps back.
                Ok(Some(GapReason::Recovered)) if self.ledger.borrow().has_floor() => live.close(),
                Ok(Some(_)) if self.is_at_end.get() => {}
                Ok(Some(_)) => live.close(),
                Err(error) => {
                    live.close();
                    monitor.set_delay(Some(&format!("its subscription has failed: {error}")));
                    env.sleep(TICK).await;
                }
            }
            monitor.count_live(|counts| counts.gaps += 1);
        }
    }

    async fn send(&self, live: &mut Live) -> Outcome {
        let mut destination = self.destination.lock().await;
        live.pending.retain(|event| self.ledger.borrow_mut().admits_live(mark(event)));
        if !live.pending.is_empty() {
            let count = destination.write(&live.pending).await?;
            live.pending[..count].iter().for_each(|event| self.ledger.borrow_mut().note_live(mark(event), live.index));
            self.taken.borrow_mut().extend(live.pending.drain(..count));
            self.count(&destination, count as u64, 0);
        }
        Ok(())
    }

    /// Adds to the messages that the destination has taken, and confirms them all if it has stored them.
    fn count(&self, destination: &D, live: u64, durable: u64) {
        let before = self.unconfirmed.take();
        let (live, durable) = (before.0 + live, before.1 + durable);
        if destination.due().is_some() {
            return self.unconfirmed.set((live, durable));
        }
        self.ledger.borrow_mut().confirm();
        self.taken.borrow_mut().clear();
        self.context.monitor.count_live(|counts| {
            counts.sent_live += live;
            counts.sent_durable += durable;
        });
    }
}

/// Writes the durable messages that have not left yet, or that an older one has followed. An offset is stored once the destination
/// has confirmed the others too.
pub(super) struct Durable<'r, 'a, D> {
    relay: &'r Relay<'a, D>,
    taken: u64,
    stored: u64,
    due: Option<Instant>,
}

impl<D: Destination> Destination for Durable<'_, '_, D> {
    const NAME: &'static str = D::NAME;
    const IS_EAGER: bool = true;

    fn stored(&self) -> u64 {
        self.stored
    }

    async fn write(&mut self, events: &[Event]) -> Outcome<usize> {
        let Relay { destination, ledger, is_at_end, .. } = self.relay;
        is_at_end.set(false);
        let mut destination = destination.lock().await;
        let mut count = events.iter().take_while(|event| ledger.borrow_mut().pass(mark(event))).count();
        if count == 0 {
            let missed = events.iter().take_while(|event| !ledger.borrow().may_pass(mark(event))).count();
            count = destination.write(&events[..missed]).await?;
            events[..count].iter().for_each(|event| ledger.borrow_mut().note_durable(mark(event)));
            self.relay.count(&destination, 0, count as u64);
        }
        self.taken = events[..count].last().map_or(self.taken, |event| event.stored_at().offset + 1);
        self.due = destination.due();
        if self.due.is_none() {
            self.stored = self.taken;
        }
        Ok(count)
    }

    fn due(&self) -> Option<Instant> {
        self.due
    }

    async fn flush(&mut self) -> Outcome {
        let mut destination = self.relay.destination.lock().await;
        destination.flush().await?;
        self.relay.count(&destination, 0, 0);
        (self.stored, self.due) = (self.taken, None);
        Ok(())
    }

    fn reach_end(&mut self) {
        let Relay { context, ledger, committed, is_at_end, reached_end, .. } = self.relay;
        let undone = ledger.borrow_mut().reach_end(committed.get());
        if undone > 0 {
            tracing::warn!(connector = context.name, undone, "messages that were sent have not become durable");
            context.monitor.count_live(|counts| counts.undone += undone);
        }
        is_at_end.set(true);
        reached_end.notify_one();
    }
}
