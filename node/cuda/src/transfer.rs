//! Capture and restore on a GPU (C2, C8, C9), one after the other. The kernel goes on, and so do the worker's other shards.
//!
//! ```text
//!   capture:                  TAKE (worker: close, hand out timers) ── read records ── Captured
//!   snapshot:               FREEZE (worker: handle nothing) ── read records ── THAW ── Captured
//!   restore:  check image ── CLOSE (worker: if it has no actors) ── write records ── GIVE (worker: set timers, open) ── Restored
//! ```
//!
//! A capture or a restore in [pieces](super::pieces) answers between two reads or writes, and goes on with the next control.
//! A hashed shard whose table does not suit the image gets another after the CLOSE: REPLACE (worker: empty it).
//!
//! The worker's part is `device/transfer.cuh`. Records are touched only while their shard is closed or its worker frozen, so by nobody else. A release of a shard
//! waits behind its transfers: its memory is not given away, and its entry not written, while one is under way.

use std::collections::VecDeque;
use std::mem::offset_of;

use ringfleet_abi::{Control, Epoch, ShardId, Status, TransferError, WorkerIndex};
use ringfleet_env::Clock;
use ringfleet_kernels::DeviceType;
use ringfleet_kernels::layout::{MovedTimer, Transfer, TransferOp};

use super::error::CudaError;
use super::kernel::Resident;
use super::pieces::{Arrival, Pieces};
use super::port;
use super::records::{Reader, Records, Writer};
use super::staging;
use super::tables::{Bound, Site, Tables, reached};
use ringfleet_device::device::Full;
use ringfleet_device::image::{Contents, Image, Images, Schema};

/// Transfers that wait and answers that were not polled, together; one more is refused.
const WAITING_MAX: usize = 65_536;
/// A restore tries tables of up to this many places for each actor, if keys collide in smaller ones.
const PLACES_PER_ACTOR_MAX: u64 = 32;

#[derive(Debug)]
enum Stage {
    /// Not begun; with the image of a restore.
    New(Option<Image>),
    /// Not begun; the next piece of a capture, of about so many bytes.
    NewPiece(u32),
    /// Not begun; a capture by peer copy.
    NewStaged {
        peer: WorkerIndex,
        slot: u32,
        token: u64,
    },
    Staging {
        slot: u32,
        peer: u32,
    },
    ClosingForStaged(staging::Restore),
    /// Not begun; a snapshot.
    NewSnapshot,
    Freezing,
    Copying(Reader),
    Thawing(Reader),
    /// With the bytes of a piece, if the capture is in pieces.
    Taking(Option<u32>),
    Reading(Reader, Option<u32>),
    Closing(Contents),
    /// The shard is closed, and may need another table.
    Sizing(Contents),
    SizingForStaged(staging::Restore),
    /// Goes on with that stage in the new table.
    Replacing(Box<Stage>),
    Writing(Writer),
    Giving,
    Release,
    Answer(Status),
}

impl Stage {
    fn has_begun(&self) -> bool {
        !matches!(self, Self::New(_) | Self::NewPiece(_) | Self::NewStaged { .. } | Self::NewSnapshot)
    }
}

#[derive(Debug)]
struct Job {
    shard: ShardId,
    epoch: Epoch,
    stage: Stage,
}

/// The transfers of one GPU.
#[derive(Debug)]
#[doc(hidden)]
pub struct Transfers {
    pub images: Images,
    /// Layout hash and bytes of the state, by type.
    states: Vec<(u64, usize)>,
    jobs: VecDeque<Job>,
    pieces: Pieces,
    /// The version of the tables at which the last order is carried out, until that has been seen.
    ordered: Option<u32>,
    answers: VecDeque<Status>,
}

impl Transfers {
    pub(super) fn add_type(&mut self, ty: &DeviceType) {
        self.states.push((ty.layout_hash, ty.state_bytes as usize));
    }

    pub(super) fn new(types: &[DeviceType]) -> Self {
        let states = types.iter().map(|ty| (ty.layout_hash, ty.state_bytes as usize)).collect();
        Self {
            images: Images::default(),
            states,
            jobs: VecDeque::new(),
            pieces: Pieces::default(),
            ordered: None,
            answers: VecDeque::new(),
        }
    }

