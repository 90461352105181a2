//! The devices of a node: started before it joins, watched, started again when they were lost, left out when they are suspect (C2, C9).
//!
//! ```text
//!             start                    lost                           repeatedly
//!   Stopped ─────────> Running ──────────────────> Pausing ───────────────────────────> Suspect
//!                         ^  the next generation      │                                    │ `ringfleet device clear`
//!                         └───────────────────────────┴────────────────────────────────────┘
//! ```
//!
//! * A GPU that has a kernel fault, hangs or fails its start check restarts in safe mode first, also at the node's first start
//!   ([`Supervision`]).
//! * A device in a process of its own may be lost: its node goes on without it, and it is started again as the next generation of the same
//!   incarnation ([`crate::restarter`]).
//! * GPUs that send to each other are a group. Each is a device here and to the coordinators, and is lost and comes back by itself; one pump
//!   drives them all.
//! * Over NVSHMEM a group is one device with a process each. The one that was lost is counted, and marked; the others form the
//!   next group without it. That is another device than the one which the coordinators know, so the node joins as a new incarnation then.
//! * A node joins with a suspect device as lost, with what it was when it ran last (`known.rs`), and it comes back once it is cleared. A
//!   suspect member of a group of GPUs, and one that has never run here, are no part of that incarnation: the next one takes them.
//! * A device of threads in the agent's process is lost by a bug only, and that ends the agent. Where there are neither threads nor
//!   processes, in a simulation, one that is configured as a process is made of tasks, and may be lost like one.
//! * A mark of suspicion is a file in the node's state folder, so it outlives the agent and anybody on the machine can look at it, and
//!   remove it. It is kept in memory while it cannot be written, and without such a folder until the agent ends.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringfleet_actor::TypeRegistry;
use ringfleet_env::{Env, Instant, TaskHandle};
use ringfleet_gpu::cuda::capabilities::Capabilities;
use ringfleet_gpu::cuda::safe_mode::{self, Setting};
use ringfleet_gpu::cuda::start::{LINK_FAILURE_VARIABLE, StartKernel};
use ringfleet_gpu::process::backoff::{PAUSE_MAX, Verdict};
use ringfleet_gpu::process::supervision::{SafeMode, Supervision};
use ringfleet_gpu::process::{
    Failure, GroupDevice, GroupPlace, Kind, Launch, LaunchError, Member, ProcessDevice, Wanted, Witness, start_group,
};
use ringfleet_gpu::{CpuDevice, CpuDeviceConfig, Device};
use ringfleet_node_core::DeviceConfig as ProtoDevice;
use ringfleet_proto::control::{DeviceKind, DeviceReport, TypeReport};

use crate::agent::device_index;
use crate::config::DeviceConfig;
use crate::error::NodeError;
use crate::known::Known;
use crate::report;
use crate::shared::Shared;

/// Between two looks whether a mark of suspicion is gone, while no device is left.
pub(crate) const SUSPECT_LOOK: Duration = Duration::from_millis(250);
/// What the name of a mark begins with.
const MARK: &str = "suspect-";

/// What a device is driven by.
pub enum Handle {
    /// It has a pump of its own.
    Whole(Box<dyn Device>),
    /// It is a member of a group.
    Member(Box<dyn Member>),
}

/// A device that a node joins with.
pub struct StartedDevice {
    /// The device; none if it is suspect, and joins as lost.
    pub device: Option<Handle>,
    /// Its place in the group that it was started with, whose members follow each other.
    pub group: Option<GroupPlace>,
    /// What the coordinator is told of it.
    pub report: DeviceReport,
    /// What the protocol is told of it.
    pub proto: ProtoDevice,
    /// Whether it may be lost and come back while its node goes on.
    pub may_be_lost: bool,
    /// Names of the types that it cannot run.
    cannot: BTreeSet<String>,
    /// The GPUs that each of its GPUs reaches, by UUID, with the NVLinks to them.
    reaches: Vec<BTreeMap<String, Option<u16>>>,
    /// Those of each of its GPUs, by UUID. Empty if it joins as lost.
    pub(crate) capabilities: BTreeMap<String, Capabilities>,
    pub(crate) start_kernels: BTreeMap<String, StartKernel>,
}

/// What the page of metrics shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceHealth {
    /// Losses by name of device.
    pub lost: BTreeMap<String, u64>,
    /// Names of devices that are not used.
    pub suspect: BTreeSet<String>,
    /// Why they are not, if this agent has marked them.
    pub suspect_reasons: BTreeMap<String, String>,
    /// GPUs that run, or are being restarted, in safe mode, by name.
    pub safe_mode: BTreeMap<String, SafeMode>,
    /// The UUIDs of the GPUs that have run, by name.
    pub uuids: BTreeMap<String, String>,
    /// Names of devices that run.
    pub up: BTreeSet<String>,
    /// Names of devices that the node has joined without room for.
    pub left_out: BTreeSet<String>,
    /// The capabilities of the GPUs that have run in this incarnation, by UUID.
    pub capabilities: BTreeMap<String, Capabilities>,
    /// How each of them got its first kernel when it last started.
    pub start_kernels: BTreeMap<String, StartKernel>,
}

