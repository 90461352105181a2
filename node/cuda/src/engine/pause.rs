//! Pauses of the kernel, in which its code or its peers change (C2, C7, C9).
//!
//! ```text
//!   running ── stop word ──> Stopping ── all workers have ended ──> change, launch ─┬─ swap ──────────────────────────> running
//!                                                                                   └─ peers ─> Adopting ── by all ──> running
//! ```
//!
//! A worker stops only between two rounds, and a legal round can take minutes. So neither state has a deadline or blocks the control thread:
//! the agent's watchdog tells a slow worker from a hung one. The caller submits and advances nothing while the kernel is pausing.

use std::mem::offset_of;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use ringfleet_abi::WorkerIndex;
use ringfleet_device::profile::HostPhase;
use ringfleet_kernels::layout::DevicePage;

use super::CudaEngine;
use crate::code::{Made, Tier};
use crate::error::CudaError;
use crate::kernel::Loaded;
use crate::trial::{StartCheck, Trial};
use crate::{peers, port};

/// How long the control thread spins for a state to end. Most end sooner, and a sleep would lengthen the pause.
const SPIN_NS: u64 = 2_000_000;
/// How long [`CudaEngine::await_pause`] waits, and how often it looks.
const AWAIT_MS_MAX: u64 = 300_000;
const AWAIT_LOOK: Duration = Duration::from_micros(200);

/// What is done while no kernel runs.
#[derive(Debug)]
pub(super) enum Change {
    Swap(Made),
    Close { peer: u32 },
    Open { peer: u32, file: OwnedFd, bytes: u64 },
}

#[derive(Debug)]
enum State {
    Stopping(Change),
    /// The kernel runs again, and each worker closes or opens its rings as it adopts this version of the tables.
    Adopting(u32, Changed),
}

/// A pause that is under way.
#[derive(Debug)]
pub(super) struct Pause {
    state: State,
    since_ns: u64,
}

/// The outcome of a pause. After an error in it the device goes on as it was.
#[derive(Debug)]
pub enum Changed {
    /// A line for the log, or why the new code did not load or failed its check.
    Swapped(Result<String, CudaError>),
    /// The rings with a peer are closed.
    Closed {
        /// The messages that were sent there less those that were taken from there, since the rings were opened (C7).
        given: i64,
    },
    /// The rings with this peer are open, or why it stays absent.
    Opened(u32, Result<(), CudaError>),
}

impl CudaEngine {
    /// Whether a pause has begun and [`CudaEngine::poll_pause`] has not given its outcome.
    #[must_use]
    pub fn is_pausing(&self) -> bool {
        self.pause.is_some()
    }

    /// Whether the kernel has been told to end for a pause.
    #[must_use]
    pub fn is_stopping_for_pause(&self) -> bool {
        matches!(self.pause, Some(Pause { state: State::Stopping(_), .. }))
    }

    /// Begins to close the rings with another device of the group, and to let go of its memory: after that nothing that it writes here is
    /// taken (C2). Gives the outcome if no pause is needed.
    pub fn close_peer(&mut self, peer: u32) -> Result<Option<Changed>, CudaError> {
        if !self.resident.memory.peers.contains_key(&peer) {
            return Ok(Some(Changed::Closed { given: 0 }));
        }
        self.begin_pause(Change::Close { peer }).map(|()| None)
    }

    /// Begins to map the memory of a device that was absent, and to open the rings with it. Gives the outcome if no pause is needed.
    pub fn open_peer(&mut self, peer: u32, file: OwnedFd, bytes: u64) -> Result<Option<Changed>, CudaError> {
        if self.resident.memory.params.absent.unbounded_shr(peer) & 1 == 0 {
            return Ok(Some(Changed::Opened(peer, Err(CudaError::Fabric(format!("device {peer} is not absent"))))));
        }
        self.begin_pause(Change::Open { peer, file, bytes }).map(|()| None)
    }

    pub(super) fn begin_pause(&mut self, change: Change) -> Result<(), CudaError> {
        assert!(self.pause.is_none(), "C9: one pause at a time");
        self.pause = Some(Pause { state: State::Stopping(change), since_ns: self.clock.monotonic_ns() });
        // Not the word that the agent writes: it may want the device to stop just now.
        self.resident.memory.device_page.write(offset_of!(DevicePage, stop), &[1_u32], &self.resident.copy)
    }

    /// Carries a pause on, and gives its outcome when it is over.
    ///
    /// # Errors
    /// The driver's: nothing runs any more.
    pub fn poll_pause(&mut self) -> Result<Option<Changed>, CudaError> {
        let is_swap = matches!(self.pause, Some(Pause { state: State::Stopping(Change::Swap(_)), .. }));
        let _phase = is_swap.then(|| self.profiler.begin(HostPhase::Swap));
        while let Some(Pause { state, since_ns }) = self.pause.take() {
            let has_ended = self.has_ended()?;
            let state = match state {
                State::Stopping(Change::Swap(made)) if has_ended => return self.swap(made, since_ns).map(Some),
                State::Stopping(Change::Close { peer }) if has_ended => {
                    let (page, mut given) = (&self.resident.memory.device_page, [0_i64]);
                    page.read(given_at(peer), &mut given, &self.resident.copy)?;
                    peers::detach(&mut self.resident, peer);
                    self.resume_with_peers(Changed::Closed { given: given[0] })?;
                    continue;
                }
                State::Stopping(Change::Open { peer, file, bytes }) if has_ended => {
                    self.resident.memory.device_page.write(given_at(peer), &[0_i64], &self.resident.copy)?;
                    let attached = peers::attach(&mut self.resident, peer, file.as_fd(), bytes);
                    self.resume_with_peers(Changed::Opened(peer, attached))?;
                    continue;
                }
                State::Adopting(version, changed) if self.all_have_seen(version) => return Ok(Some(changed)),
                waiting => waiting,
            };
            self.pause = Some(Pause { state, since_ns });
            if self.clock.monotonic_ns().saturating_sub(since_ns) >= SPIN_NS {
                break;
            }
            std::hint::spin_loop();
        }
        Ok(None)
    }

