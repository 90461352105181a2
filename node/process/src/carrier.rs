//! A device's ends of the rings that the agent's ports write and read (`cuda/port.rs`), where no kernel has them. What the agent writes is
//! not trusted (C9). `tests/threads` runs both ends against each other under loom.
#![allow(unsafe_code)]

use std::mem::offset_of;

use ringfleet_abi::{Envelope, WorkerIndex};
use ringfleet_kernels::layout::HostPage;

use super::port::{DEST_RUN, DEST_SLOT_BITS, word32, word64};
use super::rings::Broken;
use super::shape::Shape;
use super::sync::{Ordering, fence};
use crate::host_memory::HostMemory;

/// The agent's words, read before the rings: what they say holds for everything that is found behind them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Words {
    pub(crate) stop: bool,
    pub(crate) lease_ns: u64,
    pub(crate) ingress_tail: u32,
}

impl Words {
    pub(crate) fn read(memory: &impl HostMemory) -> Self {
        // Acquire: pairs with the agent's releases; controls that it sent before are found in the ring.
        Self {
            stop: word32(memory, offset_of!(HostPage, stop)).load(Ordering::Acquire) != 0,
            lease_ns: word64(memory, offset_of!(HostPage, lease_deadline_ns)).load(Ordering::Acquire),
            ingress_tail: word32(memory, offset_of!(HostPage, ingress_tail)).load(Ordering::Acquire),
        }
    }
}

/// The head of the agent's ring, and the tail of each worker's egress.
#[derive(Debug)]
pub(crate) struct Carrier {
    shape: Shape,
    head: u32,
    tails: Vec<u32>,
}

impl Carrier {
    /// Of empty rings.
    pub(crate) fn new(shape: Shape) -> Self {
        Self { shape, head: 0, tails: vec![0; usize::from(shape.workers)] }
    }

    /// Offers what the agent had published by `words` until `take` refuses one. Says whether any was taken.
    /// `take` is also told whether the slot describes a run.
    pub(crate) fn take_ingress(
        &mut self,
        memory: &impl HostMemory,
        words: Words,
        mut take: impl FnMut(WorkerIndex, &Envelope, bool) -> bool,
    ) -> Result<bool, Broken> {
        let (slots, before) = (self.shape.host_ingress_slots, self.head);
        if words.ingress_tail.wrapping_sub(self.head) > slots {
            return Err(Broken);
        }
        while self.head != words.ingress_tail {
            let at = (self.head & (slots - 1)) as usize;
            // SAFETY: a slot below the published tail that has not been given back: the agent does not write it.
            let (envelope, dest) =
                unsafe { (memory.host_ingress().at::<Envelope>(at).read(), memory.host_dest().at::<u32>(at).read()) };
            let worker = (dest & !DEST_RUN) >> DEST_SLOT_BITS;
            if worker >= u32::from(self.shape.workers) {
                return Err(Broken);
            }
            if !take(WorkerIndex(worker as u16), &envelope, dest & DEST_RUN != 0) {
                break;
            }
            self.head = self.head.wrapping_add(1);
        }
        if self.head != before {
            // Release: our reads of these slots are over.
            word32(memory, offset_of!(HostPage, ingress_head)).store(self.head, Ordering::Release);
        }
        Ok(self.head != before)
    }

    /// Tells `fill` how many envelopes a worker's egress has room for, and publishes those that it gives. Says how many that were.
    pub(crate) fn put_egress<'a>(
        &mut self,
        memory: &impl HostMemory,
        worker: WorkerIndex,
        fill: impl FnOnce(usize) -> &'a [Envelope],
    ) -> Result<usize, Broken> {
        let (w, slots) = (usize::from(worker.0), self.shape.egress_slots);
        let tail = &mut self.tails[w];
        // Acquire: the agent's reads of the slots that it gave back are over.
        let head = word32(memory, offset_of!(HostPage, egress_head) + w * 4).load(Ordering::Acquire);
        let room = slots.checked_sub(tail.wrapping_sub(head)).ok_or(Broken)? as usize;
        let envelopes = fill(room);
        assert!(envelopes.len() <= room, "C9: more egress than there is room for");
        for envelope in envelopes {
            let at = w * slots as usize + (*tail & (slots - 1)) as usize;
            // SAFETY: a slot beyond the published tail and not before the agent's head: the agent does not read it.
            unsafe { memory.egress().at::<Envelope>(at).write(*envelope) };
            *tail = tail.wrapping_add(1);
        }
        if !envelopes.is_empty() {
            // Pairs with the agent's acquire fence after its load.
            fence(Ordering::Release);
            word32(memory, offset_of!(HostPage, egress_tail) + w * 4).store(*tail, Ordering::Relaxed);
        }
        Ok(envelopes.len())
    }
}

/// Shows how much of its ingress a worker is done with, behind all egress that was put before (C3, C4). Says whether that is news.
pub(crate) fn show_done(memory: &impl HostMemory, worker: WorkerIndex, done: u64) -> bool {
    let shown = word64(memory, offset_of!(HostPage, ingress_done) + usize::from(worker.0) * 8);
    let is_news = shown.load(Ordering::Relaxed) != done;
    if is_news {
        shown.store(done, Ordering::Release);
    }
    is_news
}
