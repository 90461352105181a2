//! The node's lease, which fences it when the coordinator may have given its shards away (C2).
//!
//! After the lease ends, the node accepts, sends and answers nothing. It keeps everything, and a renewal continues where it stopped.
//! Frames carry the lease's end by the wall clock, so a receiver refuses a frame that a paused process sends late. Devices get the
//! same deadline on the monotonic clock, which they share with the agent.

use ringfleet_abi::Control;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_proto::now::{NS_PER_MS, Now};

#[derive(Debug, Default)]
pub(crate) struct Lease {
    end_ns: u64,
    end_wall_ms: u64,
    is_revoked: bool,
}

impl Lease {
    pub fn renew(&mut self, end_ns: u64, end_wall_ms: u64) {
        (self.end_ns, self.end_wall_ms) = (end_ns, end_wall_ms);
    }

    /// Fences this incarnation for good: no renewal undoes it.
    pub fn revoke(&mut self) {
        self.is_revoked = true;
    }

    pub fn is_revoked(&self) -> bool {
        self.is_revoked
    }

    #[inline]
    pub fn is_over(&self, now: Now) -> bool {
        if is_on(Mutant::LeaseByWallClock) {
            return self.is_revoked || now.wall_ms >= self.end_wall_ms;
        }
        self.is_revoked || now.mono_ns >= self.end_ns && !(is_on(Mutant::NoFence) && self.end_ns > 0)
    }

    pub fn end_ns(&self) -> u64 {
        self.end_ns
    }

    pub fn end_wall_ms(&self) -> u64 {
        self.end_wall_ms
    }

    /// The control that gives a device the deadline.
    pub fn control(&self) -> Control {
        let by_wall = is_on(Mutant::LeaseByWallClock);
        Control::Lease { deadline_ns: if by_wall { self.end_wall_ms * NS_PER_MS } else { self.end_ns } }
    }
}
