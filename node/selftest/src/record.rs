//! Everything about a lap that must be the same on every device. Timestamps and ring positions are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ringfleet_abi::{Envelope, SetId, WorkerCounters};
use ringfleet_device::image::Contents;

use crate::outcome::Difference;
use crate::set::name_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    /// `of` names the image that the state is from.
    State {
        of: &'static str,
        set: u16,
        key: u64,
    },
    Header {
        set: u16,
        key: u64,
        number: u32,
    },
    Payload {
        set: u16,
        key: u64,
        number: u32,
    },
    Verdicts {
        set: u16,
        key: u64,
    },
    Figure(&'static str),
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::State { of, set, key } => write!(f, "{of} of {} {key}", name_of(set)),
            Self::Header { set, key, number } => write!(f, "header of reply slot {number} of {} {key}", name_of(set)),
            Self::Payload { set, key, number } => write!(f, "reply slot {number} of {} {key}", name_of(set)),
            Self::Verdicts { set, key } => write!(f, "verdicts of {} {key}", name_of(set)),
            Self::Figure(name) => f.write_str(name),
        }
    }
}

/// The results of one lap on one device.
#[derive(Debug, Default)]
pub(crate) struct Record {
    items: BTreeMap<Item, Vec<u8>>,
    /// Slots that each actor has sent to the host.
    sent: BTreeMap<(u16, u64), u32>,
}

impl Record {
    /// Adds a slot of the egress. An actor's replies are numbered in their order (C3).
    pub(crate) fn add_slot(&mut self, slot: &Envelope) {
        let (set, key) = (slot.from_set, slot.from_key);
        if let Some((verdict, body)) = slot.as_verdict() {
            let words = [verdict as u64, body.fault.into(), slot.fault_site().into()];
            self.items.entry(Item::Verdicts { set, key }).or_default().extend(bytemuck::bytes_of(&words));
            return;
        }
        let sent = self.sent.entry((set, key)).or_default();
        let number = std::mem::replace(sent, *sent + 1);
        let header = [slot.to_key, slot.to_set.into(), slot.kind.into(), slot.flags().bits().into()];
        self.items.insert(Item::Header { set, key, number }, bytemuck::bytes_of(&header).to_vec());
        self.items.insert(Item::Payload { set, key, number }, slot.payload().to_vec());
    }

    pub(crate) fn add_states(&mut self, of: &'static str, set: SetId, contents: &Contents) {
        let item = |key| Item::State { of, set: set.0, key };
        self.items.extend(contents.actors().map(|(actor, state)| (item(actor.key), state.to_vec())));
    }

    pub(crate) fn add_figure(&mut self, name: &'static str, value: u64) {
        self.items.insert(Item::Figure(name), value.to_le_bytes().to_vec());
    }

    /// Compares the subject's record with this one, the reference's.
    pub(crate) fn compare(&self, subject: &Self) -> Result<(), Difference> {
        if self.items == subject.items {
            return Ok(());
        }
        let all: BTreeSet<&Item> = self.items.keys().chain(subject.items.keys()).collect();
        let mut differing = all.into_iter().filter(|item| self.items.get(item) != subject.items.get(item));
        let Some(item) = differing.next() else { return Ok(()) };
        let (expected, found) = (self.items.get(item), subject.items.get(item));
        let equal_words = expected.zip(found).map_or(0, |(expected, found)| {
            expected.chunks(8).zip(found.chunks(8)).take_while(|(one, other)| one == other).count()
        });
        let show = |bytes: Option<&Vec<u8>>| match bytes.and_then(|bytes| bytes.chunks(8).nth(equal_words)) {
            Some(word) => word.iter().rev().fold("0x".to_owned(), |text, byte| format!("{text}{byte:02x}")),
            None => "nothing".to_owned(),
        };
        Err(Difference {
            place: format!("{item}, byte {}", 8 * equal_words),
            expected: show(expected),
            found: show(found),
            count: 1 + differing.count() as u64,
        })
    }
}

/// The counters that only rise, and that an idle device has in common with any other after the same input (C7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals([u64; 7]);

impl Totals {
    const NAMES: [&str; 7] = ["handled", "dead", "failed", "sent", "received", "acknowledged", "outgoing"];

    pub(crate) fn of(all: &WorkerCounters) -> Self {
        // How many messages merge depends on the batches.
        let handled = all.handled.wrapping_add(all.merged);
        let dead = all.dead.iter().fold(0, |sum: u64, count| sum.wrapping_add(*count));
        Self([handled, dead, all.failures, all.sent, all.ingress_in, all.ingress_done, all.egress_out])
    }

    pub(crate) fn handled(self) -> u64 {
        self.0[0]
    }

    /// The counters after so many tells from the host, each of which leads to `steps` handler calls in a chain.
    pub(crate) fn after_chains(self, chains: u64, steps: u64) -> Self {
        let added = [chains * steps, 0, 0, chains * (steps - 1), chains, chains, 0];
        Self(std::array::from_fn(|at| self.0[at] + added[at]))
    }

    /// The first counter for which `differs(expected, found)` holds.
    pub(crate) fn difference(self, found: Self, differs: fn(&u64, &u64) -> bool) -> Option<Difference> {
        let at = (0..Self::NAMES.len()).find(|at| differs(&self.0[*at], &found.0[*at]))?;
        Some(Difference {
            place: format!("counter of {} messages", Self::NAMES[at]),
            expected: self.0[at].to_string(),
            found: found.0[at].to_string(),
            count: 1,
        })
    }
}
