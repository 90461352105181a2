//! A device in a process of its own, behind [`Device`] (C2, C3, C4, C6, C7, C9).
//!
//! * Envelopes go through shared memory that the device reads and writes; the device process's threads carry them only where the device
//!   is made of threads.
//! * **Lease.** The deadline is written into the shared page in device time when it is granted. The device obeys the word: a stopped
//!   agent cannot prolong it, and a stopped device process cannot hold it back.
//! * **Distrust.** Nothing read from shared memory is used as an index or a number before it is checked; a device that writes what cannot
//!   be is given up like one that has ended.
//! * **End.** A process that has ended is told as [`Status::WorkerLost`], once, and takes nothing more.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::limits::WORKERS_MAX;
use ringfleet_abi::{
    Control, Envelope, LAYOUT_HASH, SetId, ShadowStep, ShardId, Status, StatusWord, WorkerCounters, WorkerIndex,
};
use ringfleet_actor::TypeDescriptor;
use ringfleet_cuda::start::StartKernel;
use ringfleet_env::Clock;
use ringfleet_kernels::device_type::ARENA_BYTES_MAX;

use super::child::{Held, Launch, LaunchError, Ready, Shaken, Starting, Witness, begin};
use super::failure::{Cause, Failure};
use super::group::{Member, MemberIngress};
use super::handshake::{Facts, GroupFabric, Hello, Kind, Packet, PeerAnswer, Plan, Setup, TableFile};
use super::hub::{Fabric, Seat};
use super::images::{ImageReceiver, ImageSender};
use super::rings::{Broken, Receiver, Sender};
use super::routing::Routing;
use super::shape::Shape;
use super::shared::SharedMap;
use super::watchdog::{Action, Mode, Signs, Watchdog};
use ringfleet_device::config::CpuDeviceConfig;
use ringfleet_device::device::{CodeChanges, Device, Egress, Full, Ingress, Transfers};
use ringfleet_device::hot_keys::HotKey;
use ringfleet_device::image::Images;
use ringfleet_device::profile::Profile;
use ringfleet_device::shm::lease::Lease;
use ringfleet_device::shm::port::{self, EgressPort, IngressPort};
use ringfleet_device::shm::runs::RunPort;
use ringfleet_device::tables::SharedTable;
use ringfleet_runs::{Bundle, Part, Queue, Run};

/// How long a device of threads may take until it is ready.
pub const CPU_LIMIT: Duration = Duration::from_secs(10);
/// How long a GPU may take: its device code may have to be compiled.
pub const GPU_LIMIT: Duration = Duration::from_secs(90);
/// How long [`ProcessDevice`] waits, when it is dropped, for a device that was not told to stop before.
pub(super) const STOP_LIMIT_NS: u64 = 1_000_000_000;
/// Captures and restores that are not answered, and so images that wait for their ring, on either side. One more is [`Full`].
pub const TRANSFERS_MAX: usize = 256;

/// What is asked of a device process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// Threads.
    Cpu(CpuDeviceConfig),
    /// A GPU.
    Gpu(GpuConfig),
}

/// Sizes of a GPU's device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GpuConfig {
    /// Bytes for actors' records and shared tables; `None`: half of what is free, or as much as a device can have.
    pub arena_bytes: Option<u64>,
    /// Shards of all sets together.
    pub shards: u32,
    /// Slots of the agent's ring to the device, a power of two.
    pub host_ingress_slots: u32,
    /// How GPUs that form one device share memory.
    pub fabric: GroupFabric,
    /// The place in a running group that it is started for ([`GroupDevice::insert`](super::GroupDevice::insert)).
    pub returns_to: Option<GroupPlace>,
}

/// The place of a GPU in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupPlace {
    /// Which member it is, from 0.
    pub member: u16,
    /// Of how many.
    pub members: u16,
    /// Workers of each.
    pub workers: u16,
}

impl GpuConfig {
    /// The defaults.
    pub const DEFAULT: GpuConfig = GpuConfig {
        arena_bytes: None,
        // Twice what a cluster may have: each set needs a contiguous range, and deleted sets leave gaps.
        shards: 256 << 10,
        host_ingress_slots: 1 << 16,
        fabric: GroupFabric::Vmm,
        returns_to: None,
    };
}