/// A device of this incarnation.
pub(crate) struct Running {
    /// Its place among the configurations.
    place: usize,
    /// What it is made of; nothing for threads in the agent's process.
    pub(crate) processes: Vec<Process>,
    /// Who saw the end of each, until that was counted.
    pub(crate) seen: Vec<Seen>,
    /// Of a member of a group: who saw the end of the last one.
    pub(crate) predecessor: Seen,
    /// What must not change while its node goes on.
    pub(crate) told: Told,
    /// Those of each of its GPUs when it last started, by UUID.
    pub(crate) capabilities: BTreeMap<String, Capabilities>,
    pub(crate) start_kernels: BTreeMap<String, StartKernel>,
}

/// What protocol and coordinators rely on: sizes, and the types that the device cannot run.
type Told = (ProtoDevice, BTreeSet<String>);

impl StartedDevice {
    /// One that is not there, and is to be what it was.
    fn lost(known: Known, index: usize) -> Self {
        let proto = known.proto();
        let Known { report, cannot, reaches, .. } = known;
        let report = DeviceReport { index: device_index(index).0, ..report };
        Self {
            device: None,
            group: None,
            report,
            proto,
            may_be_lost: true,
            cannot,
            reaches,
            capabilities: BTreeMap::new(),
            start_kernels: BTreeMap::new(),
        }
    }

    fn known(&self) -> Known {
        let Self { report, proto, cannot, reaches, .. } = self;
        let (report, cannot, reaches) = (report.clone(), cannot.clone(), reaches.clone());
        Known { report, ingress_capacity: proto.ingress_capacity, cannot, reaches }
    }

    pub(crate) fn told(&self) -> Told {
        (self.proto, self.cannot.clone())
    }
}

/// Who can say whether a process has ended and why; a device of tasks has none.
pub(crate) type Seen = Option<Witness>;

/// A device with its processes: one, or those of a group over NVSHMEM.
pub(crate) type Started = (StartedDevice, Vec<Seen>);

/// Starts devices.
#[derive(Clone)]
pub(crate) struct Starter {
    pub(crate) env: Env,
    types: TypeRegistry,
}

/// The devices of a node.
pub struct Devices {
    pub(crate) env: Env,
    configs: Vec<DeviceConfig>,
    pub(crate) starter: Starter,
    state: Option<PathBuf>,
    supervision: BTreeMap<String, Supervision>,
    /// The UUIDs of the GPUs that have run, by name.
    uuids: BTreeMap<String, String>,
    pauses: BTreeMap<String, Duration>,
    /// Marks that are not written, and what they say.
    marked: BTreeMap<String, String>,
    /// Why this agent last marked each device.
    suspect_reasons: BTreeMap<String, String>,
    /// Names of those that have run since this agent began.
    ran: BTreeSet<String>,
    /// What devices were when they ran last.
    known: BTreeMap<String, Known>,
    /// What this incarnation has, by index.
    pub(crate) running: Vec<Running>,
    /// Names of those that it has to do without.
    left_out: BTreeSet<String>,
    /// Devices that are being ended or started beside the agent.
    pub(crate) under_way: Vec<TaskHandle>,
}

impl Devices {
    /// The devices of this configuration; none runs.
    #[must_use]
    pub fn new(env: &Env, configs: &[DeviceConfig], types: &TypeRegistry, state: Option<PathBuf>) -> Self {
        Self {
            env: env.clone(),
            configs: configs.to_vec(),
            starter: Starter { env: env.clone(), types: types.clone() },
            state,
            supervision: BTreeMap::new(),
            uuids: BTreeMap::new(),
            pauses: BTreeMap::new(),
            marked: BTreeMap::new(),
            suspect_reasons: BTreeMap::new(),
            ran: BTreeSet::new(),
            known: BTreeMap::new(),
            running: Vec::new(),
            left_out: BTreeSet::new(),
            under_way: Vec::new(),
        }
    }

