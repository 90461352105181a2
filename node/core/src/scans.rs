//! Exports: a node takes a snapshot of a running shard and sends its actors as the client consumes them (C9).
//!
//! A snapshot counts as outstanding work of its shard, so captures and releases wait for it. Once taken it does not depend on the shard.

use std::collections::BTreeMap;
use std::fmt;

use ringfleet_abi::{ActorKey, Control, DeviceIndex, Epoch, ShardId};
use ringfleet_proto::limits::FRAME_BYTES_MAX;
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::LinkId;
use ringfleet_proto::wire::streams::{HEADER_BYTES, ROW_HEADER_BYTES, Refusal, Response, StateRow};

use crate::effects::Effects;
use crate::residence::{Residence, State};

/// Scans per node, including those that wait. One more is told to retry.
const SCANS_MAX: usize = 1024;
/// Snapshots that devices take at a time.
const SNAPSHOTS_MAX: usize = 4;
/// No snapshot starts while so many bytes of others are held.
const HELD_BYTES_MAX: usize = 64 << 20;
/// Frames of a scan that the application has not taken.
const WINDOW_FRAMES: u64 = 4;
/// A snapshot whose client consumes nothing is dropped after this time if others wait for its memory, and after the longer one anyway.
const IDLE_MS: [u64; 2] = [1_000, 30_000];

/// The actors of a snapshot, by key.
pub trait ShardRows: fmt::Debug + Send + Sync {
    /// The number of actors.
    fn count(&self) -> usize;
    /// The actor at an index. All actors have states of one size.
    fn row(&self, at: usize) -> StateRow<'_>;
}

#[derive(Debug)]
struct Scan {
    link: LinkId,
    id: u64,
    shard: ShardId,
    from_key: ActorKey,
    failed_only: bool,
    has_begun: bool,
    rows: Option<Box<dyn ShardRows>>,
    next_row: usize,
    sent: u64,
    consumed: u64,
    active_ns: u64,
}

impl Scan {
    fn held_bytes(&self) -> usize {
        let rows = self.rows.as_ref().filter(|rows| rows.count() > 0);
        rows.map_or(0, |rows| rows.count() * (ROW_HEADER_BYTES + rows.row(0).state.len()))
    }

    /// Writes the next `States` frame, and returns whether it is the last. A row that exceeds a frame is sent in parts before it.
    fn write(&mut self, rows: &dyn ShardRows, frame: &mut Vec<u8>, effects: &mut Effects) -> bool {
        let state_bytes = if rows.count() == 0 { 0 } else { rows.row(0).state.len() };
        frame.resize(HEADER_BYTES, 0);
        while self.next_row < rows.count()
            && (frame.len() == HEADER_BYTES || frame.len() + ROW_HEADER_BYTES + state_bytes <= FRAME_BYTES_MAX)
        {
            let row = rows.row(self.next_row);
            if row.key >= self.from_key && (row.failure.is_some() || !self.failed_only) {
                row.encode(frame);
            }
            self.next_row += 1;
        }
        if frame.len() > FRAME_BYTES_MAX {
            for bytes in frame.split_off(HEADER_BYTES).chunks(FRAME_BYTES_MAX - HEADER_BYTES) {
                let mut part = effects.spare_frame();
                Response::RowPart { id: self.id, bytes }.encode(&mut part);
                effects.answer(self.link, part);
            }
        }
        let (last, mut header) = (self.next_row == rows.count(), Vec::new());
        Response::States { id: self.id, state_bytes, last, rows: &[] }.encode(&mut header);
        frame[..HEADER_BYTES].copy_from_slice(&header);
        self.sent += 1;
        last
    }
}

/// All scans of a node, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Scans {
    scans: Vec<Scan>,
    /// Snapshots that a device has not answered, with the residence that they were asked of.
    snapshots: BTreeMap<ShardId, (DeviceIndex, Epoch)>,
    due_ns: Option<u64>,
}

/// The parts of the node that scans borrow.
pub(crate) struct Context<'a> {
    pub now: Now,
    pub residence: &'a mut Residence,
    pub effects: &'a mut Effects,
}

impl Scans {
    /// Queues a scan. Returns false at the limit.
    pub fn start(&mut self, link: LinkId, id: u64, shard: ShardId, from_key: ActorKey, failed_only: bool) -> bool {
        self.cancel(link, id);
        let has_room = self.scans.len() < SCANS_MAX;
        self.scans.extend(has_room.then_some(Scan {
            link,
            id,
            shard,
            from_key,
            failed_only,
            has_begun: false,
            rows: None,
            next_row: 0,
            sent: 0,
            consumed: 0,
            active_ns: 0,
        }));
        has_room
    }