impl Wanted {
    /// The kind of the device.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Wanted::Cpu(_) => Kind::Cpu,
            Wanted::Gpu(_) => Kind::Gpu,
        }
    }

    /// How long the process may take until it is ready.
    #[must_use]
    pub fn limit(&self) -> Duration {
        match self {
            Wanted::Cpu(_) => CPU_LIMIT,
            Wanted::Gpu(_) => GPU_LIMIT,
        }
    }

    /// Messages that each worker may hold because a ring is full.
    #[must_use]
    pub fn spill_slots(&self) -> u32 {
        match self {
            Wanted::Cpu(config) => config.spill_slots,
            Wanted::Gpu(_) => ringfleet_kernels::Geometry::for_multiprocessors(1).spill_slots,
        }
    }

    /// For member `member` of these; a device alone is member 0 of itself.
    fn setup(&self, hellos: &[Hello], member: usize) -> Setup {
        match self {
            Wanted::Cpu(config) => Setup { shape: Shape::of_cpu(config), plan: Plan::of_cpu(config) },
            Wanted::Gpu(config) => {
                let (facts, place) = (&hellos[member].facts, config.returns_to);
                let (device, devices) = place
                    .map_or((member as u32, hellos.len() as u32), |place| (place.member.into(), place.members.into()));
                let cores = hellos.iter().map(|hello| hello.facts.cores).min().unwrap_or(facts.cores);
                let geometry = ringfleet_kernels::Geometry::for_group(cores, devices);
                let mut geometry =
                    hellos.iter().fold(geometry, |all, hello| all.for_capability(hello.facts.capability));
                if config.fabric == GroupFabric::Nvshmem {
                    // The coordinators see such a group as one device.
                    geometry = geometry.with_peers_at_most(WORKERS_MAX.into());
                }
                let shape = Shape {
                    workers: place.map_or(geometry.workers as u16, |place| place.workers),
                    host_ingress_slots: config.host_ingress_slots,
                    ingress_slots: geometry.ingress_slots,
                    egress_slots: geometry.egress_slots,
                    control_slots: CpuDeviceConfig::DEFAULT.control_slots,
                    status_slots: CpuDeviceConfig::DEFAULT.status_slots,
                };
                let arena_bytes = config.arena_bytes.unwrap_or((facts.memory_free_bytes / 2).min(ARENA_BYTES_MAX));
                let (shards, fabric) = (config.shards, config.fabric);
                let plan = Plan::Gpu { arena_bytes, shards, devices, device, fabric, returns: place.is_some() };
                Setup { shape, plan }
            }
        }
    }
}