    /// Starts every device that may be used, and waits until there is one; `shared` shows meanwhile which ones are lost and suspect.
    ///
    /// # Errors
    /// A device that did not start though it was never lost, for a reason that safe mode does not cover: what was configured is not there.
    pub async fn start(&mut self, shared: &Shared) -> Result<Vec<StartedDevice>, NodeError> {
        // Those of the last incarnation that went while it was being stopped count, too, and nothing of them is left.
        for at in 0..self.running.len() {
            self.count_lost(at, false);
        }
        for under_way in self.under_way.drain(..) {
            under_way.await;
        }
        loop {
            self.running.clear();
            self.left_out.clear();
            // What cannot be written is tried again with the next look.
            let _ = self.write_marks();
            self.show(shared);
            let mut started = Vec::new();
            let mut place = 0;
            for config in self.configs.clone() {
                let names = names_of(&config);
                for (processes, (device, seen)) in self.start_one(&config, started.len(), shared).await? {
                    let nth = processes.first().and_then(|first| names.iter().position(|name| *name == first.name));
                    self.running.push(Running {
                        place: place + nth.unwrap_or(0),
                        processes,
                        seen,
                        predecessor: None,
                        told: device.told(),
                        capabilities: device.capabilities.clone(),
                        start_kernels: device.start_kernels.clone(),
                    });
                    started.push(device);
                }
                place += names.len().max(1);
            }
            if started.iter().any(|started| started.device.is_some()) {
                link_up(&mut started);
                self.left_out = self.configs.iter().flat_map(names_of).collect();
                for process in self.running.iter().flat_map(|running| &running.processes) {
                    self.left_out.remove(&process.name);
                }
                self.show(shared);
                return Ok(started);
            }
            self.env.sleep(SUSPECT_LOOK).await;
        }
    }

    /// Starts what one configuration asks for, without what is suspect: nothing if all of it is, one device, or the members of a group.
    async fn start_one(
        &mut self,
        config: &DeviceConfig,
        index: usize,
        shared: &Shared,
    ) -> Result<Vec<(Vec<Process>, Started)>, NodeError> {
        if let DeviceConfig::Cpu(cpu) = config {
            return Ok(vec![(Vec::new(), (self.starter.start_threads(cpu, index)?, Vec::new()))]);
        }
        let (mut apart, mut started) = (false, Vec::new());
        let mut waiting = processes_of(config);
        let fatal = |name: &str, error: &dyn std::fmt::Display| NodeError::Device {
            index: device_index(index).0,
            reason: format!("{name}: {error}"),
        };
        for process in &waiting {
            let setting = process.safe_mode_setting().map_err(|error| fatal(&process.name, &error))?;
            self.supervision.entry(process.name.clone()).or_insert_with(|| Supervision::new(setting));
        }
        if let [alone] = &waiting[..]
            && self.is_suspect(&alone.name)
            && let Some(known) = self.known_of(&alone.name)
        {
            self.uuids.extend(known.report.gpus.first().map(|gpu| (alone.name.clone(), gpu.uuid.clone())));
            let process = alone.clone().again(known.report.memory_bytes, None);
            return Ok(vec![(vec![process], (StartedDevice::lost(known, index), Vec::new()))]);
        }
        loop {
            waiting.retain(|process| !self.is_suspect(&process.name));
            if waiting.is_empty() {
                return Ok(started);
            }
            let now = if apart { &waiting[..1] } else { &waiting[..] };
            if let Some(pause) = self.pause_of(now) {
                self.env.sleep(pause).await;
            }
            let began = self.env.now();
            match self.starter.start_processes(&self.in_their_modes(now), index + started.len()).await {
                Ok(devices) => {
                    self.ran.extend(now.iter().map(|process| process.name.clone()));
                    self.record_gpus(now, &devices);
                    if let ([alone], [(device, _)]) = (now, &devices[..]) {
                        let name = alone.name.clone();
                        self.know(name, device);
                    }
                    for (device, seen) in devices {
                        let arena_bytes = device.report.memory_bytes / seen.len() as u64;
                        let processes =
                            waiting.drain(..seen.len()).map(|process| process.again(arena_bytes, device.group));
                        started.push((processes.collect(), (device, seen)));
                    }
                }
                Err((_, LaunchError::Unreachable { .. })) if !apart => {
                    let names: Vec<&str> = now.iter().map(|process| process.name.as_str()).collect();
                    tracing::warn!(
                        devices = %names.join(", "),
                        "these GPUs do not all reach each other's memory: each is a device of its own"
                    );
                    apart = true;
                }
                Err((member, error)) => {
                    let name = now[member].name.clone();
                    // It is tried again, within bounds, if it has run or failed before, or if safe mode may help.
                    let supervision = self.supervision_of(&name);
                    let may_work = supervision.total() > 0 || supervision.covers(&Failure::from(&error));
                    if !may_work && !self.ran.contains(&name) {
                        return Err(fatal(&name, &error));
                    }
                    self.failed_start(&name, began, &error);
                    // A pause may follow, and starting takes its time.
                    self.show(shared);
                }
            }
        }
    }

    fn supervision_of(&mut self, name: &str) -> &mut Supervision {
        self.supervision.entry(name.to_owned()).or_insert_with(|| Supervision::new(Setting::Off))
    }