    /// Takes a control; what is no matter of transfers is passed on to the tables.
    pub(super) fn submit(&mut self, control: Control, tables: &mut Tables) -> Result<(), Full> {
        let (shard, epoch, stage) = match control {
            Control::Capture { shard, epoch } => (shard, epoch, Stage::New(None)),
            Control::Snapshot { shard, epoch } => (shard, epoch, Stage::NewSnapshot),
            Control::CapturePiece { shard, epoch, bytes } => (shard, epoch, Stage::NewPiece(bytes)),
            Control::Stage { shard, epoch, peer, slot, token } => {
                (shard, epoch, Stage::NewStaged { peer, slot: slot.into(), token })
            }
            Control::Restore { shard, epoch, digest } => match self.images.find(shard, digest) {
                Ok(image) => (shard, epoch, Stage::New(Some(image))),
                Err(why) => (shard, epoch, Stage::Answer(Status::TransferFailed { shard, epoch, why })),
            },
            Control::Release { shard, epoch }
                if self.jobs.iter().map(|job| job.shard).chain(self.pieces.shards()).any(|busy| busy == shard) =>
            {
                (shard, epoch, Stage::Release)
            }
            _ => return tables.submit(control),
        };
        if self.jobs.len() + self.answers.len() >= WAITING_MAX {
            return Err(Full);
        }
        self.jobs.push_back(Job { shard, epoch, stage });
        Ok(())
    }

    /// Whether the next step copies records. Waiting for a worker is no work: nobody spins for one that does not answer (C9).
    pub(super) fn is_copying(&self) -> bool {
        self.jobs
            .front()
            .is_some_and(|job| matches!(job.stage, Stage::Reading(..) | Stage::Copying(_) | Stage::Writing(_)))
    }

    /// The shards whose tables must stay as they are.
    pub(super) fn under_way(&self) -> Vec<ShardId> {
        // A job that continues a shard's pieces takes them over when it begins.
        let begun = self.jobs.front().filter(|job| job.stage.has_begun()).map(|job| job.shard);
        self.pieces.shards().chain(begun).collect()
    }

    pub(super) fn poll_answer(&mut self) -> Option<Status> {
        self.answers.pop_front()
    }

    /// Takes the first transfer one step on, if it waits for nobody. The caller announces the tables afterwards.
    pub(super) fn step(&mut self, gpu: &Resident, tables: &mut Tables, clock: &dyn Clock) -> Result<(), CudaError> {
        let Some(job) = self.jobs.pop_front() else { return Ok(()) };
        let (shard, epoch) = (job.shard, job.epoch);
        let has_adopted = |site: &Site, version| reached(port::tables_seen(&gpu.memory, site.worker), version);
        let stage = match (job.stage, tables.site(shard, epoch)) {
            (Stage::Release, site) if tables.submit(Control::Release { shard, epoch }).is_ok() => {
                if site.is_some() {
                    self.pieces.forget(shard);
                }
                return Ok(());
            }
            (stage @ (Stage::Release | Stage::Answer(_)), _) => stage,
            (_, None) => Stage::Answer(Status::TransferFailed { shard, epoch, why: TransferError::NotResident }),
            // A worker that has not adopted the assignment would empty the shard behind the transfer.
            (stage, Some(site)) if self.ordered.or(site.assigned_at).is_some_and(|at| !has_adopted(&site, at)) => stage,
            (stage, Some(_)) if tables.has_offer(shard) => stage,
            // No handler of a restored shard may see a table that was replaced before.
            (stage @ Stage::New(Some(_)), Some(_)) if tables.bound(shard.set) == Bound::NotYet => stage,
            (Stage::New(Some(_)), Some(_)) if tables.bound(shard.set) == Bound::Never => {
                Stage::Answer(Status::TransferFailed { shard, epoch, why: TransferError::NoRoom })
            }
            (stage, Some(site)) => self.advance(Job { shard, epoch, stage }, &site, gpu, tables, clock)?,
        };
        match stage {
            Stage::Answer(status) => self.answers.push_back(status),
            stage => self.jobs.push_front(Job { shard, epoch, stage }),
        }
        Ok(())
    }

