//! [Shadows](ringfleet_abi::shadow) on a GPU (C5): the workers copy into free memory of the arena, and the copy engine reads it while
//! they run again. The worker's part is `device/shadow.cuh`.
//!
//! While workers are halted, the engine starts nothing that would move a record, a timer or a message.

mod plan;
mod read;

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::{SetId, ShadowStep, ShardId, Status, WorkerIndex};
use ringfleet_device::device::Full;
use ringfleet_device::image::Images;
use ringfleet_kernels::DeviceType;
use ringfleet_kernels::layout::{SHADOW_COPY, SHADOW_HALT, SHADOW_TASKS_AT, ShadowReport, ShadowTask};

use self::plan::Shadow;
use self::read::Read;
use super::error::CudaError;
use super::kernel::Resident;
use super::port;
use super::resizer::settle_offers;
use super::tables::{Tables, reached};

/// Reads that wait and answers that were not polled, together; one more is refused.
const WAITING_MAX: usize = 1024;

/// The size of `Params::shadow`: the order, then a task for each worker, then a report of each.
pub(crate) fn page_bytes(workers: usize) -> usize {
    SHADOW_TASKS_AT as usize + workers * (size_of::<ShadowTask>() + size_of::<ShadowReport>())
}

#[derive(Debug)]
enum Stage {
    /// With the version that carries the order, once it is written.
    Halting(Option<u32>),
    Halted,
    CopyWanted,
    Copying(u32, Shadow),
    /// The copy is answered.
    Finished,
}

#[derive(Debug)]
struct Halt {
    ticket: u64,
    sets: Vec<SetId>,
    stage: Stage,
}

/// The shadows of one GPU.
#[derive(Debug)]
pub(crate) struct Shadows {
    images: Images,
    /// Layout hash and bytes of the state, by type.
    states: Vec<(u64, usize)>,
    /// In safe mode every halt is refused, and the checkpoint drains instead.
    is_off: bool,
    halt: Option<Halt>,
    /// What the workers reported at the last halt.
    halted: Vec<ShadowReport>,
    /// The order in device memory.
    order: u32,
    kept: BTreeMap<u64, Shadow>,
    reads: VecDeque<(u64, Option<ShardId>)>,
    /// The first of them, once it has begun.
    reading: Option<Read>,
    answers: VecDeque<Status>,
}

impl Shadows {
    pub(crate) fn add_type(&mut self, ty: &DeviceType) {
        self.states.push((ty.layout_hash, ty.state_bytes as usize));
    }

    pub(crate) fn new(types: &[DeviceType], images: Images) -> Self {
        Self {
            images,
            states: types.iter().map(|ty| (ty.layout_hash, ty.state_bytes as usize)).collect(),
            is_off: super::safe_mode::is_on() == Ok(true),
            halt: None,
            halted: Vec::new(),
            order: 0,
            kept: BTreeMap::new(),
            reads: VecDeque::new(),
            reading: None,
            answers: VecDeque::new(),
        }
    }

    /// Whether workers were told to halt.
    pub(crate) fn is_halting(&self) -> bool {
        self.halt.is_some()
    }

    /// Whether the next step should follow at once. The driver bounds a halt.
    pub(crate) fn is_busy(&self) -> bool {
        self.halt.is_some() || !self.reads.is_empty()
    }

    /// Every step waits while workers copy, which they do even without a lease.
    pub(crate) fn submit(&mut self, ticket: u64, step: ShadowStep, tables: &mut Tables) -> Result<(), Full> {
        let is_copying = self.halt.as_ref().is_some_and(|halt| matches!(halt.stage, Stage::Copying(..)));
        if is_copying || self.reads.len() + self.answers.len() >= WAITING_MAX {
            return Err(Full);
        }
        let halt = self.halt.as_mut().filter(|halt| halt.ticket == ticket);
        match (step, halt) {
            (ShadowStep::Halt, _) if self.is_off => {
                self.answers.push_back(Status::Shadow { ticket, step, is_done: false });
            }
            (ShadowStep::Halt, _) => self.halt = Some(Halt { ticket, sets: Vec::new(), stage: Stage::Halting(None) }),
            (ShadowStep::Include(set), halt) => halt.into_iter().for_each(|halt| halt.sets.push(set)),
            (ShadowStep::Copy, Some(halt)) if matches!(halt.stage, Stage::Halted) => halt.stage = Stage::CopyWanted,
            (ShadowStep::Copy, _) => self.answers.push_back(Status::Shadow { ticket, step, is_done: false }),
            (ShadowStep::Proceed, _) => self.halt = None,
            (ShadowStep::Read(shard), _) => self.reads.push_back((ticket, shard)),
            (ShadowStep::Drop, _) => {
                self.kept.remove(&ticket);
                tables.end_loan(ticket);
            }
        }
        Ok(())
    }

