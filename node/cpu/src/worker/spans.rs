//! Writes the [records](ringfleet_abi::span) of traced messages, watched actors and sets that keep provenance.
//!
//! A worker collects them in a round, and hands them to the port before it publishes what the round has sent.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use bytemuck::bytes_of;
use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX, STATE_BYTES_MAX};
use ringfleet_abi::span::{
    SEND_BROADCAST, SEND_HOW_SHIFT, SEND_PUBLISH, SEND_REPLY, SEND_TELL, SEND_TIMER, SPAN_ALIGN, SPAN_DEAD,
    SPAN_STOPPED, SPAN_WATCHED, SendHead, SpanHead,
};
use ringfleet_abi::{DeadReason, Envelope, Failure, Flags, WorkerIndex};
use ringfleet_actor::{SendBuffer, Target};
use ringfleet_device::spans::{Probes, SpanQueue};
use ringfleet_env::Clock;

use super::WorkerPage;
use crate::sync::{AtomicU64, Mutex};

/// Records of a worker that the port has not taken. Further ones are counted as lost.
const WAITING_BYTES_MAX: usize = 8 << 20;
/// With more, a worker that keeps provenance takes no batch.
const BEHIND_BYTES: usize = 1 << 20;

/// What a worker has handed over.
#[derive(Debug, Default)]
pub(crate) struct SpanTray {
    /// The records, and how many were lost.
    held: Mutex<(Vec<u8>, u64)>,
    /// Their bytes, or more than 0 if there are only lost ones. Written under the lock.
    bytes: AtomicU64,
}

/// Takes what the workers have handed over.
pub(crate) fn collect_spans(workers: &[WorkerPage], into: &mut SpanQueue) {
    for (worker, page) in (0..).zip(workers) {
        // Relaxed: the lock orders the records. A status that the worker has published since makes this word visible.
        if page.spans.bytes.load(Ordering::Relaxed) != 0 {
            let mut held = page.spans.held.lock().unwrap_or_else(PoisonError::into_inner);
            let (records, lost) = std::mem::take(&mut *held);
            page.spans.bytes.store(0, Ordering::Relaxed);
            into.push(WorkerIndex(worker), records, lost);
        }
    }
}

#[derive(Debug)]
pub(super) struct Recorder {
    pub(super) probes: Probes,
    clock: Arc<dyn Clock>,
    records: Vec<u8>,
    /// The invocation under way: where its record begins, and its head so far.
    open: Option<(usize, SpanHead)>,
    lost: u64,
    /// The bytes in the tray, at the last look.
    handed: usize,
}