    /// These processes as they are to be started now: those in safe mode, or whose linking has failed, are told so.
    pub(crate) fn in_their_modes(&self, processes: &[Process]) -> Vec<Process> {
        let mut processes = processes.to_vec();
        for Process { name, launch, .. } in &mut processes {
            if self.supervision.get(name).and_then(Supervision::safe_mode).is_some() {
                launch.env.push((safe_mode::VARIABLE.into(), "on".into()));
            }
            if let Some(why) = self.supervision.get(name).and_then(Supervision::link_failure) {
                launch.env.push((LINK_FAILURE_VARIABLE.into(), why.into()));
            }
        }
        processes
    }

    fn record_gpus(&mut self, processes: &[Process], devices: &[Started]) {
        for (process, gpu) in processes.iter().zip(devices.iter().flat_map(|(device, _)| &device.report.gpus)) {
            self.uuids.insert(process.name.clone(), gpu.uuid.clone());
            let Some(folder) = &self.state else { continue };
            if let Err(error) = crate::gpu_identity::record(&self.env, folder, &process.name, &gpu.uuid) {
                tracing::warn!(device = %process.name, %error, "cannot save the GPU's UUID");
            }
        }
    }

    fn known_of(&self, name: &str) -> Option<Known> {
        let written = || Known::load(&self.env, self.state.as_deref()?, name);
        self.known.get(name).cloned().or_else(written)
    }

    /// Remembers what a device is.
    fn know(&mut self, name: String, device: &StartedDevice) {
        let known = device.known();
        if let Some(folder) = self.state.as_ref().filter(|_| self.known_of(&name).as_ref() != Some(&known)) {
            known.save(&self.env, folder, &name);
        }
        self.known.insert(name, known);
    }

    /// How long to wait before these are started again.
    pub(crate) fn pause_of(&mut self, processes: &[Process]) -> Option<Duration> {
        processes.iter().filter_map(|process| self.pauses.remove(&process.name)).max()
    }

    /// The types that every one of these devices runs, as the coordinator is told: a set is only placed where all shards can live.
    #[must_use]
    pub fn types_of(&self, started: &[StartedDevice]) -> Vec<TypeReport> {
        let runs = |ty: &TypeReport| started.iter().all(|device| !device.cannot.contains(&ty.name));
        report::types(&self.starter.types).into_iter().filter(runs).collect()
    }

    /// The places in the configuration of the devices that run, by index.
    #[must_use]
    pub fn places(&self) -> Vec<usize> {
        self.running.iter().map(|running| running.place).collect()
    }

    /// Counts the processes of a device that were lost, not those that were stopped for it; `told` says that the device was lost.
    pub(crate) fn count_lost(&mut self, at: usize, told: bool) {
        let running = &mut self.running[at];
        let alone = running.processes.len() == 1;
        let mut lost = Vec::new();
        for (process, seen) in running.processes.iter().zip(std::mem::take(&mut running.seen)) {
            if matches!(&process.wanted, Wanted::Gpu(config) if config.returns_to.is_some()) {
                running.predecessor.clone_from(&seen);
            }
            if seen.as_ref().is_some_and(Witness::is_lost) || told && alone {
                lost.push((process.name.clone(), seen.and_then(|witness| witness.failure())));
            }
        }
        for (name, why) in lost {
            self.follow(&name, &why.unwrap_or_else(|| Failure::other("it has ended")), None);
        }
    }

    #[cfg(test)]
    fn fault(&mut self, name: &str, why: &str) {
        self.follow(name, &Failure::other(why), None);
    }

    /// A start that began then has failed. A program of another build is no fault of the device.
    pub(crate) fn failed_start(&mut self, name: &str, began: Instant, error: &LaunchError) {
        if let LaunchError::Mismatch(why) = error {
            tracing::error!(device = %name, %why, after = ?PAUSE_MAX, "device not started: its executable differs from the agent's; retrying");
            self.pauses.insert(name.to_owned(), PAUSE_MAX);
            return;
        }
        self.follow(name, &error.into(), Some(began));
    }

    /// Counts a failure and acts on the verdict. `began` is the beginning of the start that failed, if one did.
    fn follow(&mut self, name: &str, failure: &Failure, began: Option<Instant>) {
        let now = self.env.now();
        let supervision = self.supervision_of(name);
        let why = match supervision.safe_mode() {
            Some(mode) => format!("{failure} (in safe mode because of: {})", mode.why),
            None => failure.to_string(),
        };
        match supervision.fail(failure, began.unwrap_or(now), now) {
            Verdict::Restart { after } => {
                let mode = if supervision.safe_mode().is_some() { " in safe mode" } else { "" };
                tracing::error!(device = %name, %why, ?after, "device lost; it will be started again{mode}");
                self.pauses.insert(name.to_owned(), after);
            }
            Verdict::Suspect => {
                let until = if self.state.is_some() { "`ringfleet device clear`" } else { "the node is started again" };
                tracing::error!(device = %name, %why, "device lost repeatedly: suspect, not used until {until}");
                self.marked.insert(name.to_owned(), format!("{why}\n"));
                self.suspect_reasons.insert(name.to_owned(), why);
                if let Err(error) = self.write_marks() {
                    tracing::error!(%error, "cannot write the suspect marker; retrying");
                }
            }
        }
    }

