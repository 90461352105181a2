//! What a device process drives: threads, behind the same shared pages that a GPU's kernel reads and writes.
//!
//! The kernel reads the agent's ring and writes the egress rings by itself. Threads know neither, so [`CpuEngine`] carries: it is the
//! kernel's router block and the ends of its workers, in one loop of one thread. It keeps what the pages promise: what was said by
//! control before is carried out before an envelope behind it; a worker's verdicts are in its egress ring before `ingress_done` counts
//! their messages (C3, C4); nothing is published past the lease (C2).

use std::collections::VecDeque;
use std::mem::offset_of;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringfleet_abi::{Control, Envelope, ShadowStep, Status, WorkerIndex};
use ringfleet_env::Clock;
use ringfleet_kernels::layout::HostPage;

use super::carrier::{Carrier, Words, show_done};
use super::handshake::PeerAnswer;
pub(crate) use super::rings::Broken as Unbelievable;
use super::rings::Broken;
use super::shared::SharedMap;
use ringfleet_cpu::CpuDevice;
use ringfleet_device::device::{Device, Full};
use ringfleet_device::image::Images;
use ringfleet_device::shm::port::{word32, word64};
use ringfleet_device::shm::{profile, runs};
use ringfleet_device::tables::SharedTable;

/// Envelopes carried for one worker at a time.
const BATCH: usize = 512;
/// How often the device's threads are looked at, whether one is stuck.
const CHECK_EVERY_NS: u64 = 100_000_000;

/// What serves the shared pages.
pub(crate) trait Engine {
    /// Takes a control of the ring.
    fn submit(&mut self, control: Control) -> Result<(), Full>;
    /// The next event.
    fn poll_status(&mut self) -> Option<Status>;
    /// Carries on; says whether anything moved.
    fn carry(&mut self, words: Words) -> Result<bool, Broken>;
    /// See [`Device::images`].
    fn images(&self) -> Images;
    /// See [`Device::put_table`].
    fn put_table(&mut self, table: u64, data: SharedTable);

    /// Checks the package of an uploaded type.
    fn load_package(&self, bytes: &[u8]) -> Result<std::sync::Arc<ringfleet_actor::loaded::Loaded>, String> {
        ringfleet_cpu::load_package(bytes)
    }
    /// Copies all counters into the shared memory.
    fn copy_counters(&mut self);
    /// Begins to open the rings with another device of the group, whose memory of so many bytes this is; to close them without one. Not
    /// while it is pausing. There is no answer if it has no peers, is ending, or has failed.
    fn change_peer(&mut self, peer: u32, fabric: Option<(OwnedFd, u64)>) {
        let _ = (peer, fabric);
    }
    /// The answer to that, once.
    fn take_answer(&mut self) -> Option<PeerAnswer> {
        None
    }
    /// Whether it waits for its workers to stop or to start again. It is given no controls meanwhile.
    fn is_pausing(&self) -> bool {
        false
    }
    /// Something that operators may want to know, once.
    fn said(&mut self) -> Option<String> {
        None
    }
    /// Why it cannot go on, if it cannot.
    fn fault(&mut self) -> Option<crate::Failure>;
}

/// Threads behind shared pages.
#[derive(Debug)]
pub(crate) struct CpuEngine {
    map: Arc<SharedMap>,
    device: CpuDevice,
    clock: Arc<dyn Clock>,
    carrier: Carrier,
    lease_ns: u64,
    stopping: bool,
    batch: Vec<Envelope>,
    lost: Option<WorkerIndex>,
    /// Statuses that promise egress, and wait until that is in the shared memory.
    barriers: VecDeque<Status>,
    /// For each worker whose egress is being carried: what it was done with, and how many barriers there had been, when that began.
    noted: Vec<Option<(u64, u64)>>,
    /// For each worker, the barriers before which it sent nothing that is not in the shared memory.
    carried: Vec<u64>,
    /// The barriers that the agent was told.
    told: u64,
    /// When to look at the workers again.
    check_at_ns: u64,
}

impl CpuEngine {
    pub(crate) fn new(map: Arc<SharedMap>, device: CpuDevice, clock: Arc<dyn Clock>) -> Self {
        let workers = usize::from(device.workers());
        let engine = Self {
            carrier: Carrier::new(*map.shape()),
            map,
            device,
            clock,
            lease_ns: 0,
            stopping: false,
            batch: vec![Envelope::default(); BATCH],
            lost: None,
            barriers: VecDeque::new(),
            noted: vec![None; workers],
            carried: vec![0; workers],
            told: 0,
            check_at_ns: 0,
        };
        // Relaxed: the agent pushes slots until it sees this.
        word32(&*engine.map, offset_of!(HostPage, long_runs)).store(1, Ordering::Relaxed);
        engine.show_time();
        engine
    }

