//! The main of a device process.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::backoff::Backoff;
use ringfleet_abi::{Control, ControlWord, ShadowStep, Status};
use ringfleet_actor::{TableDescriptor, TypeDescriptor};
use ringfleet_env::Clock;
use rustix::process::{Signal, set_parent_process_death_signal};

use super::carrier::Words;
use super::device::GPU_LIMIT;
use super::engine::{CpuEngine, Engine};
use super::failure::Failure;
use super::handshake::{
    Facts, GroupFabric, Hello, Kind, Packet, Plan, Setup, TableFile, await_any, await_packet, receive, send,
};
use super::images::{ImageReceiver, ImageSender};
use super::rings::{Receiver, Sender};
use super::shared::SharedMap;
use crate::served::{GpuEngine, device_code, facts};
use crate::start_check::KernelChecker;
use ringfleet_cpu::CpuDevice;
use ringfleet_cuda::compile::is_compiling;
use ringfleet_cuda::driver::Gpu;
use ringfleet_cuda::engine::Host;
use ringfleet_cuda::memory_map::{Capacity, fabric_parts};
use ringfleet_cuda::nvshmem::UniqueId;
use ringfleet_cuda::{CudaError, Resident, nvshmem, peers};
use ringfleet_device::config::CpuDeviceConfig;
use ringfleet_device::shm::progress::{self, Stamp};
use ringfleet_device::tables::SharedTable;

/// How long the agent may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// How long the agent of a GPU may take: the other GPUs of a group open and compile in that time. It gives up itself before that.
const GROUP_LIMIT: Duration = GPU_LIMIT.saturating_mul(2);
/// Rounds without work before the loop sleeps.
const SPIN_ROUNDS: u32 = 64;
/// A loop that never sleeps looks whether its agent is there once in so many rounds.
const LOOK_ROUNDS: u32 = 256;
/// The first sleep, and the longest.
const SLEEP_FIRST: Duration = Duration::from_micros(30);
const SLEEP_MAX: Duration = Duration::from_millis(1);
/// Controls taken in one round.
const CONTROLS_PER_ROUND: usize = 256;
/// Controls that wait for room in the device. Further ones stay in the ring.
const WAITING_MAX: usize = 1 << 18;

/// What a device process is to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// Threads.
    Cpu,
    /// The GPU of this ordinal; compiled code is kept in the folder.
    Gpu {
        /// Which, as the driver counts.
        ordinal: u32,
        /// Where compiled device code is kept.
        cache: PathBuf,
    },
}

/// Why a device process ended, other than because its agent wanted it to.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The conversation with the agent failed.
    #[error("talking to the agent: {0}")]
    Agent(#[source] io::Error),
    /// The device did not start.
    #[error("starting the device: {0}")]
    Start(Failure),
    /// The agent did not keep to the handshake.
    #[error("the agent violated the handshake protocol")]
    Confused,
    /// The device failed.
    #[error("{0}")]
    Fault(Failure),
}

impl ServeError {
    fn failure(&self) -> Failure {
        let cause = match self {
            Self::Start(failure) | Self::Fault(failure) => failure.cause,
            Self::Agent(_) | Self::Confused => None,
        };
        Failure { cause, text: self.to_string() }
    }
}

