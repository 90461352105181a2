//! The table of paths. A lap must make the same calls on every device, whatever it observes there.

mod messages;
mod python;
mod state;
mod wide;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{Envelope, RestartMode};
use ringfleet_actor::loaded::ActorType;
use ringfleet_probes::clerk::Clerk;
use ringfleet_probes::courier::Courier;
use ringfleet_probes::relay::{Hop, Relay};
use ringfleet_probes::wide::{Depot, Field};

use crate::outcome::Step;
use crate::rig::Rig;
use crate::set::Set;

/// The devices that have a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Every device.
    Nothing,
    /// A GPU.
    Gpu,
    /// CPU workers, or a GPU whose warp path is on.
    HotPath,
    /// CPU workers, or a GPU that is not in safe mode.
    Shadows,
    /// A GPU that is not in safe mode.
    LongRuns,
    /// A GPU whose workers steal.
    Stealing,
    /// A group of GPUs.
    Group,
}

/// One path through a device, with the workload that takes it.
#[derive(Debug)]
pub struct Path {
    /// Its name on the command line and in reports.
    pub name: &'static str,
    /// The devices that have it.
    pub needs: Needs,
    /// The unit of the count that a lap returns.
    pub(crate) evidence: &'static str,
    /// The largest lap, as a power of 4. With 1 there is only one lap.
    pub(crate) scale_max: u64,
    /// Its sets, given the number of the subject's workers, or 2 if that is less.
    pub(crate) sets: fn(u16) -> Vec<Set>,
    pub(crate) lap: fn(&mut Rig<'_>, Lap<'_>) -> Step<u64>,
    /// What gives the path a rate, after its laps.
    pub(crate) chain: Option<Chain>,
}

/// Adds a tell to a key of the path's first set. With a seed, it leads to so many handler calls, one after the other.
pub(crate) type Chain = fn(Set, &mut Vec<Envelope>, u64, u64, u32);

impl Path {
    /// The types of the optimised kernel that the path waits for, in the kernel's order.
    #[must_use]
    pub fn types(&self) -> Vec<ActorType> {
        let mut sets = (self.sets)(2);
        sets.sort_by_key(|set| set.id().0);
        sets.into_iter().map(Set::actor_type).collect()
    }
}

/// The parameters of one lap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lap<'a> {
    pub(crate) sets: &'a [Set],
    /// From 0.
    pub(crate) number: u32,
    /// The size, in multiples of the first lap's.
    pub(crate) scale: u64,
}

impl Lap<'_> {
    /// Pseudo-random bits that differ from lap to lap.
    fn bits(self, index: u64) -> u64 {
        mix64((u64::from(self.number) + 1) << 40 | index)
    }

    /// Starts `count` hops of 16 steps each through a dense set, at the keys below `first_keys` in turn.
    fn hops(self, set: Set, count: u64, first_keys: u64) -> Vec<Envelope> {
        let (mut slots, keys) = (Vec::new(), set.count() as u32);
        (0..count).for_each(|at| set.tell(&mut slots, at % first_keys, &Hop { seed: self.bits(at), keys, ttl: 15 }));
        slots
    }
}

/// Short messages between all workers, asks and a fault. The start check runs this path alone, without a rate.
pub const PLAIN: Path = Path {
    name: "plain",
    needs: Needs::Nothing,
    evidence: "messages at the least busy worker",
    scale_max: 256,
    sets: |workers| vec![Set::dense::<Relay>(workers, 64)],
    lap: messages::plain,
    chain: None,
};

