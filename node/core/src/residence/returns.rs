//! The routes of a device while it returns what is in its rings (C3). `backlog` says when, and takes the messages.
//!
//! ```text
//!   Off --ReturnRings(on), Route(every shard, egress), RouteCommit(v)--> On(v) --RouteFlushed(v), ReturnRings(off), RouteCommit(w)--> Ending(w)
//!    ^                                                                                                                                    |
//!    +---------------------------------------------------------RouteFlushed(w)-----------------------------------------------------------+
//! ```
//! Once a worker has returned a message, it must handle no later one of that sender from its ring. So every shard is routed through the
//! agent, and direct routes open again (`detours`) only when all workers have stopped returning.
//!
//! Flushes before `v` are not passed on. Whoever waits for one counts on its messages being handled or in a channel, and returned
//! messages enter their channels at `v`.

use ringfleet_abi::{Control, DeviceIndex, RouteTarget};
use ringfleet_proto::now::NS_PER_MS;

use super::Residence;
use crate::effects::Effects;
use crate::limits::RINGS_TIMEOUT_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Return {
    Off,
    /// The device returns messages until this route version is flushed.
    On(u64),
    /// The return is over, but some workers may not know that until this route version is flushed.
    Ending(u64),
}

impl Residence {
    /// Whether the device's egress may have returned messages.
    #[inline]
    pub fn is_returning(&self, device: DeviceIndex) -> bool {
        matches!(self.devices[usize::from(device.0)].returning, Return::On(_))
    }

    pub fn is_any_returning(&self) -> bool {
        self.devices.iter().any(|port| matches!(port.returning, Return::On(_)))
    }

    /// Whether the device has committed routes that it has not flushed.
    pub fn owes_flush(&self, device: DeviceIndex) -> bool {
        let port = &self.devices[usize::from(device.0)];
        port.flushed < port.version
    }

    /// Notes whether somebody waits for a device's rings. Returns whether that has lasted too long without a flush.
    pub fn are_rings_late(&mut self, device: DeviceIndex, is_awaited: bool, now_ns: u64) -> bool {
        let is_awaited = is_awaited && !self.is_returning(device);
        let port = &mut self.devices[usize::from(device.0)];
        let before = port.awaited_flush.filter(|&(flushed, _)| flushed == port.flushed);
        port.awaited_flush = is_awaited.then(|| before.unwrap_or((port.flushed, now_ns)));
        port.awaited_flush.is_some_and(|(_, since_ns)| since_ns + RINGS_TIMEOUT_MS * NS_PER_MS <= now_ns)
    }

    /// Stops timing all devices and workers, because no move, checkpoint or deletion waits for them.
    pub fn end_watches(&mut self) {
        self.devices.iter_mut().for_each(|port| port.awaited_flush = None);
        self.all_queues().for_each(|queue| queue.watch = None);
    }

    /// Makes a device return the messages in its rings. A commit must follow.
    pub fn begin_return(&mut self, device: DeviceIndex, effects: &mut Effects) {
        self.submit(device, Control::ReturnRings { is_on: true }, effects);
        let version = self.request_flush(device, effects);
        for slot in 0..self.residents.len() as u32 {
            let resident = self.residents[slot as usize].as_mut();
            let Some(resident) = resident.filter(|resident| resident.device == device && resident.routed) else {
                continue;
            };
            resident.routed = false;
            let shard = resident.shard;
            self.devices[usize::from(device.0)].detours.add(slot);
            self.route(device, shard, RouteTarget::Egress, effects);
        }
        self.devices[usize::from(device.0)].returning = Return::On(version);
    }

    /// Takes a device's flush before anybody else does. Returns whether it may be passed on.
    pub fn return_flushed(&mut self, device: DeviceIndex, flushed: u64, effects: &mut Effects) -> bool {
        let next = match self.devices[usize::from(device.0)].returning {
            Return::On(version) if flushed < version => return false,
            Return::On(_) => {
                self.submit(device, Control::ReturnRings { is_on: false }, effects);
                Return::Ending(self.request_flush(device, effects))
            }
            Return::Ending(version) if flushed < version => Return::Ending(version),
            Return::Ending(_) | Return::Off => Return::Off,
        };
        self.devices[usize::from(device.0)].returning = next;
        true
    }
}
