//! The CPU device: a thread per worker, a task per worker, or workers stepped by hand. The same workers, the same loop.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, mpsc};
use std::task::Waker;
use std::time::Duration;

use ringfleet_abi::limits::{MESSAGE_SLOTS_MAX, RING_SLOTS_MIN};
use ringfleet_abi::slots::slots_for;
use ringfleet_abi::{Control, Envelope, SetId, Status, WorkerCounters, WorkerIndex};
use ringfleet_actor::{TypeDescriptor, Width};
use ringfleet_device::hot_keys::HotKey;
use ringfleet_device::profile::Profile;
use ringfleet_device::tables::SharedTable;
use ringfleet_env::{Clock, Env, TaskHandle};
use ringfleet_runs::{Bundle, Queue, Run};

use crate::config::{ConfigError, CpuDeviceConfig};
use crate::device::{Device, Full};
use crate::image::Images;
use crate::memory::HeapRing;
use crate::parker::Parker;
use crate::port::{Bundles, Port, WorkerEnds};
use crate::running::{Running, Threaded};
use crate::sync::thread::{Builder, JoinHandle};
use crate::sync::{AtomicBool, AtomicU64, Ordering, thread};
use crate::worker::{DevicePage, Intake, Packer, Round, Worker, WorkerPage, WorkerRings};