/// Begins to start the process of one device, alone or at its seat in a group.
pub(crate) fn begin_member(
    launch: Launch,
    wanted: &Wanted,
    types: &[&'static TypeDescriptor],
    member: usize,
    seat: Option<Seat>,
    clock: Arc<dyn Clock>,
) -> Result<Starting, LaunchError> {
    let chosen = wanted.clone();
    begin(launch, wanted.kind(), types.to_vec(), move |hellos| chosen.setup(hellos, member), seat, clock)
}

/// A device process, from the agent's side.
#[derive(Debug)]
pub struct ProcessDevice {
    /// Ends the process; before the memory goes.
    held: Held,
    map: Arc<SharedMap>,
    hello: Hello,
    start_kernel: Option<StartKernel>,
    ingress: RunPort,
    egress: EgressPort,
    control: Sender,
    status: Receiver,
    images: Images,
    to_restore: ImageSender,
    captured: ImageReceiver,
    /// Shards of which a capture or a restore has not been answered. The next of one waits for that ([`Full`]): images pass by rings of their own,
    /// and each side has one place for a shard's.
    transfers: BTreeSet<ShardId>,
    /// Reads of shadows that have not been answered, by ticket and shard.
    reads: BTreeSet<(u64, Option<ShardId>)>,
    /// Whether part of an image has moved since [`Device::take_transfers`].
    has_carried: bool,
    /// Shared tables that the process gets with their load, by ticket.
    tables: BTreeMap<u64, SharedTable>,
    routing: Routing,
    clock: Arc<dyn Clock>,
    lease: Lease,
    stopping: bool,
    stopped: bool,
    lost: bool,
    /// The device wrote what cannot be.
    condemned: bool,
    watchdog: Watchdog,
    /// The last of its changes of code that were believed.
    changes: Cell<CodeChanges>,
    arena_bytes: u64,
    fabric: Option<Fabric>,
    /// What it was told of its peers and has not answered.
    unanswered: usize,
    events: VecDeque<Status>,
}

impl ProcessDevice {
    /// Starts the process and waits until its device is ready. It is fenced until the first lease. `types` is the table that
    /// [`Control::AddSet`] indexes; the process must have the same.
    ///
    /// # Errors
    /// [`LaunchError`]; nothing is left behind then.
    pub fn start(
        launch: Launch,
        wanted: &Wanted,
        types: &[&'static TypeDescriptor],
        clock: Arc<dyn Clock>,
    ) -> Result<Self, LaunchError> {
        Ok(Self::new(begin_member(launch, wanted, types, 0, None, clock.clone())?.finish()?, clock))
    }

    pub(crate) fn new(ready: Ready, clock: Arc<dyn Clock>) -> Self {
        let Shaken { hello, plan, map, fabric, start_kernel } = ready.shaken;
        let shape = *map.shape();
        let geometry = shape.geometry();
        let mode = match plan {
            Plan::Cpu { .. } => Mode::Threads,
            Plan::Gpu { .. } if ringfleet_device::shm::progress::only_reports(&*map) => Mode::GpuOnlyReported,
            Plan::Gpu { .. } => Mode::Gpu,
        };
        // SAFETY: this value keeps the map, and only the agent writes that part.
        #[allow(unsafe_code)]
        let ingress = unsafe { RunPort::new(IngressPort::new(&geometry, shape.host_ingress_slots), map.host_runs()) };
        Self {
            held: ready.held,
            hello,
            start_kernel,
            ingress,
            egress: EgressPort::new(&geometry),
            control: Sender::new(map.control()),
            status: Receiver::new(map.status()),
            images: Images::default(),
            to_restore: ImageSender::new(map.to_restore()),
            captured: ImageReceiver::new(map.captured()),
            transfers: BTreeSet::new(),
            reads: BTreeSet::new(),
            has_carried: false,
            tables: BTreeMap::new(),
            routing: Routing::new(shape.workers),
            lease: Lease::new(clock.clone()),
            clock,
            stopping: false,
            stopped: false,
            lost: false,
            condemned: false,
            watchdog: Watchdog::new(mode, shape.workers),
            changes: Cell::default(),
            arena_bytes: match plan {
                Plan::Cpu { .. } => 0,
                Plan::Gpu { arena_bytes, .. } => arena_bytes,
            },
            fabric,
            unanswered: 0,
            events: VecDeque::from([Status::Started { workers: shape.workers, layout_hash: LAYOUT_HASH }]),
            map,
        }
    }

    /// What the process said about its device.
    #[must_use]
    pub fn facts(&self) -> &Facts {
        &self.hello.facts
    }

    /// How a GPU got its first kernel.
    #[must_use]
    pub fn start_kernel(&self) -> Option<StartKernel> {
        self.start_kernel
    }

    /// Names of the types that this device runs.
    pub fn runs(&self) -> impl Iterator<Item = &str> {
        self.hello.types.iter().filter(|ty| ty.runs).map(|ty| ty.name.as_str())
    }

    /// Envelopes that may be outstanding at one worker.
    #[must_use]
    pub fn ingress_slots(&self) -> u32 {
        self.map.shape().ingress_slots
    }

    /// Sizes of the memory that is shared with the process.
    #[must_use]
    pub fn shape(&self) -> &Shape {
        self.map.shape()
    }

    /// The id of the process.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.held.pid
    }

    /// Why the device is lost, if it is: what it wrote that cannot be, its last words, or how it ended.
    #[must_use]
    pub fn why_lost(&self) -> Option<String> {
        self.is_lost().then(|| self.witness().why().unwrap_or_else(|| "it has ended".into()))
    }

    /// Who can say why the device was lost when this value is gone.
    #[must_use]
    pub fn witness(&self) -> Witness {
        self.held.witness()
    }

    /// Bytes for actors' records; 0 where the host's memory is taken as it is needed.
    #[must_use]
    pub fn arena_bytes(&self) -> u64 {
        self.arena_bytes
    }

    /// Treats the device as lost from now on. The first reason stands.
    pub fn give_up(&mut self, why: Failure) {
        if !self.condemned {
            self.condemned = true;
            self.held.condemn(why);
        }
    }

    fn condemn(&mut self, what: &'static str) {
        self.give_up(Failure::new(Cause::KernelFault, format!("it corrupted {what}")));
    }

    /// Whether the device wrote what cannot be, or has hung: nothing of the shared memory is believed any more. What a process wrote before
    /// it ended is.
    fn is_distrusted(&self) -> bool {
        self.condemned || self.ingress.slots.is_broken() || self.egress.is_broken()
    }

    fn is_lost(&self) -> bool {
        self.lost || self.is_distrusted() || self.held.is_gone()
    }

    fn next_status(&mut self) -> Option<Status> {
        let word = match self.status.pop() {
            Ok(word) => word?,
            Err(_) => {
                self.condemn("a position in the ring of statuses");
                return None;
            }
        };
        let word: StatusWord = bytemuck::cast(word);
        match Status::decode(&word) {
            Ok(status) if self.routing.came(&status) => Some(status),
            _ => {
                self.condemn("a status");
                None
            }
        }
    }

    fn awaits_images(&self) -> bool {
        !(self.transfers.is_empty() && self.reads.is_empty() || self.is_lost())
    }

    /// Carries images on, both ways; tells a capture when its image is whole.
    fn carry_images(&mut self) -> Result<Option<Status>, Broken> {
        let (has_sent, received) = (self.to_restore.poll()?, self.captured.received());
        let whole = self.captured.poll()?;
        self.has_carried |= has_sent || self.captured.received() != received;
        let Some((word, image)) = whole else { return Ok(None) };
        match Status::decode(&bytemuck::cast(word)) {
            Ok(status @ Status::Captured { shard, .. }) if self.transfers.remove(&shard) => {
                self.images.put(shard, image);
                Ok(Some(status))
            }
            Ok(status @ Status::Shadow { ticket, step: ShadowStep::Read(shard), .. })
                if self.reads.remove(&(ticket, shard)) =>
            {
                self.images.put_read(ticket, shard, image.into());
                Ok(Some(status))
            }
            _ => Err(Broken),
        }
    }

    fn send(&mut self, control: Control) -> Result<(), Full> {
        match self.control.push(&bytemuck::cast(control.encode())) {
            Ok(true) => {
                self.routing.sent(&control);
                Ok(())
            }
            Ok(false) => Err(Full),
            // Nothing more is taken: what is refused now is refused for good, and the loss is told.
            Err(_) => {
                self.condemn("a position in the ring of controls");
                Err(Full)
            }
        }
    }

    /// Sends the table's file, and then the control: the process that reads the control finds the file in its socket.
    fn load_table(&mut self, ticket: u64) -> Result<(), Full> {
        if let Some(table) = self.tables.get(&ticket) {
            if self.control.has_room() == Ok(false) || !self.held.has_room() {
                return Err(Full);
            }
            let ((name, layout_hash), version) = (table.identity(), table.data().version());
            let is_package = table.code().is_some();
            let packet = Packet::Table(TableFile { ticket, name: name.into(), layout_hash, version, is_package });
            // A process that does not get it has ended, or answers that the load has failed.
            if self.held.tell(&packet, Some(table.file())).is_ok() {
                self.tables.remove(&ticket);
            }
        }
        self.send(Control::LoadTable { table: ticket })
    }

    fn state_event(&mut self) -> Option<Status> {
        if self.ingress.slots.is_broken() || self.egress.is_broken() {
            self.condemn("a position in a ring of envelopes");
        }
        if self.is_lost() {
            if self.stopping {
                return (!std::mem::replace(&mut self.stopped, true)).then_some(Status::Stopped);
            }
            let first = !std::mem::replace(&mut self.lost, true);
            return first.then_some(Status::WorkerLost { worker: WorkerIndex(0) });
        }
        if self.stopping { None } else { self.lease.poll() }
    }
}

struct Inlet<'a> {
    port: &'a mut RunPort,
    map: &'a SharedMap,
}

