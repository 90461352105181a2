//! The ledger between a live stream, a durable topic and a destination that take their steps in a seeded order.

use std::collections::{BTreeSet, VecDeque};

use ringfleet_seed::Rng;

use super::{Ledger, Mark};

const RUNS: usize = 200;
const STEPS: usize = 1500;
const BATCH: usize = 4;

/// A wrong use of the ledger, which the checks must find.
#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    None,
    TrustsUnconfirmed,
    SweepsEarly,
    ForgetsDurable,
    NeverRepeats,
    KeepsRepeating,
}

/// What may go wrong in a run, beside gaps and full ledgers.
#[derive(Clone, Copy, PartialEq)]
enum Faults {
    None,
    Recoveries,
    All,
}

/// A message is its number. Each of three publishers has a clock of its own.
fn mark(message: u64) -> Mark {
    Mark { timestamp: 1 + message + message % 3 * 10, publisher: message % 3, digest: message }
}

#[derive(Default)]
struct World {
    published: u64,
    /// The directory's index, and the last checkpoint that has committed.
    index: u64,
    committed: u64,
    uncut: Vec<u64>,
    cut: Option<(u64, Vec<u64>)>,
    topic: Vec<u64>,
    subscription: Option<VecDeque<u64>>,
    ledger: Ledger,
    /// The end of the topic as the reader knows it, its offset, and the offset that a restart resumes at.
    end: usize,
    offset: usize,
    stored: usize,
    unconfirmed: Vec<u64>,
    received: Vec<u64>,
    live: u64,
    undone: u64,
}

impl World {
    fn publish(&mut self) {
        self.uncut.push(self.published);
        self.subscription.iter_mut().for_each(|queue| queue.push_back(self.published));
        self.published += 1;
    }

    /// Begins a checkpoint, or commits the one that has begun.
    fn checkpoint(&mut self) {
        self.index += 1;
        match self.cut.take() {
            None => self.cut = Some((self.index, std::mem::take(&mut self.uncut))),
            Some((id, mut messages)) => {
                messages.sort_by_key(|message| message % 3);
                self.topic.extend(messages);
                self.committed = id;
            }
        }
    }

    /// The subscription keeps the abandoned messages.
    fn recover(&mut self) {
        (self.index, self.cut, self.uncut) = (self.index + 1, None, Vec::new());
        self.subscription.take_if(|_| self.ledger.has_floor());
    }

    fn forward(&mut self, mistake: Mistake) {
        if !self.ledger.has_room() {
            self.subscription = None;
        } else if let Some(queue) = &mut self.subscription {
            for message in queue.drain(..queue.len().min(BATCH)) {
                if self.ledger.admits_live(mark(message)) {
                    self.unconfirmed.push(message);
                    let was_displaced = self.ledger.newest.get(&(message % 3)).is_some_and(|it| it.is_displaced);
                    self.ledger.note_live(mark(message), self.index);
                    if was_displaced && mistake == Mistake::KeepsRepeating {
                        self.ledger.displace(message % 3);
                    }
                    self.live += 1;
                }
            }
        } else if self.offset == self.end {
            self.ledger.subscribe();
            self.subscription = Some(VecDeque::new());
        }
    }

    fn read(&mut self, mistake: Mistake) {
        if self.offset == self.end {
            self.undone += self.ledger.reach_end(self.committed);
            if mistake == Mistake::SweepsEarly {
                self.ledger.reach_end(self.committed);
            }
            self.end = self.topic.len();
        }
        for &message in self.topic[self.offset..self.end].iter().take(BATCH) {
            let may_pass = self.ledger.may_pass(mark(message));
            assert_eq!(self.ledger.pass(mark(message)), may_pass);
            if !may_pass {
                self.unconfirmed.push(message);
                if mistake != Mistake::ForgetsDurable {
                    self.ledger.note_durable(mark(message));
                }
                if mistake == Mistake::NeverRepeats {
                    self.ledger.newest.clear();
                }
            }
            self.offset += 1;
        }
    }

    fn flush(&mut self) {
        self.received.append(&mut self.unconfirmed);
        self.ledger.confirm();
        self.stored = self.offset;
    }

    /// The destination keeps any of the messages that it had not confirmed.
    fn fail(&mut self, rng: &mut Rng, mistake: Mistake) {
        self.received.extend(self.unconfirmed.drain(..).filter(|_| rng.below(2) == 0));
        if mistake == Mistake::TrustsUnconfirmed {
            self.ledger.confirm();
        }
        self.ledger.reopen();
        self.offset = self.stored;
    }

    /// Brings everything that is published to the destination.
    fn settle(&mut self, mistake: Mistake) {
        for _ in 0..3 {
            (0..4).for_each(|_| self.checkpoint());
            for _ in 0..self.published as usize / BATCH + 4 {
                self.forward(mistake);
                self.read(mistake);
            }
        }
        self.flush();
    }