/// All paths. Those with the same types share a kernel.
pub const PATHS: &[Path] = &[
    Path { chain: Some(messages::hop), ..PLAIN },
    Path {
        name: "runs",
        needs: Needs::Gpu,
        evidence: "replies in packed runs",
        scale_max: 16,
        sets: |_| vec![Set::dense::<Relay>(2, 1024)],
        lap: messages::runs,
        chain: None,
    },
    Path {
        name: "overflow",
        needs: Needs::Nothing,
        evidence: "messages beyond the fixed spill",
        scale_max: 1,
        sets: |_| vec![Set::dense::<Relay>(2, 1024)],
        lap: messages::overflow,
        chain: None,
    },
    Path {
        name: "growth",
        needs: Needs::Nothing,
        evidence: "bytes of growth",
        scale_max: 16,
        sets: |_| vec![Set::hashed::<Relay>(2)],
        lap: state::growth,
        chain: None,
    },
    Path {
        name: "hot",
        needs: Needs::HotPath,
        evidence: "messages merged at a hot actor",
        scale_max: 64,
        sets: |_| vec![Set::dense::<Relay>(2, 256)],
        lap: messages::hot,
        chain: None,
    },
    Path {
        name: "swap",
        needs: Needs::Gpu,
        evidence: "swaps with messages in flight",
        scale_max: 1,
        sets: |workers| vec![Set::dense::<Relay>(workers, 64)],
        lap: state::swap,
        chain: None,
    },
    Path {
        name: "long",
        needs: Needs::Nothing,
        evidence: "slots beyond one per handler call",
        scale_max: 64,
        sets: |workers| vec![Set::dense::<Courier>(workers, 8)],
        lap: messages::long,
        chain: None,
    },
    Path {
        name: "long-runs",
        needs: Needs::LongRuns,
        evidence: "slots of long replies in packed runs",
        scale_max: 16,
        sets: |_| vec![Set::dense::<Courier>(2, 256)],
        lap: messages::long_runs,
        chain: None,
    },
    Path {
        name: "timers",
        needs: Needs::Nothing,
        evidence: "timers fired",
        scale_max: 64,
        sets: |_| vec![Set::dense::<Clerk>(2, 1024)],
        lap: messages::timers,
        chain: None,
    },
    Path {
        name: "combiners",
        needs: Needs::Nothing,
        evidence: "messages merged at the sender",
        scale_max: 256,
        sets: |_| vec![Set::dense::<Clerk>(2, 512)],
        lap: messages::combiners,
        chain: None,
    },
    Path {
        name: "skip",
        needs: Needs::Nothing,
        evidence: "messages skipped",
        scale_max: 16,
        sets: |_| vec![Set { restart: RestartMode::Skip { topic: 1 }, ..Set::dense::<Clerk>(2, 64) }],
        lap: state::skip,
        chain: None,
    },
    Path {
        name: "tables",
        needs: Needs::Nothing,
        evidence: "rows read",
        scale_max: 64,
        sets: |workers| vec![Set::dense::<Clerk>(workers, 64)],
        lap: state::tables,
        chain: None,
    },
    Path {
        name: "models",
        needs: Needs::Nothing,
        evidence: "scores",
        scale_max: 64,
        sets: |workers| vec![Set::dense::<Clerk>(workers, 64)],
        lap: state::models,
        chain: None,
    },
    Path {
        name: "python",
        needs: Needs::Nothing,
        evidence: "payments scored",
        scale_max: 16,
        sets: |workers| vec![Set::uploaded(workers, 64)],
        lap: python::payments,
        chain: Some(python::spree),
    },
    Path {
        name: "undo",
        needs: Needs::Nothing,
        evidence: "changes of a large state undone",
        scale_max: 16,
        sets: |_| vec![Set { restart: RestartMode::Skip { topic: 1 }, ..Set::uploaded(2, 64) }],
        lap: python::undo,
        chain: None,
    },
    Path {
        name: "shadows",
        needs: Needs::Shadows,
        evidence: "actors read from shadows",
        scale_max: 64,
        sets: |workers| vec![Set::dense::<Clerk>(workers, 64)],
        lap: state::shadows,
        chain: None,
    },
    Path {
        name: "transfers",
        needs: Needs::Nothing,
        evidence: "timers restored",
        scale_max: 16,
        sets: |_| vec![Set::dense::<Clerk>(2, 1024)],
        lap: state::transfers,
        chain: None,
    },
    Path {
        name: "wide",
        needs: Needs::Nothing,
        evidence: "wide invocations",
        scale_max: 16,
        sets: |workers| vec![Set::dense::<Field>(workers, 2), Set::dense::<Depot>(2, 8)],
        lap: wide::loops,
        chain: None,
    },
    Path {
        name: "bulk",
        needs: Needs::Nothing,
        evidence: "bulk messages",
        scale_max: 64,
        sets: |_| vec![Set::dense::<Field>(1, 1), Set::dense::<Depot>(2, 4)],
        lap: wide::bulk,
        chain: None,
    },
    Path {
        name: "stealing",
        needs: Needs::Stealing,
        evidence: "stolen chunks",
        scale_max: 256,
        sets: |_| vec![Set::dense::<Field>(1, 4), Set::dense::<Depot>(1, 1)],
        lap: wide::stealing,
        chain: None,
    },
    Path {
        name: "group",
        needs: Needs::Group,
        evidence: "messages to the least busy GPU, after a peer copy",
        scale_max: 256,
        sets: |workers| vec![Set::dense::<Relay>(workers, 64)],
        lap: state::group,
        chain: None,
    },
];