    /// Blocks until a pause is over, for a caller without a watchdog.
    pub(crate) fn await_pause(&mut self) -> Result<(), CudaError> {
        while self.poll_pause()?.is_none()
            && let Some(pause) = &self.pause
        {
            if self.clock.monotonic_ns().saturating_sub(pause.since_ns) > AWAIT_MS_MAX * 1_000_000 {
                self.pause = None;
                return Err(CudaError::Late { what: "stop", millis: AWAIT_MS_MAX });
            }
            std::thread::park_timeout(AWAIT_LOOK);
        }
        Ok(())
    }

    fn all_have_seen(&self, version: u32) -> bool {
        (0..self.workers()).all(|worker| port::tables_seen(&self.resident.memory, WorkerIndex(worker)) == version)
    }

    /// Loads a kernel and has it checked. A module cannot be loaded beside a running kernel, so the check is part of the pause.
    fn load_checked(&mut self, made: &Made) -> Result<(Loaded, Option<StartCheck>), CudaError> {
        let (gpu, geometry, is_linked) = (&self.resident.gpu, self.resident.geometry, made.tier == Tier::Linked);
        let loaded = Loaded::new(gpu, &geometry, &made.cubin)?;
        let (cubin, types, has_probe) = (&made.cubin, &made.code, made.tier != Tier::Optimised);
        let trial = Trial { gpu, geometry, cubin, types, has_probe, is_linked, is_swap: true };
        Ok((loaded, self.checker.as_mut().map(|checker| checker.check(trial)).transpose()?))
    }

    /// State, rings, spills, timers and what has been promised stay in device memory (`end_worker` in `device/worker.cuh`).
    fn swap(&mut self, made: Made, began_ns: u64) -> Result<Changed, CudaError> {
        let ended_ns = self.clock.monotonic_ns();
        let replaced = match self.load_checked(&made) {
            Ok((loaded, check)) => {
                self.resident.adopt(loaded);
                self.tables.load(&made.types);
                self.code.set_loaded(made.types, made.tier);
                Ok(check)
            }
            Err(error) => {
                let broken = self.code.refuse(&made.types, made.tier, &error);
                self.tables.give_up(&broken);
                Err(error)
            }
        };
        self.resume()?;
        let paused_ns = self.clock.monotonic_ns().saturating_sub(began_ns);
        self.changes.count += u64::from(replaced.is_ok());
        // Also where the new code was refused: the old one stood still for it.
        self.changes.standstill_ns += paused_ns;
        self.changes.hurried = self.code.is_hurried();
        Ok(Changed::Swapped(replaced.map(|check| {
            let tier = match made.tier {
                Tier::Optimised => "",
                Tier::Linked => " (linked build)",
                Tier::Unoptimised => " (fast-compile build)",
            };
            let check = check.map(|check| format!("; check {} in {} ms", check.verdict.as_str(), check.took_ms));
            format!(
                "kernel swapped, now running {}{tier}; paused for {} us, {} of them waiting for workers to stop{}",
                self.code.names().join(", "),
                paused_ns / 1000,
                ended_ns.saturating_sub(began_ns) / 1000,
                check.unwrap_or_default(),
            )
        })))
    }

    /// Launches the kernel with the peers that there are now.
    fn resume_with_peers(&mut self, changed: Changed) -> Result<(), CudaError> {
        self.tables.set_absent(self.resident.memory.params.absent);
        let version = self.tables.version();
        // No worker begins with the other route table, which may lead to an absent device, while the router has not relayed this yet.
        let page = &self.resident.memory.device_page;
        page.write(offset_of!(DevicePage, tables_version), &[version], &self.resident.copy)?;
        self.resume()?;
        self.pause = Some(Pause { state: State::Adopting(version, changed), since_ns: self.clock.monotonic_ns() });
        Ok(())
    }

    /// Launches the kernel again after it has ended.
    pub(super) fn resume(&mut self) -> Result<(), CudaError> {
        self.announce()?;
        // Neither stop nor an end, and no lease before the router has read the host's word anew (C2).
        self.resident.memory.device_page.write(offset_of!(DevicePage, stop), &[0_u32; 4], &self.resident.copy)?;
        self.resident.launch()
    }
}

/// Where [`DevicePage::given`] of a device is.
fn given_at(peer: u32) -> usize {
    offset_of!(DevicePage, given) + peer as usize * size_of::<u64>()
}
