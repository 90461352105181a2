//! Holds a device's ingress back until its workers have routes to every set that the node knows (C3, C7).
//!
//! A frame waits for the view that its sender has seen, but workers adopt the routes of that view later. A handler that ran in between
//! could send to a set that the sender knew, and its message would be a dead letter.
//!
//! ```text
//!   None --a message waits--> Waiting --NEW_SET_TIMEOUT_MS--> Overdue --NEW_SET_FLUSH_MS--> Expired
//! ```
//! The flush of the routes ends the wait in any state. From `Overdue` on, the routes are committed although assignments or a return of
//! the rings are under way, because those may take seconds. Shards that cannot have direct routes yet get them later, through `detours`.
//!
//! **Starvation (C9).** The flush needs room in the agent's channels, which may need this ingress to move. So one wait is `Expired` before
//! any worker sheds. CPU workers have the routes by then. A GPU adopts them only after the previous commit's flush, and a group of GPUs
//! makes a commit of its own for each new set. So on a GPU whose flush takes longer than the wait, such a dead letter remains possible.
//!
//! A set that arrives during a wait shares its deadline. One that arrives between `Expired` and the next poll starts a second wait with no
//! ingress in between, and a node whose queue memory is full may then shed.

use ringfleet_abi::SetId;
use ringfleet_proto::now::{NS_PER_MS, Now};

use super::{DeviceState, Residence};
use crate::effects::Effects;
use crate::limits::{NEW_SET_FLUSH_MS, NEW_SET_TIMEOUT_MS};

/// How long a device's ingress has waited. It counts only while the device lacks routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    None,
    Waiting { until_ns: u64 },
    Overdue { until_ns: u64 },
    Expired,
}

impl DeviceState {
    #[inline]
    fn lacks_routes(&self) -> bool {
        !self.new_sets.is_empty() || !self.unflushed_sets.is_empty()
    }

    pub(super) fn add_new_set(&mut self, set: SetId) {
        if !self.lacks_routes() || self.wait == Wait::Expired {
            self.wait = Wait::None;
        }
        self.new_sets.push(set);
    }

    /// Whether the device's ingress must wait. The first message that waits starts the timeout.
    #[inline]
    pub(super) fn holds_ingress(&mut self, now: Now) -> bool {
        if !self.lacks_routes() {
            return false;
        }
        if self.wait == Wait::None && self.workers.iter().any(|queue| queue.pending() > 0) {
            self.wait = Wait::Waiting { until_ns: now.mono_ns + NEW_SET_TIMEOUT_MS * NS_PER_MS };
        }
        self.wait != Wait::Expired
    }

    /// Whether the routes of the device's new sets may not wait any longer.
    pub(super) fn is_overdue(&self) -> bool {
        !self.new_sets.is_empty() && matches!(self.wait, Wait::Overdue { .. } | Wait::Expired)
    }

    fn wait_due_ns(&self) -> Option<u64> {
        match self.wait {
            Wait::Waiting { until_ns } | Wait::Overdue { until_ns } => self.lacks_routes().then_some(until_ns),
            Wait::None | Wait::Expired => None,
        }
    }
}

impl Residence {
    /// When [`Residence::advance_waits`] has something to do.
    pub fn waits_due_ns(&self) -> Option<u64> {
        self.devices.iter().filter_map(DeviceState::wait_due_ns).min()
    }

    pub fn advance_waits(&mut self, now: Now, effects: &mut Effects) {
        for port in &mut self.devices {
            if port.wait_due_ns().is_some_and(|due_ns| due_ns <= now.mono_ns) {
                port.wait = match port.wait {
                    Wait::Waiting { .. } => Wait::Overdue { until_ns: now.mono_ns + NEW_SET_FLUSH_MS * NS_PER_MS },
                    _ => Wait::Expired,
                };
            }
        }
        if self.devices.iter().any(DeviceState::is_overdue) {
            self.commit_routes(effects);
            self.report_applied(effects);
        }
    }
}