impl MemberIngress for Inlet<'_> {
    fn push_to(&mut self, worker: WorkerIndex, envelope: &Envelope) -> bool {
        self.port.slots.push(self.map, worker, envelope)
    }

    fn push_run_to(&mut self, worker: WorkerIndex, run: &Run, rows: Range<usize>) -> usize {
        self.port.push_run(self.map, worker, run, rows)
    }

    fn publish(&mut self) {
        self.port.publish(self.map);
    }
}

impl Member for ProcessDevice {
    fn push_to(&mut self, worker: WorkerIndex, envelope: &Envelope) -> bool {
        !self.is_lost() && self.ingress.slots.push(&*self.map, worker, envelope)
    }

    fn push_run_to(&mut self, worker: WorkerIndex, run: &Run, rows: Range<usize>) -> usize {
        if self.is_lost() { 0 } else { self.ingress.push_run(&*self.map, worker, run, rows) }
    }

    fn publish(&mut self) {
        self.ingress.publish(&*self.map);
    }

    fn split_member(&mut self) -> Option<(Box<dyn MemberIngress + '_>, Egress<'_>)> {
        if self.is_lost() {
            return None;
        }
        let (ingress, egress, map) = (&mut self.ingress, &mut self.egress, &*self.map);
        Some((
            Box::new(Inlet { port: ingress, map }),
            Box::new(move |out, bundles| egress.poll_sorted(map, out, bundles)),
        ))
    }