    /// Writes the marks that are not written yet: `ringfleet device clear` knows no others.
    pub(crate) fn write_marks(&mut self) -> io::Result<()> {
        let Some(folder) = &self.state else { return Ok(()) };
        let disk = self.env.disk();
        while let Some((name, text)) = self.marked.first_key_value() {
            disk.create_dir_all(folder)?;
            disk.write_atomic(&mark_path(folder, name), text.as_bytes())?;
            self.marked.pop_first();
        }
        Ok(())
    }

    pub(crate) fn is_suspect(&self, name: &str) -> bool {
        let marked = |folder: &PathBuf| self.env.disk().exists(&mark_path(folder, name)).unwrap_or(false);
        self.marked.contains_key(name) || self.state.as_ref().is_some_and(marked)
    }

    pub(crate) fn show(&self, shared: &Shared) {
        let health = self.health();
        shared.update(|snapshot| snapshot.device_health = health);
    }

    /// For the page of metrics.
    #[must_use]
    pub fn health(&self) -> DeviceHealth {
        let names = self.configs.iter().flat_map(names_of);
        let mut health = DeviceHealth::default();
        for name in names {
            let supervision = self.supervision.get(&name);
            health.lost.insert(name.clone(), supervision.map_or(0, Supervision::total));
            if self.is_suspect(&name) {
                health.suspect_reasons.extend(self.suspect_reasons.get(&name).map(|why| (name.clone(), why.clone())));
                health.suspect.insert(name);
            } else if let Some(mode) = supervision.and_then(Supervision::safe_mode) {
                health.safe_mode.insert(name, mode.clone());
            }
        }
        health.uuids.clone_from(&self.uuids);
        let up = self.running.iter().filter(|running| !running.seen.is_empty()).flat_map(|running| &running.processes);
        health.up = up.map(|process| process.name.clone()).collect();
        health.left_out.clone_from(&self.left_out);
        health.capabilities = self.running.iter().flat_map(|running| running.capabilities.clone()).collect();
        health.start_kernels = self.running.iter().flat_map(|running| running.start_kernels.clone()).collect();
        health
    }
}

/// Handlers read it themselves, and take every value but `off` as `auto`.
const AVX2_SWITCH: &str = "RINGFLEET_CPU_AVX2";

fn check_avx2_switch(value: Option<&std::ffi::OsStr>) -> Result<(), String> {
    match &*value.unwrap_or_default().to_string_lossy() {
        "" | "auto" | "off" => Ok(()),
        other => Err(format!("{AVX2_SWITCH} is `{other}`; it can be auto or off")),
    }
}

impl Starter {
    fn start_threads(&self, cpu: &CpuDeviceConfig, index: usize) -> Result<StartedDevice, NodeError> {
        let types: Vec<_> = self.types.iter().collect();
        let index = device_index(index);
        let device = if self.env.has_threads() {
            check_avx2_switch(std::env::var_os(AVX2_SWITCH).as_deref())
                .map_err(|reason| NodeError::Device { index: index.0, reason })?;
            CpuDevice::start(cpu, &types, self.env.clock())
        } else {
            CpuDevice::start_tasks(&self.env, cpu, &types)
        };
        let device = device.map_err(|error| NodeError::Device { index: index.0, reason: error.to_string() })?;
        let report = DeviceReport {
            index: index.0,
            kind: DeviceKind::Cpu,
            workers: cpu.workers,
            // The host's memory is not set aside for actors: no bound of its own.
            memory_bytes: 0,
            gpus: Vec::new(),
        };
        let sets_max = report.kind.sets_max();
        let proto = ProtoDevice { workers: cpu.workers, members: 1, ingress_capacity: cpu.ingress_slots, sets_max };
        let (device, cannot, reaches) = (Handle::Whole(Box::new(device)), BTreeSet::new(), Vec::new());
        Ok(StartedDevice {
            device: Some(device),
            group: None,
            report,
            proto,
            may_be_lost: false,
            cannot,
            reaches,
            capabilities: BTreeMap::new(),
            start_kernels: BTreeMap::new(),
        })
    }