/// Serves one device to the agent at the other end of `socket`, until that agent goes.
///
/// A process that [has joined](nvshmem::has_joined) a group by NVSHMEM, or [is compiling](is_compiling), ends here.
///
/// # Errors
/// [`ServeError`]; the agent has been told, if it could be.
pub fn serve(
    role: &Role,
    types: &[&'static TypeDescriptor],
    clock: Arc<dyn Clock>,
    socket: OwnedFd,
) -> Result<(), ServeError> {
    let served = serve_device(role, types, clock, &socket);
    if let Err(error) = &served {
        give_up(&socket, error);
    }
    if nvshmem::has_joined() || is_compiling() {
        if let Err(error) = &served {
            log(error);
        }
        exit_at_once(i32::from(served.is_err()));
    }
    served
}

/// Ends the process without its exit handlers.
#[allow(unsafe_code)]
pub(crate) fn exit_at_once(code: i32) -> ! {
    unsafe extern "C" {
        fn _exit(code: std::ffi::c_int) -> !;
    }
    // SAFETY: ends the process; nothing of it is used afterwards.
    unsafe { _exit(code) }
}

/// Writes a line to the agent's stderr, or drops it if the write would block.
fn log(text: impl std::fmt::Display) {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    // A pipe that polls as writable takes 4,096 bytes without blocking, and a character has at most four.
    let line = format!("ringfleet device: {:.1000}\n", text.to_string());
    if poll(&mut [PollFd::new(&io::stderr(), PollFlags::OUT)], Some(&Timespec::default())) == Ok(1) {
        let _ = io::stderr().write_all(line.as_bytes());
    }
}

pub(crate) fn warn(warning: String) {
    log(format_args!("warning: {warning}"));
}

/// Says the last words. The agent listens to the first that it gets.
pub(crate) fn give_up(socket: &OwnedFd, error: &ServeError) {
    // The agent may be gone: then there is nobody to tell.
    let _ = send(socket.as_fd(), &Packet::Fault(error.failure()), None);
}

fn serve_device(
    role: &Role,
    types: &[&'static TypeDescriptor],
    clock: Arc<dyn Clock>,
    socket: &OwnedFd,
) -> Result<(), ServeError> {
    // Nothing is left behind by an agent that is killed. If it has gone already, the socket has ended.
    set_parent_process_death_signal(Some(Signal::KILL)).map_err(|error| ServeError::Agent(error.into()))?;
    match role {
        Role::Cpu => {
            let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
            let facts = Facts {
                kind: Kind::Cpu,
                name: "threads".into(),
                uuid: String::new(),
                cores,
                capability: (0, 0),
                driver_version: 0,
                memory_bytes: 0,
                memory_free_bytes: 0,
                peers: Vec::new(),
                nvlinks: BTreeMap::new(),
                capabilities: Default::default(),
            };
            let hello = Hello::new(facts, types, |_| true);
            let Some((setup, map)) = shake_hands(socket, hello, ANSWER_LIMIT, &*clock)? else { return Ok(()) };
            let Plan::Cpu { ring_slots, spill_slots, batch, timers_max, spin_ns, stall_ns } = setup.plan else {
                return Err(ServeError::Confused);
            };
            let config = CpuDeviceConfig {
                workers: setup.shape.workers,
                ring_slots,
                ingress_slots: setup.shape.ingress_slots,
                egress_slots: setup.shape.egress_slots,
                control_slots: setup.shape.control_slots,
                status_slots: setup.shape.status_slots,
                spill_slots,
                batch,
                timers_max,
                spin_ns,
                stall_ns,
            };
            let device = CpuDevice::start(&config, types, clock.clone())
                .map_err(|error| ServeError::Start(Failure::other(chain(&error))))?;
            run(CpuEngine::new(map.clone(), device, clock), types, &map, socket)
        }
        Role::Gpu { ordinal, cache } => {
            let wrong = |error: CudaError| ServeError::Start(error.into());
            let gpu = Gpu::open(*ordinal).map_err(wrong)?;
            if let Some(warning) = gpu.warning() {
                log(format_args!("warning: {warning}"));
            }
            let hello = Hello::new(facts(&gpu).map_err(wrong)?, types, |ty| device_code(ty).is_some());
            let Some((setup, map)) = shake_hands(socket, hello, GROUP_LIMIT, &*clock)? else { return Ok(()) };
            let Plan::Gpu { arena_bytes, shards, devices, device, fabric, returns } = setup.plan else {
                return Err(ServeError::Confused);
            };
            if device >= devices {
                return Err(ServeError::Confused);
            }
            let Some(geometry) = GpuEngine::geometry(&gpu, devices, &map) else {
                return Err(ServeError::Start(Failure::other("the shared memory is not of this GPU's sizes")));
            };
            let host_ingress_slots = setup.shape.host_ingress_slots;
            let capacity = Capacity { arena_bytes, shards, host_ingress_slots };
            let (timer, checks) = (clock.clone(), clock.clone());
            let mut connect = |resident: &mut Resident| match fabric {
                GroupFabric::Vmm => join(resident, socket, device, returns, &*timer),
                GroupFabric::Nvshmem => join_heap(resident, socket, device, &*timer),
            };
            if fabric == GroupFabric::Nvshmem && devices > 1 {
                nvshmem_environment(fabric_parts(&geometry).bytes);
            }
            let checker = Box::new(KernelChecker::new(socket, checks)?);
            let host = Host { map: &map, connect: &mut connect, warn, checker };
            let engine = GpuEngine::start(gpu, geometry, types, &capacity, cache, clock, host).map_err(wrong)?;
            if let Some(kernel) = engine.start_kernel() {
                send(socket.as_fd(), &Packet::Kernel(kernel), None).map_err(ServeError::Agent)?;
            }
            run(engine, types, &map, socket)
        }
    }
}

fn chain(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {}", chain(source)))
}

/// Hands the agent what the other devices of the group write here, and maps what this one writes there. Nothing runs yet, anywhere or
/// elsewhere: memory is handed out zeroed, which is what rings are at first, so it does not matter who is launched first. One that
/// `returns` to a running group begins without peers.
fn join(
    resident: &mut Resident,
    socket: &OwnedFd,
    device: u32,
    returns: bool,
    clock: &dyn Clock,
) -> Result<(), CudaError> {
    let others = resident.geometry.devices - 1;
    if others == 0 {
        return Ok(());
    }
    let wrong = |error: io::Error| CudaError::Fabric(error.to_string());
    peers::seat(resident, device);
    let file = resident.memory.fabric.export()?.ok_or_else(|| CudaError::Fabric("it cannot be shared".into()))?;
    let bytes = resident.memory.fabric.bytes() as u64;
    send(socket.as_fd(), &Packet::Fabric { bytes }, Some(file.as_fd())).map_err(wrong)?;
    if returns {
        (0..=others).filter(|peer| *peer != device).for_each(|peer| peers::detach(resident, peer));
        return Ok(());
    }
    let until = clock.now() + GROUP_LIMIT;
    let mut known = BTreeSet::from([device]);
    for _ in 0..others {
        match await_packet(socket, until - clock.now(), clock).map_err(wrong)? {
            Some((Packet::Peer { device, bytes }, Some(file))) if known.insert(device) => {
                peers::attach(resident, device, file.as_fd(), bytes)?;
            }
            Some(_) => return Err(CudaError::Fabric("the agent violated the handshake protocol".into())),
            None => return Err(CudaError::Fabric("the agent has gone".into())),
        }
    }
    Ok(())
}

/// The same in a heap of NVSHMEM, for which the agent tells all the id of the first.
fn join_heap(resident: &mut Resident, socket: &OwnedFd, device: u32, clock: &dyn Clock) -> Result<(), CudaError> {
    if resident.geometry.devices == 1 {
        return Ok(());
    }
    peers::join_heap(resident, device, |own| {
        let wrong = |error: io::Error| CudaError::Fabric(error.to_string());
        if let Some(id) = own {
            send(socket.as_fd(), &Packet::Id(id.to_hex()), None).map_err(wrong)?;
            return Ok(id);
        }
        send(socket.as_fd(), &Packet::AwaitsId, None).map_err(wrong)?;
        match await_packet(socket, GROUP_LIMIT, clock).map_err(wrong)? {
            Some((Packet::Id(id), None)) => {
                UniqueId::from_hex(&id).ok_or_else(|| CudaError::Fabric("invalid NVSHMEM unique id".into()))
            }
            Some(_) => Err(CudaError::Fabric("the agent violated the handshake protocol".into())),
            None => Err(CudaError::Fabric("the agent has gone".into())),
        }
    })
}

#[allow(unsafe_code)]
fn nvshmem_environment(bytes: u64) {
    // SAFETY: a device process has no thread of its own but this one before it compiles: its runtime is the calling thread (`threads` in
    // ctl/cli/src/command.rs). Those of the driver have read what they want to know when it was initialised.
    unsafe { nvshmem::set_environment(bytes) };
}

/// Says hello and takes what the agent answers; `None` if it has gone.
fn shake_hands(
    socket: &OwnedFd,
    hello: Hello,
    limit: Duration,
    clock: &dyn Clock,
) -> Result<Option<(Setup, Arc<SharedMap>)>, ServeError> {
    send(socket.as_fd(), &Packet::Hello(hello), None).map_err(ServeError::Agent)?;
    match await_packet(socket, limit, clock).map_err(ServeError::Agent)? {
        Some((Packet::Setup(setup), Some(file))) => {
            let map = SharedMap::adopt(file, setup.shape).map_err(ServeError::Agent)?;
            Ok(Some((setup, Arc::new(map))))
        }
        Some(_) => Err(ServeError::Confused),
        None => Ok(None),
    }
}

/// The loop of a device process.
struct Service<'a, E> {
    engine: E,
    socket: &'a OwnedFd,
    /// The shared tables that the types read.
    tables: Vec<TableDescriptor>,
    /// Packets about peers that were read from the socket while looking for a table.
    packets: VecDeque<(Packet, Option<OwnedFd>)>,
    map: Arc<SharedMap>,
    control: Receiver,
    status: Sender,
    /// A control that the device had no room for, and those behind it.
    waiting: VecDeque<Control>,
    /// Whether the control ring was empty at the last look.
    is_drained: bool,
    to_restore: ImageReceiver,
    captured: ImageSender,
    /// A restore whose image has come, and that the device has not taken.
    restore: Option<Control>,
}

/// Serves until the agent has gone.
pub(crate) fn run<E: Engine>(
    engine: E,
    types: &[&'static TypeDescriptor],
    map: &Arc<SharedMap>,
    socket: &OwnedFd,
) -> Result<(), ServeError> {
    let (control, status) = (Receiver::new(map.control()), Sender::new(map.status()));
    let (to_restore, captured) = (ImageReceiver::new(map.to_restore()), ImageSender::new(map.captured()));
    let mut service = Service {
        engine,
        socket,
        tables: types.iter().flat_map(|ty| ty.tables()).collect(),
        packets: VecDeque::new(),
        map: map.clone(),
        control,
        status,
        waiting: VecDeque::new(),
        is_drained: false,
        to_restore,
        captured,
        restore: None,
    };
    send(socket.as_fd(), &Packet::Ready, None).map_err(ServeError::Agent)?;
    let (mut idle, mut rounds, mut sleep) = (0_u32, 0_u32, SLEEP_FIRST);
    loop {
        rounds = rounds.wrapping_add(1);
        let mut limit = None;
        // Before the device is taken down, which takes its time: its peers wait for it meanwhile.
        if service.round().inspect_err(|error| give_up(socket, error))? {
            (idle, sleep) = (0, SLEEP_FIRST);
        } else {
            idle += 1;
            if idle > SPIN_ROUNDS {
                limit = Some(sleep);
                sleep = Backoff::new(SLEEP_FIRST, SLEEP_MAX).after(sleep);
            } else {
                std::thread::yield_now();
            }
        }
        if limit.is_none() && rounds.is_multiple_of(LOOK_ROUNDS) {
            limit = Some(Duration::ZERO);
        }
        // Sleeping is waiting for the agent's word, or its end.
        if let Some(limit) = limit
            && !service.read_socket(limit)?
        {
            return Ok(());
        }
        service.change_peers()?;
        progress::set_control(&**map, Stamp::new(rounds, service.engine.is_pausing()));
    }
}

impl<E: Engine> Service<'_, E> {
    /// Answers for a change of peers that is over, and begins the next.
    fn change_peers(&mut self) -> Result<(), ServeError> {
        loop {
            if let Some(answer) = self.engine.take_answer() {
                send(self.socket.as_fd(), &Packet::Answer(answer), None).map_err(ServeError::Agent)?;
            }
            match self.packets.pop_front_if(|_| !self.engine.is_pausing()) {
                None => return Ok(()),
                Some((Packet::Gone { device }, None)) => self.engine.change_peer(device, None),
                Some((Packet::Peer { device, bytes }, Some(file))) => {
                    // Routes that were said before are not for the device that comes now. The agent sends no controls meanwhile.
                    while self.take_controls()? {}
                    self.engine.change_peer(device, Some((file, bytes)));
                }
                Some(_) => return Err(ServeError::Confused),
            }
        }
    }

    /// Waits at most `limit` for a packet, and takes all that are there. Returns `false` if the agent has gone.
    fn read_socket(&mut self, mut limit: Duration) -> Result<bool, ServeError> {
        while await_any([self.socket.as_fd()], std::mem::take(&mut limit)).map_err(ServeError::Agent)?[0] {
            match receive(self.socket.as_fd()).map_err(ServeError::Agent)? {
                None => return Ok(false),
                Some((Packet::Table(table), file)) => match self.adopt_table(&table, file) {
                    Ok(data) => self.engine.put_table(table.ticket, data),
                    // Its load fails.
                    Err(error) => log(format_args!("mapping table `{}` failed: {error}", table.name)),
                },
                Some(packet) => self.packets.push_back(packet),
            }
        }
        Ok(true)
    }

    #[allow(unsafe_code)]
    fn adopt_table(&mut self, table: &TableFile, file: Option<OwnedFd>) -> io::Result<SharedTable> {
        let file = file.ok_or_else(|| io::Error::other("this process has too many open files"))?;
        let package = SharedTable::package_descriptor();
        let known = if table.is_package { std::slice::from_ref(&package) } else { &self.tables };
        let descriptor = known.iter().find(|it| it.name() == table.name && it.layout_hash() == table.layout_hash);
        let descriptor = descriptor.ok_or_else(|| io::Error::other("no actor type reads it"))?;
        // SAFETY: the agent sends the file of a `SharedTable`, with its identity (`ProcessDevice::load_table`).
        let data = unsafe { SharedTable::adopt(file, descriptor, table.version) }?;
        if !table.is_package {
            return Ok(data);
        }
        let code = self.engine.load_package(data.data().bytes()).map_err(io::Error::other)?;
        for read in ringfleet_actor::loaded::ActorType::Loaded(code.clone()).tables() {
            self.tables.retain(|it| (it.name(), it.layout_hash()) != (read.name(), read.layout_hash()));
            self.tables.push(read);
        }
        Ok(data.with_code(code))
    }

    /// One round; says whether anything moved.
    fn round(&mut self) -> Result<bool, ServeError> {
        let broken = |_| ServeError::Fault(Failure::other("the agent wrote an invalid ring position"));
        // First: controls that were sent before what these words say are in the ring.
        let words = Words::read(&*self.map);
        let is_pausing = self.engine.is_pausing();
        let mut moved = !is_pausing && self.take_image()? | self.take_controls()? | self.submit_restore();
        if is_pausing || self.waiting.is_empty() {
            moved |= self.engine.carry(words).map_err(broken)?;
        }
        while self.status.has_room().map_err(broken)? {
            let Some(status) = self.engine.poll_status() else { break };
            let word = bytemuck::cast(status.encode());
            // The agent keeps images; none stays here.
            let image = match status {
                Status::Captured { shard, .. }
                | Status::Restored { shard, .. }
                | Status::TransferFailed { shard, .. } => self.engine.images().take(shard),
                Status::Shadow { ticket, step: ShadowStep::Read(shard), .. } => {
                    Some(self.engine.images().take_read(ticket, shard).map(|read| read.finish()).unwrap_or_default())
                }
                _ => None,
            };
            if let (Status::Captured { .. } | Status::Shadow { .. }, Some(image)) = (status, image) {
                self.captured.waiting.push_back((word, image));
            } else {
                let sent = self.status.push(&word).map_err(broken)?;
                debug_assert!(sent, "there was room");
            }
            moved |= status != Status::Stopped;
        }
        moved |= self.captured.poll().map_err(broken)?;
        if let Some(wish) = self.map.counters_wish() {
            self.engine.copy_counters();
            self.map.counters_answer(wish);
        }
        if let Some(said) = self.engine.said() {
            log(said);
        }
        match self.engine.fault() {
            Some(fault) => Err(ServeError::Fault(fault)),
            None => Ok(moved),
        }
    }

    /// Takes some of an image, and hands it to the device when it is whole.
    fn take_image(&mut self) -> Result<bool, ServeError> {
        let wrong = || ServeError::Fault(Failure::other("the agent wrote an invalid image"));
        let before = self.to_restore.received();
        if self.restore.is_none()
            && let Some((word, image)) = self.to_restore.poll().map_err(|_| wrong())?
        {
            let Ok(control @ Control::Restore { shard, .. }) = Control::decode(&bytemuck::cast(word)) else {
                return Err(wrong());
            };
            self.engine.images().put(shard, image);
            self.restore = Some(control);
        }
        Ok(self.to_restore.received() != before)
    }

    /// A restore comes with its image, by another ring, and must not overtake a bind. All controls that were sent before it have been read
    /// once their ring is found empty after its arrival.
    fn submit_restore(&mut self) -> bool {
        let Some(restore @ Control::Restore { shard, .. }) = self.restore else { return false };
        let binds = |control: &Control| matches!(control, Control::BindTable { set, .. } if *set == shard.set);
        let is_taken = self.is_drained && !self.waiting.iter().any(binds) && self.engine.submit(restore).is_ok();
        self.restore.take_if(|_| is_taken).is_some()
    }

    fn take_controls(&mut self) -> Result<bool, ServeError> {
        let wrong = || ServeError::Fault(Failure::other("the agent wrote an invalid control command"));
        let mut moved = false;
        self.is_drained = false;
        for _ in 0..CONTROLS_PER_ROUND.min(WAITING_MAX - self.waiting.len()) {
            let Some(word) = self.control.pop().map_err(|_| wrong())? else {
                self.is_drained = true;
                break;
            };
            let control = Control::decode(&bytemuck::cast::<_, ControlWord>(word)).map_err(|_| wrong())?;
            if let Control::LoadTable { .. } = control {
                // Its file was sent before it. If the agent has gone, the main loop finds that too.
                self.read_socket(Duration::ZERO)?;
            }
            // A route commit may be waiting for the room that these make (C9).
            let overtakes = matches!(
                control,
                Control::Budget { .. }
                    | Control::Shed { .. }
                    | Control::SkipIngress { .. }
                    | Control::ReturnRings { .. }
            );
            if !overtakes || self.engine.submit(control).is_err() {
                self.waiting.push_back(control);
            }
            moved = true;
        }
        while self.waiting.pop_front_if(|control| self.engine.submit(*control).is_ok()).is_some() {
            moved = true;
        }
        Ok(moved)
    }
}