    fn fabric(&self) -> Option<(BorrowedFd<'_>, u64)> {
        self.fabric.as_ref().map(|fabric| (fabric.file.as_fd(), fabric.bytes))
    }

    fn change_peer(&mut self, peer: usize, fabric: Option<(BorrowedFd<'_>, u64)>) {
        let device = peer as u32;
        let packet = fabric.map_or(Packet::Gone { device }, |(_, bytes)| Packet::Peer { device, bytes });
        // A process that does not get it has ended, or is given up for not answering.
        let _ = self.held.tell(&packet, fabric.map(|(file, _)| file));
        self.unanswered += 1;
    }

    fn owes_answer(&self) -> bool {
        self.unanswered > 0
    }

    fn poll_answer(&mut self) -> Option<PeerAnswer> {
        let left = self.unanswered.checked_sub(1)?;
        self.held.take_answer().inspect(|_| self.unanswered = left)
    }

    fn condemn_for(&mut self, why: String) {
        self.give_up(Failure::other(why));
    }
}

#[inline]
fn push(ingress: &mut RunPort, map: &SharedMap, routing: &Routing, queue: &mut Queue) -> usize {
    let taken = queue.feed(|part| ingress.push(map, part, |envelope| routing.worker_of(envelope)));
    ingress.publish(map);
    taken
}

impl Device for ProcessDevice {
    fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize {
        if self.is_lost() {
            return 0;
        }
        let taken = self.ingress.push(&*self.map, Part::Plain(envelopes), |envelope| self.routing.worker_of(envelope));
        self.ingress.publish(&*self.map);
        taken
    }

    fn push_queue(&mut self, queue: &mut Queue) -> usize {
        if self.is_lost() { 0 } else { push(&mut self.ingress, &self.map, &self.routing, queue) }
    }

    fn poll_sorted(&mut self, envelopes: &mut [Envelope], bundles: &mut Vec<Bundle>) -> usize {
        if self.is_distrusted() { 0 } else { self.egress.poll_sorted(&*self.map, envelopes, bundles) }
    }

