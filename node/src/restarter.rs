//! Devices that are lost while their node goes on, and start again (C2, C9, C10).
//!
//! ```text
//!   agent ──lost, with its rest──> restarter: ends what is left of it, counts the fault, pauses, starts it again
//!   agent <──────back────────────/      suspect: looks for the mark until it is cleared
//! ```
//! A device that was suspect when its node joined has joined as lost: the restarter looks for its mark from the beginning.
//!
//! The agent loses nothing else meanwhile: the restarter runs beside it, one task for each device that is being ended or started, and what it
//! hands over is a device that nobody has used.
//!
//! A device that comes back takes the place of the lost one, so it must be what the coordinators were told when the node joined: as many
//! workers, and every type. GPUs that formed one device over NVSHMEM and do not all start again are another one. Then the agent gives its incarnation up,
//! and the node joins with what there is.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use ringfleet_abi::DeviceIndex;
use ringfleet_env::Instant;
use ringfleet_gpu::process::{LaunchError, Witness};
use tokio::sync::{Notify, mpsc};

use crate::{
    agent::device_index,
    devices::{Devices, Handle, Running, SUSPECT_LOOK, Started},
    shared::Shared,
};

/// When nothing is due, the restarter looks again after so long.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// What the restarter tells the agent.
pub enum Back {
    /// This device is here again, and knows nothing.
    Here(DeviceIndex, Handle),
    /// This one will not be what it was.
    Changed(DeviceIndex),
}

/// What is left of a lost device. Dropping it waits for the device's end.
type Remains = Box<dyn Send>;

/// The agent's end.
pub struct Returns {
    /// Takes lost devices. There is room for each of them.
    lost: mpsc::Sender<(DeviceIndex, Remains)>,
    /// What became of them.
    pub back: mpsc::Receiver<Back>,
}

impl Returns {
    /// Hands over what is left of a lost device.
    pub fn lose(&self, index: DeviceIndex, remains: impl Send + 'static) {
        // The restarter goes only when this incarnation is over.
        let _ = self.lost.try_send((index, Box::new(remains)));
    }
}

/// The restarter's end.
pub struct Losses {
    lost: mpsc::Receiver<(DeviceIndex, Remains)>,
    back: mpsc::Sender<Back>,
    agent: Arc<Notify>,
}

/// Between the agent and the restarter of so many devices; `agent` is notified of each return.
#[must_use]
pub fn channel(devices: usize, agent: &Arc<Notify>) -> (Returns, Losses) {
    // At most one message of each device is under way, either way.
    let (lost, losses) = mpsc::channel(devices.max(1));
    let (returns, back) = mpsc::channel(devices.max(1));
    (Returns { lost, back }, Losses { lost: losses, back: returns, agent: agent.clone() })
}

/// What a task has done.
enum Done {
    /// Nothing is left of a lost device.
    Ended(DeviceIndex),
    /// It was started again, from this time on, or was not.
    Started(DeviceIndex, Instant, Result<Box<Started>, (usize, LaunchError)>),
}

impl Devices {
    /// Ends lost devices and starts them again, until it is dropped.
    pub async fn keep(&mut self, mut losses: Losses, shared: &Shared) -> Infallible {
        let (tell, mut done) = mpsc::channel(self.running.len().max(1));
        // When each device that is lost is to be started, or looked at again.
        let absent = |(_, running): &(usize, &Running)| running.seen.is_empty() && !running.processes.is_empty();
        let absent = self.running.iter().enumerate().filter(absent).map(|(at, _)| device_index(at));
        let mut due: BTreeMap<DeviceIndex, Instant> =
            absent.map(|index| (index, self.env.now() + SUSPECT_LOOK)).collect();
        loop {
            let next = due.values().min().copied().unwrap_or_else(|| self.env.now() + LOOK_EVERY);
            tokio::select! {
                Some((index, remains)) = losses.lost.recv() => self.end(index, remains, tell.clone()),
                Some(done) = done.recv() => match done {
                    Done::Ended(index) => {
                        self.count_lost(usize::from(index.0), true);
                        due.insert(index, self.next_try(index));
                    }
                    Done::Started(index, _, Ok(started)) => {
                        let back = self.take_back(index, *started);
                        // There is room, and an agent that has ended needs no devices.
                        let _ = losses.back.try_send(back);
                        losses.agent.notify_one();
                    }
                    Done::Started(index, began, Err((member, error))) => {
                        let name = self.running[usize::from(index.0)].processes[member].name.clone();
                        self.failed_start(&name, began, &error);
                        due.insert(index, self.next_try(index));
                    }
                },
                () = self.env.sleep_until(next) => {
                    let now = self.env.now();
                    // What cannot be written is tried again with the next look.
                    let _ = self.write_marks();
                    while let Some(index) = due.iter().find_map(|(index, at)| (*at <= now).then_some(*index)) {
                        due.remove(&index);
                        let Running { processes, predecessor, .. } = &self.running[usize::from(index.0)];
                        let suspects = processes.iter().filter(|process| self.is_suspect(&process.name)).count();
                        // C2: a member that was left behind may still write into the rings that its successor would get.
                        if suspects == processes.len() || predecessor.as_ref().is_some_and(Witness::lingers) {
                            due.insert(index, now + SUSPECT_LOOK);
                        } else if suspects == 0 {
                            self.start_again(index, tell.clone());
                        } else {
                            let _ = losses.back.try_send(Back::Changed(index));
                            losses.agent.notify_one();
                        }
                    }
                }
            }
            self.show(shared);
        }
    }

    fn next_try(&mut self, index: DeviceIndex) -> Instant {
        let processes = self.running[usize::from(index.0)].processes.clone();
        self.env.now() + self.pause_of(&processes).unwrap_or_default()
    }

    /// Ends what is left of a device: its process, and what the system keeps for it.
    fn end(&mut self, index: DeviceIndex, remains: Remains, tell: mpsc::Sender<Done>) {
        let env = self.env.clone();
        self.beside("end of a device", async move {
            env.run_blocking(move || drop(remains)).await;
            // Nobody listens when the incarnation has ended.
            let _ = tell.send(Done::Ended(index)).await;
        });
    }

    fn start_again(&mut self, index: DeviceIndex, tell: mpsc::Sender<Done>) {
        let processes = self.in_their_modes(&self.running[usize::from(index.0)].processes);
        let starter = self.starter.clone();
        self.beside("start of a device", async move {
            let began = starter.env.now();
            let started = starter.start_processes(&processes, usize::from(index.0)).await;
            // They were one device before.
            let started = started.and_then(|mut devices| devices.pop().ok_or((0, LaunchError::Confused)));
            if let Err(unheard) = tell.send(Done::Started(index, began, started.map(Box::new))).await {
                // Dropping a device waits for its end.
                starter.env.run_blocking(move || drop(unheard)).await;
            }
        });
    }

    fn beside(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.under_way.retain(|task| !task.is_finished());
        self.under_way.push(self.env.spawn(name, task));
    }

    fn take_back(&mut self, index: DeviceIndex, (device, seen): Started) -> Back {
        let running = &mut self.running[usize::from(index.0)];
        if running.told != device.told() {
            tracing::error!(device = %index, "a device that was lost is back with other workers or types");
            return Back::Changed(index);
        }
        running.capabilities = device.capabilities;
        running.start_kernels = device.start_kernels;
        let Some(device) = device.device else { return Back::Changed(index) };
        running.seen = seen;
        Back::Here(index, device)
    }
}
