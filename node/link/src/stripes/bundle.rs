//! The stripes of one link: their queues, and the task that carries each.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering},
};

use bytes::Bytes;
use ringfleet_env::TaskHandle;
use tokio::sync::{Notify, mpsc};

use super::{StripeCounters, Striping};
use crate::{Connection, FrameReceiver, FrameSender, Lanes, code};

pub(super) const DATA: usize = 0;
pub(super) const ANSWERS: usize = 1;
pub(super) const BULK: usize = 2;

/// Frames of one lane that wait for a stripe in each direction (C9). A sender passes a full stripe over, and a reader waits.
const FRAMES_AHEAD: usize = 4;

/// By lane.
type Senders = [mpsc::Sender<Bytes>; 3];

#[derive(Debug)]
pub(super) struct Bundle {
    pub(super) first: Connection,
    pub(super) striping: Striping,
    /// Whether the first connection has a bulk lane. Then each stripe has one.
    pub(super) has_bulk: bool,
    /// A lane has carried enough to be worth more connections.
    pub(super) busy: Notify,
    counters: Arc<StripeCounters>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The stripes that run, with the queues to their writers.
    outbound: Vec<(u8, Senders)>,
    /// The queues from their readers by lane and stripe, until the lane's receiver takes them.
    inbound: BTreeMap<(usize, u8), mpsc::Receiver<Bytes>>,
    tasks: Vec<TaskHandle>,
    has_ended: bool,
}

impl State {
    fn check_free(&self, stripe: u8) -> Result<(), String> {
        if self.has_ended {
            return Err("the link is down".to_owned());
        }
        if self.outbound.iter().any(|(running, _)| *running == stripe) {
            return Err(format!("the link already has connection {stripe}"));
        }
        Ok(())
    }
}

impl Bundle {
    pub(super) fn new(
        first: Connection,
        striping: Striping,
        has_bulk: bool,
        counters: Arc<StripeCounters>,
    ) -> Arc<Self> {
        Arc::new(Self { first, striping, has_bulk, busy: Notify::new(), counters, state: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The task ends with the link.
    pub(super) fn keep(&self, task: TaskHandle) {
        self.lock().tasks.push(task.abort_on_drop());
    }

    /// Ends all tasks, which closes their connections.
    pub(super) fn end(&self) {
        let ended = std::mem::replace(&mut *self.lock(), State { has_ended: true, ..State::default() });
        drop(ended);
    }

    /// From now on the peer may point to this stripe. Returns where its frames go.
    pub(super) fn expect(&self, stripe: u8) -> Result<Senders, String> {
        if !(1..self.striping.connections).contains(&stripe) {
            return Err(format!("a link of {} connections has no number {stripe}", self.striping.connections));
        }
        let mut state = self.lock();
        state.check_free(stripe)?;
        Ok([DATA, ANSWERS, BULK].map(|lane| {
            let (sender, receiver) = mpsc::channel(FRAMES_AHEAD);
            state.inbound.insert((lane, stripe), receiver);
            sender
        }))
    }

    /// From now on this side sends on the stripe, too.
    pub(super) fn start(
        &self,
        stripe: u8,
        connection: Connection,
        lanes: Lanes,
        inbound: Senders,
    ) -> Result<(), String> {
        let mut state = self.lock();
        state.check_free(stripe)?;
        let [(data, data_queue), (answers, answers_queue), (bulk, bulk_queue)] =
            [(); 3].map(|()| mpsc::channel(FRAMES_AHEAD));
        let (first, open) = (self.first.clone(), Open::new(self.counters.clone()));
        let carry = async move {
            let counters = &*open.0;
            let carry_bulk = async {
                let Some((out, inn)) = lanes.bulk else { return std::future::pending().await };
                tokio::select! {
                    biased;
                    why = write(out, bulk_queue) => why,
                    why = read(inn, &inbound[BULK], counters) => why,
                }
            };
            let why = tokio::select! {
                biased;
                why = write(lanes.answers_out, answers_queue) => why,
                why = write(lanes.data_out, data_queue) => why,
                why = read(lanes.answers_in, &inbound[ANSWERS], counters) => why,
                why = read(lanes.data_in, &inbound[DATA], counters) => why,
                why = carry_bulk => why,
                why = connection.closed() => why.to_string(),
                why = first.closed() => why.to_string(),
            };
            let why = format!("connection {stripe} of the link: {why}");
            let is_orderly = connection.close_reason().is_some_and(|reason| reason.is_of(code::NORMAL));
            if first.close_reason().is_none() && !is_orderly {
                tracing::info!(peer = %first.peer(), why, "closing a link");
            }
            first.close(code::NORMAL, &why);
            connection.close(code::NORMAL, &why);
            drop(open);
        };
        state.tasks.push(self.first.env().spawn("stripe", carry).abort_on_drop());
        state.outbound.push((stripe, [data, answers, bulk]));
        Ok(())
    }

    /// Gives a frame to the next stripe in turn that has room, and returns its number. Gives it back if the first connection is next.
    pub(super) fn offer(&self, lane: usize, turn: &mut usize, mut frame: Bytes) -> Result<u8, Bytes> {
        let state = self.lock();
        while let Some((stripe, queues)) = state.outbound.get(*turn) {
            *turn += 1;
            match queues[lane].try_send(frame) {
                Ok(()) => return Ok(*stripe),
                Err(refused) => frame = refused.into_inner(),
            }
        }
        *turn = 0;
        Err(frame)
    }

    pub(super) fn take_inbound(&self, lane: usize, stripe: u8) -> Option<mpsc::Receiver<Bytes>> {
        self.lock().inbound.remove(&(lane, stripe))
    }
}

/// Counts a stripe for as long as it lives.
struct Open(Arc<StripeCounters>);

impl Open {
    fn new(counters: Arc<StripeCounters>) -> Self {
        counters.open.fetch_add(1, Ordering::Relaxed);
        Self(counters)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Writes until the stream breaks; says why.
async fn write(mut stream: FrameSender, mut queue: mpsc::Receiver<Bytes>) -> String {
    while let Some(frame) = queue.recv().await {
        if let Err(error) = stream.queue_bytes(frame) {
            return error.to_string();
        }
        if let Err(error) = stream.flush().await {
            return error.to_string();
        }
    }
    "the link is down".to_owned()
}

/// Reads until the stream breaks; says why.
async fn read(mut stream: FrameReceiver, queue: &mpsc::Sender<Bytes>, counters: &StripeCounters) -> String {
    loop {
        let frame = match stream.recv().await {
            Ok(Some(frame)) => frame,
            Ok(None) => return "the peer closed a stream".to_owned(),
            Err(error) => return error.to_string(),
        };
        counters.frames.fetch_add(1, Ordering::Relaxed);
        if queue.send(frame).await.is_err() {
            return "the link is down".to_owned();
        }
    }
}