    /// Whether a message has come again although its publisher's previous record was not an older one.
    fn has_needless_repeat(&self) -> bool {
        let (mut seen, mut last) = (BTreeSet::new(), [0; 3]);
        self.received.iter().any(|&message| {
            let previous = std::mem::replace(&mut last[message as usize % 3], message);
            !seen.insert(message) && previous >= message
        })
    }

    /// Whether a publisher's last record is a durable message, and not its latest. An undone one cannot be taken back.
    fn ends_stale(&self) -> bool {
        (0..3).any(|publisher| {
            let last = |messages: &[u64]| messages.iter().copied().rfind(|message| message % 3 == publisher);
            last(&self.received).is_some_and(|it| self.topic.contains(&it) && Some(it) != last(&self.topic))
        })
    }
}

fn run(rng: &mut Rng, faults: Faults, mistake: Mistake) -> Result<World, String> {
    let (ahead_max, behind_max) = (1 + rng.below(60) as usize, 1 + rng.below(30) as usize);
    let ledger = || Ledger { ahead_max, behind_max, ..Ledger::default() };
    let mut world = World { ledger: ledger(), ..World::default() };
    // Each run has its own speeds, so that either way may be far ahead of the other.
    let weights = [60, 8, 40, 40, 10, 2, 2, 2, 1].map(|most| 1 + rng.below(most));
    let steps = Vec::from_iter(weights.iter().enumerate().flat_map(|(step, weight)| vec![step; *weight as usize]));
    for _ in 0..STEPS {
        match steps[rng.below(steps.len() as u64) as usize] {
            0 => world.publish(),
            1 => world.checkpoint(),
            2 => world.forward(mistake),
            3 => world.read(mistake),
            4 => world.flush(),
            5 if rng.below(2) == 0 => world.subscription = None,
            5 => world.subscription.iter_mut().for_each(|queue| queue.retain(|_| rng.below(2) == 0)),
            6 if faults != Faults::None => world.recover(),
            7 if faults == Faults::All => world.fail(rng, mistake),
            8 if faults == Faults::All => {
                world.fail(rng, mistake);
                (world.ledger, world.subscription) = (ledger(), None);
            }
            _ => {}
        }
        assert!(world.ledger.ahead.len() < ahead_max + BATCH && world.ledger.behind.len() <= behind_max);
    }
    world.settle(mistake);
    let (received, durable) = (BTreeSet::from_iter(&world.received), BTreeSet::from_iter(&world.topic));
    let undone = received.difference(&durable).count() as u64;
    let problems = [
        (!durable.is_subset(&received), "a durable message is missing"),
        (faults != Faults::All && world.has_needless_repeat(), "a message was sent twice"),
        (world.ends_stale(), "a publisher's last record is stale"),
        (faults != Faults::All && world.undone != undone, "the count of undone messages is wrong"),
        (!world.ledger.ahead.is_empty() || !world.ledger.newest.is_empty(), "the ledger keeps a message for ever"),
    ];
    match problems.into_iter().find(|(holds, _)| *holds) {
        Some((_, problem)) => Err(format!("{problem} (RINGFLEET_SEED={})", ringfleet_seed::seed())),
        None => Ok(world),
    }
}

#[test]
fn no_durable_message_is_missing_the_latest_comes_last_and_none_repeats_needlessly() {
    let mut rng = Rng::seeded();
    for faults in [Faults::None, Faults::Recoveries, Faults::All] {
        let worlds = Vec::from_iter((0..RUNS).map(|_| run(&mut rng, faults, Mistake::None).unwrap()));
        let sum = |count: fn(&World) -> u64| worlds.iter().map(count).sum::<u64>();
        let (live, received) = (sum(|it| it.live), sum(|it| it.received.len() as u64));
        assert!(live > received / 10 && live < received, "{live} of {received} messages were sent live");
        assert_eq!(sum(|it| it.undone) > 0, faults != Faults::None);
    }
}

#[test]
fn contrast_each_mistake_is_found() {
    for (mistake, faults, expected) in [
        (Mistake::TrustsUnconfirmed, Faults::All, "is missing"),
        (Mistake::SweepsEarly, Faults::None, "sent twice"),
        (Mistake::ForgetsDurable, Faults::None, "sent twice"),
        (Mistake::NeverRepeats, Faults::None, "is stale"),
        (Mistake::KeepsRepeating, Faults::None, "sent twice"),
    ] {
        let mut rng = Rng::seeded();
        let mut problems = (0..RUNS).filter_map(|_| run(&mut rng, faults, mistake).err());
        assert!(problems.any(|problem| problem.contains(expected)), "no run says: {expected}");
    }
}