    /// The router's word for "I run": device time, which is this machine's clock.
    fn show_time(&self) -> u64 {
        let now_ns = self.clock.monotonic_ns();
        word64(&*self.map, offset_of!(HostPage, device_ns)).store(now_ns, Ordering::Release);
        now_ns
    }

    fn carry_ingress(&mut self, words: Words) -> Result<bool, Broken> {
        // Never full: the agent keeps no more outstanding at a worker than its ring holds.
        let mut is_broken = false;
        let moved = self.carrier.take_ingress(&*self.map, words, |worker, slot, is_run| {
            if !is_run {
                return self.device.push_to(worker, slot);
            }
            // SAFETY: the map is alive, and the carrier gives the slot back after this.
            #[allow(unsafe_code)]
            let run = unsafe { runs::read(self.map.host_runs(), slot) };
            is_broken |= run.is_none();
            run.is_some_and(|run| self.device.push_run_to(worker, run))
        })?;
        if is_broken {
            return Err(Broken);
        }
        if moved {
            self.device.publish_ingress();
        }
        Ok(moved)
    }

    /// Carries what a worker sent, and then says what it is done with. Gives whether anything moved.
    fn carry_egress(&mut self, worker: WorkerIndex) -> Result<bool, Broken> {
        let w = usize::from(worker.0);
        // Before the taking: every verdict that this number counts, and all that went by the old routes, is in the worker's egress by now.
        let barriers = self.told + self.barriers.len() as u64;
        let (done, barriers) = *self.noted[w].get_or_insert_with(|| (self.device.ingress_done(worker), barriers));
        let mut moved = false;
        loop {
            let mut room = 0;
            let count = self.carrier.put_egress(&*self.map, worker, |free| {
                room = free.min(BATCH);
                let count = self.device.poll_egress_of(worker, &mut self.batch[..room]);
                &self.batch[..count]
            })?;
            moved |= count > 0;
            if count < room {
                break;
            }
            if room == 0 {
                // The agent does not drain it; what is done waits with what is said about it.
                return Ok(moved);
            }
        }
        self.noted[w] = None;
        moved |= std::mem::replace(&mut self.carried[w], barriers) != barriers;
        Ok(show_done(&*self.map, worker, done) || moved)
    }
}

impl Engine for CpuEngine {
    fn submit(&mut self, control: Control) -> Result<(), Full> {
        self.device.submit(control)
    }

    fn poll_status(&mut self) -> Option<Status> {
        if self.carried.iter().all(|&carried| carried > self.told) {
            self.told += 1;
            return self.barriers.pop_front();
        }
        loop {
            let status = self.device.poll_status()?;
            match status {
                // C3: what was sent before is in the device's egress now, and in the shared memory after the next carrying.
                Status::RouteFlushed { .. } | Status::Shadow { step: ShadowStep::Halt, .. } => {
                    self.barriers.push_back(status);
                }
                // The agent derives these from the lease that it writes.
                Status::Fenced | Status::Unfenced | Status::Started { .. } => {}
                Status::WorkerLost { worker } => {
                    self.lost = Some(worker);
                    return Some(status);
                }
                _ => return Some(status),
            }
        }
    }

    fn carry(&mut self, words: Words) -> Result<bool, Broken> {
        let now_ns = self.show_time();
        if now_ns >= self.check_at_ns {
            self.check_at_ns = now_ns + CHECK_EVERY_NS;
            self.device.check_workers(now_ns);
            profile::write(&self.map, &self.device.profile().unwrap_or_default());
        }
        if words.lease_ns != self.lease_ns && self.device.submit(Control::Lease { deadline_ns: words.lease_ns }).is_ok()
        {
            self.lease_ns = words.lease_ns;
        }
        if words.stop && !self.stopping && self.device.submit(Control::Stop).is_ok() {
            self.stopping = true;
        }
        let mut moved = self.carry_ingress(words)?;
        for worker in 0..self.device.workers() {
            // C2: looked at for every worker, because carrying takes time.
            if self.clock.monotonic_ns() < self.lease_ns {
                moved |= self.carry_egress(WorkerIndex(worker))?;
            }
        }
        Ok(moved)
    }

    fn images(&self) -> Images {
        self.device.images()
    }

    fn put_table(&mut self, table: u64, data: SharedTable) {
        self.device.put_table(table, data);
    }

    fn copy_counters(&mut self) {
        for worker in 0..self.device.workers() {
            let worker = WorkerIndex(worker);
            self.map.write_counters(worker, &self.device.counters(worker));
        }
        self.map.write_handled(&self.device.handled_by_set());
        self.map.write_hot_keys(&self.device.hot_keys());
        self.map.write_actors(&self.device.actors_by_set());
    }

    fn fault(&mut self) -> Option<crate::Failure> {
        self.lost.map(|worker| crate::Failure::other(format!("worker {worker} has failed")))
    }
}
