//! Flow control of a GPU (C9): passes the agent's budget and shed orders to the workers, and reports backlog and blocking.
//!
//! The agent's budget may exceed the GPU's page pool. If the pool is full and blocked, the largest backlog is shed without an order.

use std::collections::{BTreeMap, VecDeque};
use std::mem::offset_of;

use ringfleet_abi::limits::OVERLOAD_AFTER_MS;
use ringfleet_abi::{SetId, Status, WorkerIndex};
use ringfleet_kernels::layout::PoolHeader;

use super::dead_letters::DeadLetterReader;
use super::error::CudaError;
use super::hot_keys::HotKeyReader;
use super::kernel::Resident;
use super::pool::{PAGE_TIMERS, SET_IDS};
use super::port;
use super::tables::{Tables, reached};

const POLL_INTERVAL_NS: u64 = 2_000_000;
/// Workers share the pool, so the first one stands for all in reports.
const REPORTER: WorkerIndex = WorkerIndex(0);

/// The fields of [`ringfleet_abi::Control::Budget`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) messages: u64,
    pub(crate) timers: u64,
    pub(crate) pause_timers: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Flow {
    /// `None` until the first budget. Nothing is reported before it.
    budget: Option<Budget>,
    /// The first three words of the header, as last written.
    limits: Option<[u32; 3]>,
    /// Sets to shed. The first stays here until all workers have shed it.
    sheds: VecDeque<SetId>,
    /// The version of the tables that carries the current shed order.
    shed_version: Option<u32>,
    shed_sequence: u16,
    polled_ns: u64,
    header: PoolHeader,
    /// Since when workers have stalled while nothing drained.
    stalled_ns: Option<u64>,
    backlog: BTreeMap<SetId, u64>,
    dead_letters: DeadLetterReader,
    pub(crate) hot_keys: HotKeyReader,
    events: VecDeque<Status>,
}

impl Flow {
    pub(crate) fn set_budget(&mut self, budget: Budget) {
        self.budget = Some(budget);
    }

    pub(crate) fn shed(&mut self, set: SetId) {
        // Markers, verdicts and replies are charged to the clients' set, and are never shed.
        if set != SetId::CLIENT && !self.sheds.contains(&set) {
            self.sheds.push_back(set);
        }
    }

    pub(crate) fn poll_status(&mut self) -> Option<Status> {
        self.events.pop_front()
    }

    /// The caller announces the tables afterwards.
    pub(crate) fn step(&mut self, gpu: &Resident, tables: &mut Tables, now_ns: u64) -> Result<(), CudaError> {
        if self.events.is_empty() && now_ns.saturating_sub(self.polled_ns) >= POLL_INTERVAL_NS {
            self.polled_ns = now_ns;
            self.poll_pool(gpu, tables, now_ns)?;
            if self.budget.is_none() {
                self.events.clear();
                self.backlog.clear();
            }
        }
        self.hot_keys.step(gpu, now_ns)?;
        self.write_limits(gpu)?;
        self.order_shed(gpu, tables)
    }

    fn write_limits(&mut self, gpu: &Resident) -> Result<(), CudaError> {
        let Some(budget) = self.budget else { return Ok(()) };
        let params = &gpu.memory.params;
        // Half of the timers' pages stay for the one timer that every actor may hold.
        let timers_extra = params.pool_pages_timers / 2 * PAGE_TIMERS / gpu.geometry.workers;
        let queues_are_half_full = self.header.pages.saturating_sub(self.header.timer_pages)
            > params.pool_pages_queued.saturating_sub(self.header.timer_pages) / 2;
        // As in the agent, the backlog of a set that is being shed does not stop the timers of other sets.
        let pause = budget.pause_timers || queues_are_half_full && !self.dead_letters.is_shedding(self.polled_ns);
        let limits = [budget.messages.min(1 << 31) as u32, budget.timers.min(timers_extra.into()) as u32, pause.into()];
        if self.limits.replace(limits) != Some(limits) {
            gpu.memory.pool.header.write(offset_of!(PoolHeader, message_limit), &limits, &gpu.copy)?;
        }
        Ok(())
    }

    fn order_shed(&mut self, gpu: &Resident, tables: &mut Tables) -> Result<(), CudaError> {
        if let Some(version) = self.shed_version {
            let mut workers = (0..gpu.geometry.workers as u16).map(WorkerIndex);
            if !workers.all(|worker| reached(port::tables_seen(&gpu.memory, worker), version)) {
                return Ok(());
            }
            // The agent expects a report, even if the backlog has grown back already.
            self.backlog.extend(self.sheds.pop_front().map(|set| (set, u64::MAX)));
            self.shed_version = None;
        }
        let Some(set) = self.sheds.front() else { return Ok(()) };
        self.shed_sequence = self.shed_sequence.wrapping_add(1);
        let order = u32::from(self.shed_sequence) << 16 | u32::from(set.0);
        gpu.memory.pool.header.write(offset_of!(PoolHeader, shed_order), &[order], &gpu.copy)?;
        self.shed_version = Some(tables.touch());
        Ok(())
    }

    fn poll_pool(&mut self, gpu: &Resident, tables: &Tables, now_ns: u64) -> Result<(), CudaError> {
        let before = self.header;
        gpu.memory.pool.header.read(0, std::slice::from_mut(&mut self.header), &gpu.copy)?;
        let header = self.header;
        let stalls = header.stalls != before.stalls;
        if header.messages != 0 || !self.backlog.is_empty() {
            self.report_backlog(gpu, stalls)?;
        }
        let limit_grew = header.message_limit > before.message_limit && header.messages > before.messages;
        if header.drains != before.drains || limit_grew || !self.sheds.is_empty() {
            self.stalled_ns = None;
        } else if stalls && now_ns - *self.stalled_ns.get_or_insert(now_ns) >= OVERLOAD_AFTER_MS * 1_000_000 {
            self.stalled_ns = None;
            self.events.push_back(Status::Blocked { worker: REPORTER });
            let sheddable = self.backlog.iter().filter(|(set, _)| **set != SetId::CLIENT);
            if header.pages >= gpu.memory.params.pool_pages_queued
                && let Some((&largest, _)) = sheddable.max_by_key(|(_, messages)| **messages)
            {
                self.shed(largest);
            }
        }
        if self.budget.is_some() {
            self.events.extend(self.dead_letters.read(gpu, tables, header.dead_letter_events, now_ns)?);
        }
        Ok(())
    }

    /// Reports backlogs that changed by an eighth; with `exact`, all that changed.
    fn report_backlog(&mut self, gpu: &Resident, exact: bool) -> Result<(), CudaError> {
        let mut counts = vec![0_u32; SET_IDS];
        gpu.memory.pool.backlog.read(0, &mut counts, &gpu.copy)?;
        for (id, _) in counts.iter().enumerate().filter(|(_, count)| **count != 0) {
            self.backlog.entry(SetId(id as u16)).or_default();
        }
        self.backlog.retain(|&set, reported| {
            let messages = u64::from(counts[usize::from(set.0)]);
            if messages.abs_diff(*reported) > if exact { 0 } else { *reported / 8 } {
                *reported = messages;
                self.events.push_back(Status::Backlog { worker: REPORTER, set, messages });
            }
            messages != 0
        });
        Ok(())
    }
}