    fn advance(
        &mut self,
        job: Job,
        site: &Site,
        gpu: &Resident,
        tables: &mut Tables,
        clock: &dyn Clock,
    ) -> Result<Stage, CudaError> {
        let Job { shard, epoch, stage } = job;
        let (layout_hash, state_bytes) = self.states[usize::from(site.ty)];
        let schema = Schema::new(site.tag, site.keys, site.shards, shard.index, layout_hash, state_bytes);
        let records = Records { schema, record: site.record, base: site.base, capacity: site.capacity as usize };
        let mut outcome = [Transfer::default()];
        if self.ordered.take().is_some() {
            gpu.memory.transfer.read(0, &mut outcome, &gpu.copy)?;
        }
        let [Transfer { done, timers, now_ms, .. }] = outcome;
        let failed = |why| Stage::Answer(Status::TransferFailed { shard, epoch, why });
        let captured = |image: Image| {
            let digest = image.digest();
            self.images.put(shard, image);
            Stage::Answer(Status::Captured { shard, epoch, digest })
        };
        let mut order = |tables: &mut Tables, op, details, timers: &[MovedTimer], next: Stage| {
            write_order(gpu, site, op, details, timers)?;
            self.ordered = Some(tables.touch());
            Ok::<_, CudaError>(next)
        };
        Ok(match stage {
            Stage::New(None) => order(tables, TransferOp::Take, Transfer::default(), &[], Stage::Taking(None))?,
            Stage::NewPiece(bytes) => match self.pieces.resume_reading(shard) {
                Some(reader) => Stage::Reading(reader, Some(bytes)),
                None => order(tables, TransferOp::Take, Transfer::default(), &[], Stage::Taking(Some(bytes)))?,
            },
            Stage::NewStaged { peer, slot, token } => {
                let peer = u32::from(peer.0) / gpu.geometry.workers;
                match staging::copy_order(&gpu.geometry, &records, slot, token).filter(|_| peer < gpu.geometry.devices)
                {
                    Some(copy) => order(
                        tables,
                        TransferOp::Take,
                        Transfer { peer: staging::worker_target(gpu, peer).into(), ..copy },
                        &[],
                        Stage::Staging { slot, peer },
                    )?,
                    None => Stage::New(None),
                }
            }
            Stage::NewSnapshot => order(tables, TransferOp::Freeze, Transfer::default(), &[], Stage::Freezing)?,
            Stage::Taking(_) | Stage::Staging { .. } | Stage::Freezing if done == 0 => {
                failed(TransferError::NotResident)
            }
            Stage::Freezing => Stage::Copying(Reader::new(records, Vec::new(), 0)),
            Stage::Copying(mut reader) => {
                if !reader.step(gpu)? {
                    return Ok(Stage::Copying(reader));
                }
                order(tables, TransferOp::Thaw, Transfer::default(), &[], Stage::Thawing(reader))?
            }
            Stage::Thawing(reader) => captured(reader.finish()),
            Stage::Staging { slot, peer } => {
                staging::put(gpu, peer, &outcome[0])?;
                captured(staging::image(&records, slot, &outcome[0], read_timers(gpu, timers)?))
            }
            Stage::Taking(bytes) => Stage::Reading(Reader::new(records, read_timers(gpu, timers)?, now_ms), bytes),
            Stage::Reading(mut reader, bytes) => {
                if reader.step(gpu)? {
                    return Ok(captured(reader.finish()));
                }
                let Some(piece) = bytes.and_then(|bytes| reader.take_piece(bytes)) else {
                    return Ok(Stage::Reading(reader, bytes));
                };
                self.pieces.pause_reading(shard, reader);
                captured(piece)
            }
            Stage::New(Some(image)) if let Some(staged) = image.staged() => {
                match staging::open(gpu, &records, shard.set, &image, staged)? {
                    Ok(restore) => {
                        order(tables, TransferOp::Close, Transfer::default(), &[], Stage::ClosingForStaged(restore))?
                    }
                    Err(why) => failed(why),
                }
            }
            Stage::New(Some(image)) => match self.pieces.receive(shard, image, &schema, clock.wall_ms()) {
                Ok(Arrival::First(contents)) => {
                    order(tables, TransferOp::Close, Transfer::default(), &[], Stage::Closing(contents))?
                }
                Ok(Arrival::Next(contents, _)) if contents.timers().len() > gpu.memory.pool.worker_timers => {
                    failed(TransferError::NoRoom)
                }
                Ok(Arrival::Next(contents, before)) => {
                    let writer = Writer::new(records, contents).ok().and_then(|writer| writer.behind(before));
                    writer.map_or_else(|| failed(TransferError::Damaged), Stage::Writing)
                }
                Ok(Arrival::Kept) => Stage::Answer(Status::Restored { shard, epoch }),
                Err(why) => failed(why),
            },
            Stage::Closing(_) | Stage::ClosingForStaged(_) if done == 0 => failed(TransferError::NotEmpty),
            Stage::ClosingForStaged(restore) | Stage::SizingForStaged(restore) => {
                if restore.capacity == site.capacity {
                    let details = Transfer { records_at: records.offset(0) as u64, ..restore.order };
                    order(tables, TransferOp::Give, details, &restore.timers, Stage::Giving)?
                } else if let Some(table) = tables.begin_resize(shard, restore.capacity) {
                    let next = Stage::Replacing(Box::new(Stage::SizingForStaged(restore)));
                    order(tables, TransferOp::Replace, Transfer { table, ..Transfer::default() }, &[], next)?
                } else {
                    failed(TransferError::NoRoom)
                }
            }
            Stage::Closing(contents) if contents.timers().len() > gpu.memory.pool.worker_timers => {
                failed(TransferError::NoRoom)
            }
            Stage::Closing(contents) | Stage::Sizing(contents) => match fit(shard, records, contents, tables) {
                Fit::Here(writer) => Stage::Writing(writer),
                Fit::In(table, contents) => {
                    let next = Stage::Replacing(Box::new(Stage::Sizing(contents)));
                    order(tables, TransferOp::Replace, Transfer { table, ..Transfer::default() }, &[], next)?
                }
                Fit::Nowhere => failed(TransferError::NoRoom),
            },
            Stage::Replacing(next) => {
                tables.finish_resize(shard, true);
                *next
            }
            Stage::Writing(mut writer) => {
                if !writer.step(gpu)? {
                    return Ok(Stage::Writing(writer));
                }
                if let Some((pieces, so_far)) = writer.unfinished() {
                    self.pieces.pause_writing(shard, pieces, so_far);
                    return Ok(Stage::Answer(Status::Restored { shard, epoch }));
                }
                let details = Transfer { actors: writer.actors(), ..Transfer::default() };
                order(tables, TransferOp::Give, details, &writer.timers(shard.set), Stage::Giving)?
            }
            Stage::Giving if done == 0 => failed(TransferError::NoRoom),
            Stage::Giving => Stage::Answer(Status::Restored { shard, epoch }),
            Stage::Release | Stage::Answer(_) => stage,
        })
    }
}