    pub fn consumed(&mut self, now_ns: u64, link: LinkId, id: u64, frames: u64) {
        if let Some(scan) = self.scans.iter_mut().find(|scan| (scan.link, scan.id) == (link, id)) {
            (scan.consumed, scan.active_ns) = (frames.min(scan.sent), now_ns);
        }
    }

    pub fn cancel(&mut self, link: LinkId, id: u64) {
        self.scans.retain(|scan| (scan.link, scan.id) != (link, id));
    }

    pub fn link_down(&mut self, link: LinkId) {
        self.scans.retain(|scan| scan.link != link);
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.due_ns
    }

    /// Whether a snapshot of this shard is awaited.
    pub fn is_exporting(&self, shard: ShardId, residence: &Residence) -> bool {
        self.snapshots.get(&shard).is_some_and(|asked| slot_of_snapshot(residence, shard, *asked).is_some())
    }

    /// Starts a snapshot that no client waits for, to sweep the shard's dictionary. Returns false if that is not possible now.
    pub fn begin_sweep(&mut self, shard: ShardId, cx: &mut Context<'_>) -> bool {
        let asked = if self.is_exporting(shard, cx.residence) { None } else { begin_snapshot(shard, cx) };
        self.snapshots.extend(asked.map(|asked| (shard, asked)));
        asked.is_some()
    }

    /// A device answered [`Control::Snapshot`]. Without rows the client is told to retry.
    pub fn handle_snapshot(&mut self, shard: ShardId, rows: Option<Box<dyn ShardRows>>, cx: &mut Context<'_>) {
        let asked = self.snapshots.remove(&shard);
        if let Some(slot) = asked.and_then(|asked| slot_of_snapshot(cx.residence, shard, asked)) {
            cx.residence.sub_outstanding(slot, 1, cx.effects);
        }
        let waits = |scan: &&mut Scan| scan.shard == shard && scan.has_begun && scan.rows.is_none();
        if let Some(scan) = self.scans.iter_mut().find(waits) {
            (scan.rows, scan.active_ns) = (rows, cx.now.mono_ns);
        }
    }

    /// Starts snapshots and sends frames. Returns whether there are new actions.
    pub fn advance(&mut self, cx: &mut Context<'_>) -> bool {
        self.due_ns = None;
        if self.scans.is_empty() {
            return false;
        }
        self.snapshots.retain(|shard, asked| slot_of_snapshot(cx.residence, *shard, *asked).is_some());
        let has_memory = self.scans.iter().map(Scan::held_bytes).sum::<usize>() < HELD_BYTES_MAX;
        let is_contended = !has_memory && self.scans.iter().any(|scan| !scan.has_begun);
        self.scans.retain_mut(|scan| {
            let is_taking = self.snapshots.contains_key(&scan.shard);
            let goes_on = if let Some(rows) = scan.rows.take() {
                while scan.sent < scan.consumed + WINDOW_FRAMES {
                    let mut frame = cx.effects.spare_frame();
                    let is_last = scan.write(&*rows, &mut frame, cx.effects);
                    cx.effects.answer(scan.link, frame);
                    if is_last {
                        return false;
                    }
                }
                scan.rows = Some(rows);
                let due_ns = scan.active_ns + IDLE_MS[usize::from(!is_contended)] * NS_PER_MS;
                self.due_ns = Some(self.due_ns.map_or(due_ns, |other| other.min(due_ns)));
                cx.now.mono_ns < due_ns
            } else if scan.has_begun {
                is_taking
            } else if has_memory && !is_taking && self.snapshots.len() < SNAPSHOTS_MAX {
                scan.has_begun = true;
                let asked = begin_snapshot(scan.shard, cx);
                self.snapshots.extend(asked.map(|asked| (scan.shard, asked)));
                asked.is_some()
            } else {
                true
            };
            if !goes_on {
                cx.effects.refuse_request(scan.link, scan.id, Refusal::Retry);
            }
            goes_on
        });
        !cx.effects.is_empty()
    }
}

/// `None` if the device that was asked is lost.
fn slot_of_snapshot(residence: &Residence, shard: ShardId, asked: (DeviceIndex, Epoch)) -> Option<u32> {
    let (slot, resident) = residence.resident(shard)?;
    ((resident.device, resident.device_epoch) == asked).then_some(slot)
}

/// Returns the device and epoch that were asked, or `None` if the shard is not running here.
fn begin_snapshot(shard: ShardId, cx: &mut Context<'_>) -> Option<(DeviceIndex, Epoch)> {
    let (slot, resident) = cx.residence.resident(shard).filter(|(_, resident)| resident.state == State::Live)?;
    let (device, epoch) = (resident.device, resident.device_epoch);
    cx.residence.add_outstanding(slot, 1);
    cx.residence.submit(device, Control::Snapshot { shard, epoch }, cx.effects);
    Some((device, epoch))
}
