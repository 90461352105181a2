//! Where a device has spent its time since it started. Workers estimate that from samples, all the time; see `docs/internals/devices.md`.

use std::collections::BTreeMap;

use ringfleet_abi::hash::fnv1a32;
pub use ringfleet_kernels::layout::Phase;
use ringfleet_kernels::layout::TIMED_HANDLERS;

/// The most activities that pass from a device process to its agent. Handlers sort last, so only they can be left out.
pub const ACTIVITIES_MAX: usize = TIMED_HANDLERS + 32;

/// What the process of a GPU does beside the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostPhase {
    /// Tells the workers of changed sets, shards and routes.
    Announce,
    /// Orders and reads a shadow.
    Checkpoint,
    /// Reads the workers' counters.
    Counters,
    /// Queues packed runs for the copy engine.
    Runs,
    /// Replaces the kernel.
    Swap,
    /// Captures or restores a shard.
    Transfer,
    /// Uploads a shared table.
    Upload,
}

impl HostPhase {
    /// All, by their numbers.
    pub const ALL: [Self; 7] =
        [Self::Announce, Self::Checkpoint, Self::Counters, Self::Runs, Self::Swap, Self::Transfer, Self::Upload];

    /// Its label in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["announce", "checkpoint", "counters", "runs", "swap", "transfer", "upload"][self as usize]
    }
}

/// Of a copy between the host and a GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// Into the GPU.
    ToDevice,
    /// Out of it.
    ToHost,
}

impl Direction {
    /// All, by their numbers.
    pub const ALL: [Self; 2] = [Self::ToDevice, Self::ToHost];

    /// Its label in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["to_device", "to_host"][self as usize]
    }
}

/// Something that takes time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// All the time of all workers, busy or not, up to the moment of the profile.
    Elapsed,
    /// A part of the workers' rounds.
    Phase(Phase),
    /// Work of the host.
    Host(HostPhase),
    /// Copies.
    Copy(Direction),
    /// A part of [`Phase::Handle`].
    Handler {
        /// [`fnv1a32`] of the actor type's name.
        actor_type: u32,
        /// Of its message.
        kind: u16,
    },
}

impl Activity {
    /// The handler of the named type for a kind of message.
    #[must_use]
    pub fn handler(actor_type: &str, kind: u16) -> Self {
        Self::Handler { actor_type: fnv1a32(actor_type.as_bytes()), kind }
    }

    /// One word. That of a handler is also what `kernels/device/timing.cuh` writes.
    #[must_use]
    pub fn encode(self) -> u64 {
        match self {
            Self::Handler { actor_type, kind } => 1 << 48 | u64::from(actor_type) << 16 | u64::from(kind),
            Self::Elapsed => 2 << 48,
            Self::Phase(phase) => 3 << 48 | phase as u64,
            Self::Host(phase) => 4 << 48 | phase as u64,
            Self::Copy(direction) => 5 << 48 | direction as u64,
        }
    }

    /// `None` for a word that [`Activity::encode`] does not make.
    #[must_use]
    pub fn decode(word: u64) -> Option<Self> {
        let number = usize::from(word as u16);
        let activity = match word >> 48 {
            1 => Self::Handler { actor_type: (word >> 16) as u32, kind: word as u16 },
            2 => Self::Elapsed,
            3 => Self::Phase(*Phase::ALL.get(number)?),
            4 => Self::Host(*HostPhase::ALL.get(number)?),
            5 => Self::Copy(*Direction::ALL.get(number)?),
            _ => return None,
        };
        (activity.encode() == word).then_some(activity)
    }
}

/// What an activity has taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spent {
    /// Its time.
    pub ns: u64,
    /// The number of copies; 0 for other activities.
    pub copies: u64,
    /// Their size.
    pub bytes: u64,
}

impl Spent {
    /// Time alone.
    #[must_use]
    pub fn ns(ns: u64) -> Self {
        Self { ns, ..Self::default() }
    }
}

/// Totals by activity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile(BTreeMap<Activity, Spent>);

impl Profile {
    /// Adds to an activity's total.
    pub fn add(&mut self, activity: Activity, spent: Spent) {
        let total = self.0.entry(activity).or_default();
        // A device process may have written anything.
        total.ns = total.ns.saturating_add(spent.ns);
        total.copies = total.copies.saturating_add(spent.copies);
        total.bytes = total.bytes.saturating_add(spent.bytes);
    }

    /// An activity's total.
    #[must_use]
    pub fn of(&self, activity: Activity) -> Spent {
        self.0.get(&activity).copied().unwrap_or_default()
    }

    /// All totals, in the order of their activities.
    pub fn iter(&self) -> impl Iterator<Item = (Activity, Spent)> {
        self.0.iter().map(|(activity, spent)| (*activity, *spent))
    }
}

impl Extend<(Activity, Spent)> for Profile {
    fn extend<I: IntoIterator<Item = (Activity, Spent)>>(&mut self, totals: I) {
        totals.into_iter().for_each(|(activity, spent)| self.add(activity, spent));
    }
}