impl Recorder {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { probes: Probes::default(), clock, records: Vec::new(), open: None, lost: 0, handed: 0 }
    }

    /// Whether the worker must wait for the port, so that no provenance is lost.
    #[inline]
    pub(super) fn is_behind(&self) -> bool {
        self.handed + self.records.len() > BEHIND_BYTES && !self.probes.kept.is_empty()
    }

    /// Looks whether the port has emptied the tray.
    #[inline]
    pub(super) fn look(&mut self, tray: &SpanTray) {
        if self.handed != 0 {
            self.handed = tray.bytes.load(Ordering::Relaxed) as usize;
        }
    }

    /// Returns whether there was anything.
    #[inline]
    pub(super) fn hand_over(&mut self, tray: &SpanTray) -> bool {
        if self.records.is_empty() && self.lost == 0 {
            return false;
        }
        let mut held = tray.held.lock().unwrap_or_else(PoisonError::into_inner);
        held.0.append(&mut self.records);
        held.1 += std::mem::take(&mut self.lost);
        self.handed = held.0.len().max(1);
        tray.bytes.store(self.handed as u64, Ordering::Relaxed);
        true
    }

    /// Before a handler runs. `long` is the payload of a message of several slots, and `before` the actor's timestamp.
    #[cold]
    #[inline(never)]
    pub(super) fn begin(&mut self, envelope: &Envelope, long: &[u8], before: u64, tables: &[u32]) {
        let flags = self.probes.of_actor(envelope.to());
        if flags != 0 || envelope.flags().has(Flags::TRACE) {
            self.open(envelope, long, SpanHead { flags, before, ..SpanHead::default() }, tables);
        }
    }

    fn open(&mut self, envelope: &Envelope, long: &[u8], head: SpanHead, tables: &[u32]) {
        if self.handed + self.records.len() > WAITING_BYTES_MAX {
            self.lost += 1;
            return;
        }
        let (at, message_bytes) = (self.records.len(), envelope.message_len());
        let payload = if envelope.following_slots() == 0 { envelope.payload() } else { long };
        let payload = payload.get(..message_bytes).filter(|it| it.len() <= MESSAGE_BYTES_MAX).unwrap_or_default();
        self.records.resize(at + size_of::<SpanHead>(), 0);
        self.put(payload);
        self.put(bytemuck::cast_slice(tables));
        let Envelope { to_key, from_key, hlc: sent, to_set, from_set, kind, bits, .. } = *envelope;
        let head = SpanHead {
            to_key,
            from_key,
            sent,
            to_set,
            from_set,
            kind,
            bits,
            message_bytes: message_bytes as u32,
            payload_bytes: payload.len() as u16,
            tables: tables.len() as u16,
            began_ns: self.clock.monotonic_ns(),
            ..head
        };
        self.open = Some((at, head));
    }

    fn put(&mut self, part: &[u8]) {
        self.records.extend_from_slice(part);
        self.records.resize(self.records.len().next_multiple_of(SPAN_ALIGN), 0);
    }

    fn close(&mut self, at: usize, head: SpanHead) {
        let head = SpanHead { bytes: (self.records.len() - at) as u32, ..head };
        self.records[at..][..size_of::<SpanHead>()].copy_from_slice(bytes_of(&head));
    }

    fn took(&self, head: &SpanHead) -> u32 {
        self.clock.monotonic_ns().saturating_sub(head.began_ns).try_into().unwrap_or(u32::MAX)
    }

    /// The handler has succeeded.
    #[cold]
    #[inline(never)]
    pub(super) fn end(&mut self, hlc: u64, sends: &mut SendBuffer, state: &[u8], has_stopped: bool) {
        let Some((at, mut head)) = self.open.take() else { return };
        (head.hlc, head.duration_ns, head.sends) = (hlc, self.took(&head), sends.len() as u16);
        head.flags |= if has_stopped { SPAN_STOPPED } else { 0 };
        let (targets, slots) = sends.parts_mut();
        for (index, first) in slots.iter().enumerate().filter(|(_, slot)| !slot.is_continuation()) {
            let (how, detail) = match (targets[index], first.as_publish()) {
                (Target::Tag(tag), _) => (if first.is_broadcast() { SEND_BROADCAST } else { SEND_TELL }, tag),
                (Target::Timer { delay_ms }, _) => (SEND_TIMER, delay_ms),
                (Target::Set(_), Some(topic)) => (SEND_PUBLISH, topic),
                (Target::Set(set), None) => (SEND_REPLY, set.0.into()),
            };
            let bytes = if first.is_bulk() { 0 } else { first.message_len() };
            let shape = how << SEND_HOW_SHIFT | bytes as u16;
            self.put(bytes_of(&SendHead { key: first.to_key, detail, kind: first.kind, shape }));
            for (slot, done) in slots[index..].iter().zip((0..bytes).step_by(PAYLOAD_BYTES_MAX)) {
                self.put(&slot.payload[..PAYLOAD_BYTES_MAX.min(bytes - done)]);
            }
        }
        if head.has(SPAN_WATCHED) && state.len() <= STATE_BYTES_MAX {
            head.state_bytes = state.len() as u16;
            self.put(state);
        }
        self.close(at, head);
    }

    /// The handler has failed. Without a failure no handler takes the message, which is then recorded as a dead letter.
    pub(super) fn fail(&mut self, hlc: u64, failure: Option<Failure>) {
        match (self.open.take(), failure) {
            (Some((at, head)), Some(failure)) => {
                self.close(at, SpanHead { hlc, duration_ns: self.took(&head), failure: failure.pack(), ..head });
            }
            (Some((at, _)), None) => self.records.truncate(at),
            (None, _) => {}
        }
    }

    /// A message is a dead letter. One whose handler has failed has its record already.
    pub(super) fn dead(&mut self, envelope: &Envelope, reason: DeadReason) {
        let flags = self.probes.of_actor(envelope.to()) & SPAN_WATCHED;
        if reason != DeadReason::HandlerFailed && (flags != 0 || envelope.flags().has(Flags::TRACE)) {
            let head = SpanHead { flags: flags | SPAN_DEAD, dead: reason.code(), ..SpanHead::default() };
            self.open(envelope, &[], head, &[]);
            if let Some((at, head)) = self.open.take() {
                self.close(at, head);
            }
        }
    }
}