    fn ingress_worker(&self, envelope: &Envelope) -> WorkerIndex {
        self.routing.worker_of(envelope)
    }

    fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize {
        if self.is_distrusted() {
            return 0;
        }
        self.egress.poll(&*self.map, envelopes)
    }

    fn egress_is_behind(&self) -> bool {
        self.is_distrusted() || self.egress.is_behind()
    }

    fn submit(&mut self, control: Control) -> Result<(), Full> {
        match control {
            Control::Lease { deadline_ns } => self.lease.grant(&*self.map, deadline_ns),
            Control::Pause | Control::Resume => self.lease.pause(&*self.map, control == Control::Pause),
            Control::Stop => {
                self.stopping = true;
                port::set_stop(&*self.map, true);
            }
            Control::Capture { shard, .. }
            | Control::Snapshot { shard, .. }
            | Control::CapturePiece { shard, .. }
            | Control::Stage { shard, .. }
            | Control::Restore { shard, .. } => {
                if self.transfers.contains(&shard) || self.transfers.len() >= TRANSFERS_MAX {
                    return Err(Full);
                }
                if let Control::Restore { digest, .. } = control
                    && let Ok(image) = self.images.find(shard, digest)
                {
                    self.to_restore.waiting.push_back((bytemuck::cast(control.encode()), image));
                } else {
                    self.send(control)?;
                }
                self.transfers.insert(shard);
            }
            Control::Shadow { ticket, step: ShadowStep::Read(shard) } => {
                if self.reads.contains(&(ticket, shard)) || self.reads.len() >= TRANSFERS_MAX {
                    return Err(Full);
                }
                self.send(control)?;
                self.reads.insert((ticket, shard));
            }
            Control::LoadTable { table } => self.load_table(table)?,
            Control::DropTable { table } => {
                self.send(control)?;
                self.tables.remove(&table);
            }
            _ => self.send(control)?,
        }
        Ok(())
    }

    fn poll_status(&mut self) -> Option<Status> {
        if let Some(event) = self.events.pop_front().or_else(|| self.egress.take_event()) {
            return Some(event);
        }
        if !self.is_lost()
            && let Some(status) = self.next_status()
        {
            self.stopped |= status == Status::Stopped;
            if let Status::Restored { shard, .. } | Status::TransferFailed { shard, .. } = status {
                self.transfers.remove(&shard);
            }
            return Some(status);
        }
        if self.awaits_images() {
            match self.carry_images() {
                Ok(None) => {}
                Ok(captured) => return captured,
                Err(Broken) => self.condemn("an image"),
            }
        }
        self.state_event()
    }

    fn counters(&self, worker: WorkerIndex) -> WorkerCounters {
        if worker.0 >= self.workers() {
            return WorkerCounters::default();
        }
        // Read before the other counters: whatever it acknowledges is in the egress ring already.
        let ingress_done = self.ingress_done(worker);
        self.map.ask_counters();
        WorkerCounters { ingress_done, ..self.map.read_counters(worker) }
    }

    fn ingress_done(&self, worker: WorkerIndex) -> u64 {
        if worker.0 >= self.workers() {
            return 0;
        }
        if self.is_distrusted() {
            self.ingress.slots.last_done(worker)
        } else {
            self.ingress.slots.done(&*self.map, worker)
        }
    }

    fn workers(&self) -> u16 {
        self.map.shape().workers
    }

    /// C9: a process that neither ends nor goes on, such as one whose driver does not come back, is given up.
    fn check_workers(&mut self, now_ns: u64) {
        if self.stopping || self.is_lost() {
            return;
        }
        for action in self.watchdog.look(now_ns, &Signs::read(&self.map, self.owes_answer())) {
            self.events.extend(action.status());
            match action {
                Action::Report(_, stall) => tracing::error!(gpu = %self.hello.facts.uuid, "GPU stalled: {stall}"),
                Action::Resume(_) => {}
                Action::GiveUp(stall) => self.give_up(Failure::new(Cause::Hang, format!("it hung: {stall}"))),
            }
        }
    }