    /// Starts a process, or those of a group, as the devices from `index` on; says which one failed.
    pub(crate) async fn start_processes(
        &self,
        processes: &[Process],
        index: usize,
    ) -> Result<Vec<Started>, (usize, LaunchError)> {
        if let ([Process { wanted: Wanted::Cpu(cpu), .. }], false) = (processes, self.env.has_threads()) {
            let failed = |text| (0, LaunchError::Fault(Failure::other(text)));
            let started = self.start_threads(cpu, index).map_err(|error| failed(error.to_string()))?;
            return Ok(vec![(StartedDevice { may_be_lost: true, ..started }, vec![None])]);
        }
        let types: Vec<_> = self.types.iter().collect();
        let (clock, mine) = (self.env.clock(), processes.to_vec());
        let start = move || match &mine[..] {
            [alone] => {
                let device = ProcessDevice::start(alone.launch.clone(), &alone.wanted, &types, clock);
                device.map(|device| vec![device]).map_err(|error| (0, error))
            }
            together => {
                // Every member of a group is a GPU of one configuration.
                let Wanted::Gpu(wanted) = &together[0].wanted else { return Err((0, LaunchError::Confused)) };
                let launches = together.iter().map(|process| process.launch.clone()).collect();
                start_group(launches, wanted, &types, &clock).map_err(|error| (error.member, error.source))
            }
        };
        let members = self.env.run_blocking(start).await?;
        for (process, device) in processes.iter().zip(&members) {
            let (name, facts) = (&process.name, device.facts());
            tracing::info!(
                device = %name, pid = device.pid(), kind = ?facts.kind, hardware = %facts.name,
                group = members.len(), "device started"
            );
        }
        if members[0].fabric().is_none() {
            return Ok(vec![self.one_device(members, index, None)]);
        }
        let (count, workers) = (members.len() as u16, members[0].workers());
        let place = |member| (count > 1).then_some(GroupPlace { member, members: count, workers });
        let device = |(nth, member)| self.one_device(vec![member], index + usize::from(nth), place(nth));
        Ok((0..count).zip(members).map(device).collect())
    }

    /// Processes that are lost together, as one device.
    fn one_device(&self, members: Vec<ProcessDevice>, index: usize, group: Option<GroupPlace>) -> Started {
        let (mut cannot, mut seen) = (BTreeSet::new(), Vec::new());
        for device in &members {
            let runs: BTreeSet<&str> = device.runs().collect();
            let types = self.types.iter().map(|ty| ty.name);
            cannot.extend(types.filter(|ty| !runs.contains(ty)).map(str::to_owned));
            seen.push(Some(device.witness()));
        }
        let kind = match members[0].facts().kind {
            Kind::Cpu => DeviceKind::Cpu,
            Kind::Gpu => DeviceKind::Gpu,
        };
        let facts = || members.iter().map(ProcessDevice::facts).filter(|facts| facts.kind == Kind::Gpu);
        let (gpus, reaches) = (facts().map(report::gpu).collect(), facts().map(report::reaches).collect());
        let capabilities = facts().map(|facts| (facts.uuid.clone(), facts.capabilities.clone())).collect();
        let start_kernel = |member: &ProcessDevice| Some((member.facts().uuid.clone(), member.start_kernel()?));
        let start_kernels = members.iter().filter_map(start_kernel).collect();
        let memory_bytes = members.iter().map(ProcessDevice::arena_bytes).sum();
        let ingress_capacity = members[0].ingress_slots();
        let workers = members.iter().map(Device::workers).sum();
        let device = match <[ProcessDevice; 1]>::try_from(members) {
            Ok([member]) if member.fabric().is_some() => Handle::Member(Box::new(member)),
            Ok([alone]) => Handle::Whole(Box::new(alone)),
            Err(members) => Handle::Whole(Box::new(GroupDevice::new(members.into_iter().map(Box::new)))),
        };
        let report = DeviceReport { index: device_index(index).0, kind, workers, memory_bytes, gpus };
        let proto = ProtoDevice { workers, members: 1, ingress_capacity, sets_max: kind.sets_max() };
        let device = Some(device);
        let may_be_lost = true;
        (
            StartedDevice { device, group, report, proto, may_be_lost, cannot, reaches, capabilities, start_kernels },
            seen,
        )
    }
}

/// Says in the reports which of the node's GPUs reach each other. Others of the machine are nobody's business.
fn link_up(started: &mut [StartedDevice]) {
    let mut places = BTreeMap::new();
    for (device, started) in started.iter().enumerate() {
        for (gpu, report) in started.report.gpus.iter().enumerate() {
            places.insert(report.uuid.clone(), (device_index(device).0, gpu as u16));
        }
    }
    for started in started {
        for (report, reaches) in started.report.gpus.iter_mut().zip(&started.reaches) {
            report.links = report::links(reaches, &places);
        }
    }
}

/// A device process as it is configured.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) name: String,
    launch: Launch,
    wanted: Wanted,
}

