//! Snapshots, moves and shadows.

use ringfleet_abi::{Control, RouteTarget, ShadowStep, ShardId, Status, WorkerIndex};
use ringfleet_device::image::{Contents, Image};

use super::Rig;
use crate::outcome::{Abort, Step, Verdict};
use crate::set::Set;

/// Snapshots that are asked for at once. A device process takes at most 256.
const SNAPSHOTS_MAX: usize = 128;
const PIECE_BYTES: u32 = 16 << 10;

/// How a shard's records get to its next worker.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Transport {
    /// Through the host, in pieces.
    Pieces,
    /// By peer copy, within a group.
    PeerCopy,
}

fn opened(image: Image, shard: ShardId) -> Step<Contents> {
    let damaged = |error| Abort::new(Verdict::WrongResult, format!("the image of {shard:?} is invalid: {error:?}"));
    image.read().map_err(damaged)
}

impl Rig<'_> {
    fn await_image(&mut self, shard: ShardId) -> Step<Image> {
        let is_it = |status: &Status| matches!(status, Status::Captured { shard: of, .. } if *of == shard);
        self.until("the image of a shard", |rig| Ok(rig.take_answer(is_it)))?;
        self.device().images().take(shard).ok_or_else(|| Abort::error("a capture was answered without an image"))
    }

    /// Completes the record with the rest of the egress and the state of every actor.
    pub(crate) fn finish_lap(&mut self) -> Step {
        self.commit()?;
        let shards: Vec<ShardId> = self.sets.iter().flat_map(|set| set.all_shards()).collect();
        for shards in shards.chunks(SNAPSHOTS_MAX) {
            for &shard in shards {
                self.submit(Control::Snapshot { shard, epoch: self.homes[&shard].0 })?;
            }
            for &shard in shards {
                let contents = opened(self.await_image(shard)?, shard)?;
                self.record.add_states("state", shard.set, &contents);
            }
        }
        Ok(())
    }

    /// Moves an idle shard to the worker half a device away, where its timers are due at once. Returns the images that it took.
    pub(crate) fn move_shard(&mut self, shard: ShardId, transport: Transport) -> Step<Vec<Image>> {
        let ((epoch, from), workers) = (self.homes[&shard], self.device().workers());
        let (worker, token) = (WorkerIndex((from.0 + workers.div_ceil(2)) % workers), self.ticket());
        let capture = match transport {
            Transport::Pieces => Control::CapturePiece { shard, epoch, bytes: PIECE_BYTES },
            Transport::PeerCopy => Control::Stage { shard, epoch, peer: worker, slot: 0, token },
        };
        let mut images: Vec<Image> = Vec::new();
        while images.last().is_none_or(|image| !image.piece().is_last) {
            self.submit(capture)?;
            images.push(self.await_image(shard)?.with_timer_delays(|_| 0));
        }
        self.submit(Control::Route { shard, target: RouteTarget::Egress })?;
        self.commit()?;
        self.submit(Control::Release { shard, epoch })?;
        self.await_answer("the release of a shard", Status::Released { shard, epoch })?;

        let epoch = epoch.next();
        self.homes.insert(shard, (epoch, worker));
        self.submit(Control::Assign { shard, epoch, worker })?;
        self.await_answer("the assignment of a shard", Status::Assigned { shard, epoch, worker })?;
        self.route_home(shard)?;
        self.commit()?;
        for image in &images {
            self.device().images().put(shard, image.clone());
            self.submit(Control::Restore { shard, epoch, digest: image.digest() })?;
            self.await_answer("a restore", Status::Restored { shard, epoch })?;
            self.device().images().take(shard);
        }
        Ok(images)
    }

    fn shadow_step(&mut self, ticket: u64, step: ShadowStep) -> Step {
        self.submit(Control::Shadow { ticket, step })?;
        self.await_answer("a step of a shadow", Status::Shadow { ticket, step, is_done: true })
    }

    /// Halts the workers, lets them copy the set and run on. Returns the shadow's ticket.
    pub(crate) fn take_shadow(&mut self, set: Set) -> Step<u64> {
        let ticket = self.ticket();
        self.shadow_step(ticket, ShadowStep::Halt)?;
        self.submit(Control::Shadow { ticket, step: ShadowStep::Include(set.id()) })?;
        self.shadow_step(ticket, ShadowStep::Copy)?;
        self.submit(Control::Shadow { ticket, step: ShadowStep::Proceed })?;
        Ok(ticket)
    }

    /// Reads a shadow and drops it. Returns its shards, and the slots that were in flight.
    pub(crate) fn read_shadow(&mut self, ticket: u64, set: Set) -> Step<(Vec<Contents>, Image)> {
        let mut read = |shard| -> Step<Image> {
            self.shadow_step(ticket, ShadowStep::Read(shard))?;
            let bytes = self.device().images().take_read(ticket, shard);
            Ok(bytes.ok_or_else(|| Abort::error("a read of a shadow was answered without data"))?.finish())
        };
        let shards = set.all_shards().map(|shard| opened(read(Some(shard))?, shard)).collect::<Step<_>>()?;
        let in_flight = read(None)?;
        self.submit(Control::Shadow { ticket, step: ShadowStep::Drop })?;
        Ok((shards, in_flight))
    }
}