/// A device cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is impossible.
    #[error("invalid CPU device configuration")]
    Config(#[from] ConfigError),
    /// Memory for the rings or a thread was refused.
    #[error("the operating system refused memory or a thread for the CPU device")]
    System(#[from] io::Error),
}

/// A device of threads, or of tasks where there are no threads. Dropping it ends them; it waits for threads to end
/// their round, a second at most.
#[derive(Debug)]
pub struct CpuDevice {
    port: Port,
    threads: Vec<JoinHandle<()>>,
    /// The workers that have them.
    threaded: Vec<Arc<Threaded>>,
    tasks: Vec<TaskHandle>,
}

impl CpuDevice {
    /// Starts the workers. They are fenced until the first lease. `types` is the table that [`Control::AddSet`]
    /// indexes.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(
        config: &CpuDeviceConfig,
        types: &[&'static TypeDescriptor],
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StartError> {
        let (port, workers) = build(config, types, clock.clone())?;
        // From here on, dropping the device ends the threads that have started.
        let mut device = Self { port, threads: Vec::new(), threaded: Vec::new(), tasks: Vec::new() };
        for worker in workers {
            let name = format!("ringfleet-w{}", worker.index());
            let running = Running::new(worker, device.port.page().clone(), clock.clone(), config.spin_ns);
            let threaded = Arc::new(Threaded::new(running));
            device.threaded.push(threaded.clone());
            device.threads.push(Builder::new().name(name).spawn(move || threaded.run())?);
        }
        Ok(device)
    }

    /// The same device with a task of `env` for each worker: for a simulation, whose one thread runs everything in virtual time. A
    /// worker never spins there, and lets other tasks run after each round.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start_tasks(
        env: &Env,
        config: &CpuDeviceConfig,
        types: &[&'static TypeDescriptor],
    ) -> Result<Self, StartError> {
        let (port, workers) = build(config, types, env.clock())?;
        let start = |worker| {
            let running = Running::new(worker, port.page().clone(), env.clock(), 0);
            env.spawn("device worker", running.run_in_task(env.clone())).abort_on_drop()
        };
        let tasks = workers.into_iter().map(start).collect();
        Ok(Self { port, threads: Vec::new(), threaded: Vec::new(), tasks })
    }

    /// The same workers without threads: see [`SteppedDevice`].
    ///
    /// # Errors
    /// [`StartError`].
    pub fn stepped(
        config: &CpuDeviceConfig,
        types: &[&'static TypeDescriptor],
        clock: Arc<dyn Clock>,
    ) -> Result<SteppedDevice, StartError> {
        let (port, workers) = build(config, types, clock)?;
        Ok(SteppedDevice { port, workers })
    }
}

impl CpuDevice {
    fn push_and_run(&mut self, queue: &mut Queue) -> usize {
        let threaded = if queue.len() <= BORROWED_MESSAGES_MAX { &self.threaded[..] } else { &[] };
        self.port.push_queue(queue, |worker| threaded.get(worker).is_some_and(|it| it.borrow_for_round()))
    }
}

/// For whoever carries between this device and another memory, and knows the worker of each envelope.
impl CpuDevice {
    #[doc(hidden)]
    pub fn push_to(&mut self, worker: WorkerIndex, envelope: &Envelope) -> bool {
        self.port.push_to(worker, envelope)
    }

    #[doc(hidden)]
    pub fn push_run_to(&mut self, worker: WorkerIndex, run: Run) -> bool {
        self.port.push_run_to(worker, run)
    }

    #[doc(hidden)]
    pub fn publish_ingress(&mut self) {
        self.port.publish_ingress();
    }

    #[doc(hidden)]
    pub fn poll_egress_of(&mut self, worker: WorkerIndex, envelopes: &mut [Envelope]) -> usize {
        self.port.poll_egress_of(worker, envelopes, None)
    }
}

impl Drop for CpuDevice {
    fn drop(&mut self) {
        self.port.page().stop.store(true, Ordering::Release);
        self.port.wake_all();
        self.tasks.clear();
        // A worker that is stuck in a handler is left to itself: it ends when it comes back, and nobody reads what it publishes (C2, C9).
        for _ in 0..DROP_LOOKS_MAX {
            // A panic was caught in the thread and reported by `poll_status`.
            self.threads.retain(|thread| !thread.is_finished());
            if self.threads.is_empty() {
                return;
            }
            thread::park_timeout(DROP_LOOK);
        }
    }
}

/// A device that does nothing by itself: its caller decides which worker does its next round, in the caller's thread.
/// Together with a [`ringfleet_env::ManualClock`] everything it does is determined by the calls: for tests and
/// simulation.
#[derive(Debug)]
pub struct SteppedDevice {
    port: Port,
    workers: Vec<Worker>,
}

impl SteppedDevice {
    fn push_and_run(&mut self, queue: &mut Queue) -> usize {
        self.port.push_queue(queue, |_| false)
    }

    /// Lets one worker do one round; says whether it did anything.
    ///
    /// # Panics
    /// If the device has no such worker, or by a bug of the device.
    pub fn step(&mut self, worker: WorkerIndex) -> bool {
        self.workers[worker.0 as usize].round() == Round::Worked
    }

    /// Lets every worker do one round, in order; says whether any did anything.
    pub fn step_all(&mut self) -> bool {
        let workers = self.workers();
        (0..workers).fold(false, |worked, worker| self.step(WorkerIndex(worker)) | worked)
    }

    /// Steps all workers until none has anything to do, for at most `rounds` rounds each; says whether that was enough.
    pub fn settle(&mut self, rounds: usize) -> bool {
        (0..rounds).any(|_| !self.step_all())
    }
}

macro_rules! through_the_port {
    ($device:ty) => {
        impl Device for $device {
            fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize {
                self.port.push_ingress(envelopes)
            }

            fn ingress_worker(&self, envelope: &Envelope) -> WorkerIndex {
                WorkerIndex(self.port.worker_of(envelope))
            }

            fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize {
                self.port.poll_egress(envelopes, None)
            }

            fn push_queue(&mut self, queue: &mut Queue) -> usize {
                self.push_and_run(queue)
            }

            fn poll_sorted(&mut self, envelopes: &mut [Envelope], bundles: &mut Vec<Bundle>) -> usize {
                self.port.poll_egress(envelopes, Some(bundles))
            }

            fn submit(&mut self, control: Control) -> Result<(), Full> {
                self.port.submit(control)
            }

            fn poll_status(&mut self) -> Option<Status> {
                self.port.poll_status()
            }

            fn counters(&self, worker: WorkerIndex) -> WorkerCounters {
                self.port.counters(worker)
            }

            fn ingress_done(&self, worker: WorkerIndex) -> u64 {
                self.port.ingress_done(worker)
            }

            fn workers(&self) -> u16 {
                self.port.workers()
            }

            fn images(&self) -> Images {
                self.port.page().images.clone()
            }

            fn put_table(&mut self, table: u64, data: SharedTable) {
                self.port.put_table(table, data);
            }

            fn actors_by_set(&self) -> BTreeMap<SetId, u64> {
                self.port.sum_by_set(|count| &count.actors)
            }

            fn handled_by_set(&self) -> BTreeMap<SetId, u64> {
                self.port.sum_by_set(|count| &count.handled)
            }

            fn hot_keys(&self) -> Vec<HotKey> {
                self.port.hot_keys.keys()
            }

            fn profile(&self) -> Option<Arc<Profile>> {
                self.port.profile.as_ref().map(|(profile, _)| profile.clone())
            }

            fn check_workers(&mut self, now_ns: u64) {
                self.port.check_workers(now_ns);
            }

            fn can_wake(&self) -> bool {
                true
            }

            fn watch(&mut self, waker: &Waker) {
                self.port.watch(waker);
            }
        }
    };
}

through_the_port!(CpuDevice);
through_the_port!(SteppedDevice);

fn build(
    config: &CpuDeviceConfig,
    types: &[&'static TypeDescriptor],
    clock: Arc<dyn Clock>,
) -> Result<(Port, Vec<Worker>), StartError> {
    config.check()?;
    let workers = config.workers as usize;
    let page = Arc::new(DevicePage {
        lease_ns: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        sorts_egress: AtomicBool::new(false),
        workers: (0..workers).map(|_| WorkerPage::default()).collect(),
        driver: Parker::default(),
        images: Images::default(),
        spare_images: Default::default(),
        grant: Default::default(),
        quota: Arc::default(),
    });
    let types: Arc<[&'static TypeDescriptor]> = types.into();
    let mut outbound: Vec<Vec<_>> = (0..workers).map(|_| Vec::new()).collect();
    // A message enters a ring whole.
    let named = types.iter().flat_map(|ty| ty.kinds.iter().chain(ty.sends).copied());
    let of_wide = types.iter().filter(|ty| ty.width != Width::Lane).flat_map(|ty| ty.sent_messages());
    let slots_min =
        slots_for(named.chain(of_wide).map(|kind| kind.bytes).max().unwrap_or(0)).next_power_of_two() as u32;
    // The longest message of an uploaded type.
    let message_slots = config
        .ring_slots
        .min(config.ingress_slots)
        .min(config.egress_slots)
        .max(slots_min)
        .min(MESSAGE_SLOTS_MAX as u32);
    let mut inbound: Vec<Vec<_>> = (0..workers).map(|_| Vec::new()).collect();
    for from in &mut outbound {
        for to in &mut inbound {
            let (producer, consumer) = HeapRing::ends(config.ring_slots.max(slots_min))?;
            from.push(producer);
            to.push(consumer);
        }
    }
    let (mut ends, mut made) = (Vec::new(), Vec::new());
    for (index, (outbound, inbound)) in outbound.into_iter().zip(inbound).enumerate() {
        let (to_ingress, slots) = HeapRing::ends(config.ingress_slots.max(slots_min))?;
        // A batch, and the rest of its last message; or a bulk message.
        let batch = config.batch + message_slots - 1;
        let (expanded, ingress) = HeapRing::ends(batch.next_power_of_two().max(slots_min).max(RING_SLOTS_MIN))?;
        let ((to_runs, runs), (bundles, from_bundles)) = (mpsc::channel(), mpsc::channel());
        let (intake, packer) = (Intake::new(slots, runs, expanded), Packer::new(bundles));
        let (egress, from_egress) = HeapRing::ends(config.egress_slots.max(slots_min))?;
        let (to_control, control) = HeapRing::ends(config.control_slots)?;
        let (to_tables, tables) = mpsc::channel();
        let (status, from_status) = HeapRing::ends(config.status_slots)?;
        ends.push(WorkerEnds {
            ingress: to_ingress,
            runs: to_runs,
            egress: from_egress,
            bundles: Bundles::new(from_bundles),
            control: to_control,
            tables: to_tables,
            status: from_status,
        });
        let rings = WorkerRings { inbound, ingress, intake, packer, outbound, egress, control, tables, status };
        made.push(Worker::new(index as u16, config, rings, types.clone(), page.clone(), clock.clone()));
    }
    let port = Port::new(page, ends, types.len(), message_slots as usize, config.stall_ns);
    Ok((port, made))
}

/// For no more messages than these does the driver run a sleeping worker's round itself.
const BORROWED_MESSAGES_MAX: usize = 64;
/// How often, and after which pauses, a device that is dropped looks whether its threads have ended: for a second.
const DROP_LOOKS_MAX: usize = 5_000;
const DROP_LOOK: Duration = Duration::from_micros(200);