impl Process {
    /// The setting in the environment that the process gets. Only GPUs have a safe mode.
    fn safe_mode_setting(&self) -> Result<Setting, ringfleet_gpu::cuda::CudaError> {
        if self.wanted.kind() != Kind::Gpu {
            return Ok(Setting::Off);
        }
        let own = self.launch.env.iter().rfind(|(name, _)| name == safe_mode::VARIABLE).map(|(_, value)| value.clone());
        Setting::parse(own.or_else(|| std::env::var_os(safe_mode::VARIABLE)).as_deref())
    }

    /// The same with as much memory for actors as it got: when it starts again, shards are placed by what the coordinators were told first.
    /// A member starts for its place in its group.
    fn again(mut self, arena_bytes: u64, group: Option<GroupPlace>) -> Self {
        if let Wanted::Gpu(config) = &mut self.wanted {
            config.arena_bytes = Some(arena_bytes);
            config.returns_to = group;
        }
        self
    }
}

fn processes_of(config: &DeviceConfig) -> Vec<Process> {
    match config {
        DeviceConfig::Cpu(_) => Vec::new(),
        DeviceConfig::Process { name, launch, wanted } => {
            vec![Process { name: name.clone(), launch: launch.clone(), wanted: wanted.clone() }]
        }
        DeviceConfig::Group { members, wanted } => {
            let process = |(name, launch): &(String, Launch)| Process {
                name: name.clone(),
                launch: launch.clone(),
                wanted: Wanted::Gpu(wanted.clone()),
            };
            members.iter().map(process).collect()
        }
    }
}

fn names_of(config: &DeviceConfig) -> Vec<String> {
    processes_of(config).into_iter().map(|process| process.name).collect()
}

pub(crate) fn mark_path(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{MARK}{name}"))
}

/// The devices that a node with this state folder does not use, and why.
///
/// # Errors
/// The system's, if the folder is there and cannot be read.
pub fn suspects(env: &Env, folder: &Path) -> io::Result<BTreeMap<String, String>> {
    let disk = env.disk();
    let mut found = BTreeMap::new();
    if !disk.exists(folder)? {
        return Ok(found);
    }
    for path in disk.list(folder)? {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if let Some(device) = name.strip_prefix(MARK) {
            let why = String::from_utf8_lossy(&disk.read(&path)?).trim().to_owned();
            found.insert(device.to_owned(), why);
        }
    }
    Ok(found)
}

/// Removes the mark of a device; `false` if it has none.
///
/// # Errors
/// The system's.
pub fn clear(env: &Env, folder: &Path, device: &str) -> io::Result<bool> {
    let path = mark_path(folder, device);
    let disk = env.disk();
    if !disk.exists(&path)? {
        return Ok(false);
    }
    disk.remove(&path)?;
    Ok(true)
}

#[cfg(test)]
mod safe_mode_tests;

#[cfg(test)]
mod tests {
    use ringfleet_gpu::process::{GpuConfig, Mismatch};

    use super::*;

    #[test]
    fn a_wrong_value_of_the_avx2_switch_is_refused() {
        let check = |value: Option<&str>| check_avx2_switch(value.map(AsRef::as_ref));
        assert_eq!([None, Some(""), Some("auto"), Some("off")].map(check), [const { Ok(()) }; 4]);
        assert_eq!(check(Some("0")).unwrap_err(), "RINGFLEET_CPU_AVX2 is `0`; it can be auto or off");
    }