/// Where the actors of an image have room.
enum Fit {
    Here(Writer),
    /// In the table that has been taken for them.
    In(u64, Contents),
    Nowhere,
}

/// Chooses the smallest table that is at most seven eighths full, so that what filled a GPU fits into it again. A fuller one does where memory
/// is short: a shard can always take back what was captured from it.
fn fit(shard: ShardId, records: Records, contents: Contents, tables: &mut Tables) -> Fit {
    let (actors, capacity) = (contents.actors().len() as u64, records.capacity as u64);
    let mut take = |places: u64| {
        let places = u32::try_from(places).ok().filter(|_| records.is_hashed() && places > capacity)?;
        tables.begin_resize(shard, places)
    };
    let roomy = (actors * 8).div_ceil(7).next_power_of_two();
    if let Some(table) = take(roomy).or_else(|| take(actors.next_power_of_two())) {
        return Fit::In(table, contents);
    }
    match Writer::new(records, contents) {
        Ok(writer) => Fit::Here(writer),
        Err(contents) if (roomy..actors * PLACES_PER_ACTOR_MAX).contains(&capacity) => {
            take(2 * capacity).map_or(Fit::Nowhere, |table| Fit::In(table, contents))
        }
        Err(_) => Fit::Nowhere,
    }
}

fn write_order(
    gpu: &Resident,
    site: &Site,
    op: TransferOp,
    details: Transfer,
    timers: &[MovedTimer],
) -> Result<(), CudaError> {
    let (memory, copy) = (&gpu.memory.transfer, &gpu.copy);
    if !timers.is_empty() {
        memory.write(size_of::<Transfer>(), timers, copy)?;
    }
    let (shard, set_place, timers) = (site.index, site.set_place.into(), timers.len() as u32);
    memory.write(0, &[Transfer { shard, set_place, timers, ..details }], copy)?;
    // Last: the worker may look at any time.
    memory.write(offset_of!(Transfer, order), &[(op as u32) << 16 | u32::from(site.worker.0)], copy)
}

fn read_timers(gpu: &Resident, count: u32) -> Result<Vec<MovedTimer>, CudaError> {
    let mut timers = vec![MovedTimer::default(); count as usize];
    if count > 0 {
        gpu.memory.transfer.read(size_of::<Transfer>(), &mut timers, &gpu.copy)?;
    }
    Ok(timers)
}