    pub(crate) fn poll_answer(&mut self) -> Option<Status> {
        self.answers.pop_front()
    }

    /// Takes the halt or else the first read one step on. The caller announces the tables afterwards.
    pub(crate) fn step(&mut self, gpu: &Resident, tables: &mut Tables) -> Result<(), CudaError> {
        if let Some(Halt { ticket, sets, stage }) = self.halt.take() {
            let stage = self.advance(ticket, &sets, stage, gpu, tables)?;
            self.halt = Some(Halt { ticket, sets, stage });
            Ok(())
        } else if self.order != 0 {
            self.give_order(0, gpu, tables).map(drop)
        } else {
            self.read_on(gpu, tables)
        }
    }

    fn advance(
        &mut self,
        ticket: u64,
        sets: &[SetId],
        stage: Stage,
        gpu: &Resident,
        tables: &mut Tables,
    ) -> Result<Stage, CudaError> {
        let answer = |step, is_done| Status::Shadow { ticket, step, is_done };
        Ok(match stage {
            Stage::Halting(None) => Stage::Halting(Some(self.give_order(SHADOW_HALT, gpu, tables)?)),
            Stage::Halting(Some(version)) if is_adopted(gpu, version) => {
                self.halted = read_reports(gpu)?;
                if !self.halted.iter().all(|report| report.order == SHADOW_HALT && report.is_done != 0) {
                    return Ok(Stage::Halting(Some(tables.touch())));
                }
                self.answers.push_back(answer(ShadowStep::Halt, true));
                Stage::Halted
            }
            Stage::CopyWanted => {
                // Every offer of a table is older than the halt, so its worker has answered it.
                settle_offers(gpu, tables)?;
                match Shadow::prepare(ticket, sets, &self.halted, &self.states, gpu, tables)? {
                    Some(shadow) => Stage::Copying(self.give_order(SHADOW_COPY, gpu, tables)?, shadow),
                    None => {
                        self.answers.push_back(answer(ShadowStep::Copy, false));
                        Stage::Finished
                    }
                }
            }
            Stage::Copying(version, mut shadow) if is_adopted(gpu, version) => {
                let is_done = shadow.note_copied(read_reports(gpu)?);
                tables.unpin_loan();
                if is_done {
                    self.kept.insert(ticket, shadow);
                } else {
                    tables.end_loan(ticket);
                }
                self.answers.push_back(answer(ShadowStep::Copy, is_done));
                Stage::Finished
            }
            waiting => waiting,
        })
    }

    /// Returns the version that carries the order.
    fn give_order(&mut self, order: u32, gpu: &Resident, tables: &mut Tables) -> Result<u32, CudaError> {
        gpu.memory.shadow.write(0, &[order], &gpu.copy)?;
        self.order = order;
        Ok(tables.touch())
    }

    fn read_on(&mut self, gpu: &Resident, tables: &Tables) -> Result<(), CudaError> {
        let Some(&(ticket, shard)) = self.reads.front() else { return Ok(()) };
        let image = match (self.kept.get(&ticket).filter(|_| tables.has_loan(ticket)), self.reading.take()) {
            (None, _) => None,
            (Some(shadow), read) => match read.unwrap_or_else(|| Read::of(shadow, shard)).step(shadow, gpu)? {
                Read::Done(image) => Some(image),
                read => {
                    self.reading = Some(read);
                    return Ok(());
                }
            },
        };
        self.reads.pop_front();
        self.answers.push_back(Status::Shadow { ticket, step: ShadowStep::Read(shard), is_done: image.is_some() });
        self.images.put_read(ticket, shard, image.unwrap_or_default().into());
        Ok(())
    }
}

pub(crate) fn is_adopted(gpu: &Resident, version: u32) -> bool {
    (0..gpu.geometry.workers as u16).all(|worker| reached(port::tables_seen(&gpu.memory, WorkerIndex(worker)), version))
}

fn read_reports(gpu: &Resident) -> Result<Vec<ShadowReport>, CudaError> {
    let workers = gpu.geometry.workers as usize;
    let mut reports = vec![ShadowReport::default(); workers];
    gpu.memory.shadow.read(SHADOW_TASKS_AT as usize + workers * size_of::<ShadowTask>(), &mut reports, &gpu.copy)?;
    Ok(reports)
}