    #[test]
    fn a_suspect_member_is_left_out_of_its_group() {
        let main = |env: Env| async move {
            let state = tempfile::tempdir().expect("a folder");
            let seen = state.path().join("seen");
            let member = |name: &str| {
                let script = format!("echo {name} >>{}; exit 3", seen.display());
                let args = ["-c".into(), script.into()].into();
                (
                    name.to_owned(),
                    Launch { program: "/bin/sh".into(), args, env: vec![], limit: Duration::from_secs(20) },
                )
            };
            let members = ["gpu-0", "gpu-1", "gpu-2"].map(member).into();
            let config = DeviceConfig::Group { members, wanted: GpuConfig::DEFAULT };
            let types = TypeRegistry::new([]).expect("no types");
            let mut devices = Devices::new(&env, &[config], &types, Some(state.path().to_owned()));
            let shared = Shared::new(&env, "n1");
            // All but one are suspect: that one is started alone, by its own name.
            for name in ["gpu-0", "gpu-2"] {
                std::fs::write(mark_path(state.path(), name), "signal: 9\n").expect("a mark");
            }
            let error = devices.start(&shared).await.err().expect("it gives up").to_string();
            assert_eq!(std::fs::read_to_string(&seen).expect("started"), "gpu-1\n");
            assert!(error.contains("gpu-1") && error.contains("exit status: 3"), "{error}");
            let health = devices.health();
            assert_eq!(health.lost.keys().collect::<Vec<_>>(), ["gpu-0", "gpu-1", "gpu-2"]);
            assert_eq!(health.suspect.iter().collect::<Vec<_>>(), ["gpu-0", "gpu-2"]);
            // One that has run before is tried again, within bounds: then it is suspect, too, and nobody else is.
            assert!(clear(&env, state.path(), "gpu-2").expect("removed"));
            devices.fault("gpu-1", "signal: 9");
            devices.fault("gpu-2", "signal: 9");
            let all_suspect = async {
                while shared.snapshot().device_health.suspect.len() < 3 {
                    env.sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::select! {
                _ = devices.start(&shared) => panic!("there is nothing to start"),
                seen = env.timeout(Duration::from_secs(20), all_suspect) => seen.expect("all of them fail"),
            }
        };
        Env::run_tokio(1, main).expect("a runtime");
    }

    #[test]
    fn a_device_process_of_another_build_does_not_make_its_device_suspect() {
        let main = |env: Env| async move {
            let types = TypeRegistry::new([]).expect("no types");
            let mut devices = Devices::new(&env, &[], &types, None);
            let began = env.now();
            let other_build = Mismatch::Types { version: "0.2.0".to_owned(), what: "has others".to_owned() }.into();
            for _ in 0..3 {
                devices.failed_start("gpu-0", began, &other_build);
            }
            assert!(!devices.is_suspect("gpu-0"));
            for _ in 0..2 {
                devices.failed_start("gpu-0", began, &LaunchError::Confused);
            }
            assert!(devices.is_suspect("gpu-0"), "other failures count");
        };
        Env::run_tokio(1, main).expect("a runtime");
    }

    #[test]
    fn a_node_that_waits_for_a_suspect_device_says_so_while_it_waits() {
        let limit = Duration::from_secs(20);
        let main = |env: Env| async move {
            let state = tempfile::tempdir().expect("a folder");
            std::fs::write(mark_path(state.path(), "gpu-0"), "signal: 9\n").expect("a mark");
            let config = DeviceConfig::Process {
                name: "gpu-0".to_owned(),
                launch: Launch { program: "/nonexistent".into(), args: vec![], env: vec![], limit },
                wanted: Wanted::Cpu(CpuDeviceConfig::DEFAULT),
            };
            let types = TypeRegistry::new([]).expect("no types");
            let mut devices = Devices::new(&env, &[config], &types, Some(state.path().to_owned()));
            let shared = Shared::new(&env, "n1");
            let said = async {
                while !shared.not_ready().is_some_and(|why| why.contains("suspect devices: gpu-0")) {
                    env.sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::select! {
                _ = devices.start(&shared) => panic!("there is a mark"),
                said = env.timeout(limit, said) => said.expect("it says so while it waits"),
            }
            assert!(clear(&env, state.path(), "gpu-0").expect("removed"));
            // Cleared: it is started, which fails here for want of a program.
            assert!(matches!(env.timeout(limit, devices.start(&shared)).await, Ok(Err(NodeError::Device { .. }))));
            assert!(shared.snapshot().device_health.suspect.is_empty());
        };
        Env::run_tokio(1, main).expect("a runtime");
    }

    #[test]
    fn a_device_whose_mark_could_not_be_written_can_be_cleared_once_it_can() {
        let main = |env: Env| async move {
            let (limit, folder) = (Duration::from_secs(20), tempfile::tempdir().expect("a folder"));
            let (state, seen) = (folder.path().join("state"), folder.path().join("seen"));
            std::fs::write(&state, "no folder").expect("a file in its place");
            let args = ["-c".into(), format!("echo started >{}; exit 3", seen.display()).into()].into();
            let config = DeviceConfig::Process {
                name: "gpu-0".to_owned(),
                launch: Launch { program: "/bin/sh".into(), args, env: vec![], limit },
                wanted: Wanted::Cpu(CpuDeviceConfig::DEFAULT),
            };
            let types = TypeRegistry::new([]).expect("no types");
            let mut devices = Devices::new(&env, &[config], &types, Some(state.clone()));
            let shared = Shared::new(&env, "n1");
            devices.fault("gpu-0", "signal: 9");
            devices.fault("gpu-0", "signal: 9");
            assert!(devices.is_suspect("gpu-0") && !clear(&env, &state, "gpu-0").unwrap_or(false));
            std::fs::remove_file(&state).expect("mended");
            let cleared = async {
                while !clear(&env, &state, "gpu-0").expect("a folder, or nothing") {
                    env.sleep(Duration::from_millis(5)).await;
                }
                while !seen.exists() {
                    env.sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::select! {
                _ = devices.start(&shared) => panic!("it has run before: it is tried again"),
                cleared = env.timeout(limit, cleared) => cleared.expect("it is started again"),
            }
        };
        Env::run_tokio(1, main).expect("a runtime");
    }
}