    fn images(&self) -> Images {
        self.images.clone()
    }

    fn put_table(&mut self, table: u64, data: SharedTable) {
        self.tables.insert(table, data);
    }

    fn take_transfers(&mut self) -> Transfers {
        if std::mem::take(&mut self.has_carried) {
            Transfers::Moving
        } else if self.awaits_images() {
            Transfers::Waiting
        } else {
            Transfers::Idle
        }
    }

    fn split(&mut self) -> Option<(Ingress<'_>, Egress<'_>)> {
        if self.is_lost() {
            return None;
        }
        let Self { ingress, egress, map, routing, .. } = self;
        let map = &**map;
        let poll: Egress<'_> = Box::new(|out, bundles| egress.poll_sorted(map, out, bundles));
        Some((Box::new(|queue| push(ingress, map, routing, queue)), poll))
    }

    fn actors_by_set(&self) -> BTreeMap<SetId, u64> {
        self.map.ask_counters();
        if self.is_distrusted() { BTreeMap::new() } else { self.map.read_actors() }
    }

    fn handled_by_set(&self) -> BTreeMap<SetId, u64> {
        self.map.ask_counters();
        if self.is_distrusted() { BTreeMap::new() } else { self.map.read_handled() }
    }

    fn hot_keys(&self) -> Vec<HotKey> {
        self.map.ask_counters();
        if self.is_distrusted() { Vec::new() } else { self.map.read_hot_keys() }
    }

    fn profile(&self) -> Option<Arc<Profile>> {
        self.map.ask_counters();
        if self.is_distrusted() { None } else { ringfleet_device::shm::profile::read(&self.map).map(Arc::new) }
    }

    fn code_changes(&self) -> CodeChanges {
        if !self.is_distrusted() {
            self.changes.set(self.map.read_changes());
        }
        self.changes.get()
    }
}

impl Drop for ProcessDevice {
    fn drop(&mut self) {
        port::set_stop(&*self.map, true);
        // A kernel that runs while its process is torn down would be torn down with it; a moment is given to end in order.
        let began_ns = self.clock.monotonic_ns();
        self.stopping = true;
        while !self.stopped && !self.is_lost() && self.clock.monotonic_ns() - began_ns < STOP_LIMIT_NS {
            if self.next_status() == Some(Status::Stopped) {
                self.stopped = true;
            } else {
                std::thread::park_timeout(Duration::from_micros(100));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handshake::tests::facts;

    /// Regression: a GPU with more than 256 GiB free was asked for more than it can number, and did not start.
    #[test]
    fn a_gpu_gets_half_of_its_free_memory_and_no_more_than_it_can_number() {
        let arena_bytes = |memory_free_bytes| {
            let facts = Facts { kind: Kind::Gpu, cores: 148, memory_free_bytes, ..facts() };
            match Wanted::Gpu(GpuConfig::DEFAULT).setup(&[Hello::new(facts, &[], |_| true)], 0).plan {
                Plan::Gpu { arena_bytes, .. } => arena_bytes,
                Plan::Cpu { .. } => panic!("a plan for threads"),
            }
        };
        assert_eq!([80 << 30, 280 << 30].map(arena_bytes), [40 << 30, (128 << 30) - 8192]);
    }

    #[test]
    fn a_group_of_eight_h200_uses_every_multiprocessor() {
        let workers = |cores, capability, fabric| {
            let hello = Hello::new(Facts { kind: Kind::Gpu, cores, capability, ..facts() }, &[], |_| true);
            Wanted::Gpu(GpuConfig { fabric, ..GpuConfig::DEFAULT }).setup(&vec![hello; 8], 7).shape.workers
        };
        assert_eq!(workers(132, (9, 0), GroupFabric::Vmm), 131, "and the router");
        assert_eq!(workers(132, (9, 0), GroupFabric::Nvshmem), 64);
        assert_eq!(workers(142, (8, 9), GroupFabric::Vmm), 66, "99 KiB of shared memory");
    }
}
