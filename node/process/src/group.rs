//! GPUs that send to each other, as one device (C1, C2, C3, C4, C9): whoever drives it sees one [`Device`] with the workers of all of
//! them.
//!
//! ```text
//!   driver ── GroupDevice ─┬─ member 0 (ProcessDevice) ── workers 0 .. W-1       rings between all workers of all members:
//!                          ├─ member 1 (ProcessDevice) ── workers W .. 2W-1      each GPU writes the others' memory, and
//!                          └─ ...                                                nothing of it goes through this process
//! ```
//!
//! * **Numbers.** Worker w of member m is worker m · W + w of the group, and that is its number as a peer in the kernels' route tables. So
//!   a route is the same word for every member; what a single worker is told (an assignment) or says (a status, a verdict) is translated.
//! * **One owner (C2).** Members know only their own shards. The group's copy of residences refuses what a single device would refuse: a
//!   shard that another member has, and an epoch that is not above the last, wherever that was.
//! * **Order of controls.** A control that was taken reaches every member that it is for, in the order submitted: what a member has no
//!   room for waits here with all behind it, at most [`HELD_MAX`]. Lease, pause, resume and stop are words of their own and never wait.
//! * **Route commits in lockstep (C3, C4).** A worker counts markers of all workers of all members, and all members get the same commits.
//!   Commit n + 1 waits here until all workers of all members have told that n is flushed; so no marker of it is
//!   written while anybody counts those of n. `RouteFlushed` is told when the last member has told it: by then every worker of every
//!   member has consumed all that was sent by the old routes, by whichever member.
//! * **All know a set before anybody runs a shard of it (C3).** An actor of a new set may send to any shard of it, also to one of another
//!   member, which has to know the set by then. So the first assignment of a shard of a set that was added since the last commit waits
//!   for a commit of the group's own, of which nobody is told: when all workers of all members have flushed it, they have adopted what came
//!   before it, the set among it. Routes that were submitted before such an assignment take effect with that commit instead of the
//!   driver's next one, which then finds them in effect; the driver is told of its own commit only, so it counts on neither earlier.
//! * **Lease (C2).** Every member obeys its own word, written from the same deadline. The group is unfenced when all are.
//! * **Loss.** A member that is lost is told as [`Status::WorkerLost`] with its first worker, and takes no more envelopes. The driver gives
//!   the group up, or lets it go on without that member until it is back ([`members`]).

mod account;
mod budget;
mod hand_back;
pub mod members;
mod shadows;
mod tables;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::Waker;

use ringfleet_abi::{
    Control, Envelope, Epoch, SetId, ShardId, Status, TransferError, VerdictBody, WorkerCounters, WorkerIndex,
};
use ringfleet_actor::TypeDescriptor;
use ringfleet_env::Clock;
use ringfleet_runs::{Bundle, Part, Queue, Run};

use self::account::{Account, Estate};
use self::budget::Budgets;
pub use self::members::Closed;
use self::members::{Joining, Known, Lost};
use self::shadows::GroupShadows;
use self::tables::GroupTables;
use super::child::{Launch, LaunchError};
use super::device::{GpuConfig, ProcessDevice, Wanted, begin_member};
use super::handshake::PeerAnswer;
use super::hub::Hub;
use super::routing::{Residence, Routing};
use ringfleet_device::device::{CodeChanges, Device, Egress, Full, Ingress, Transfers};
use ringfleet_device::hot_keys::{HotKey, hottest};
use ringfleet_device::image::Images;
use ringfleet_device::pass::Pass;
use ringfleet_device::profile::Profile;
use ringfleet_device::tables::SharedTable;

/// The most GPUs of a group.
pub const GROUP_MAX: usize = ringfleet_kernels::geometry::DEVICES_MAX as usize;
/// Controls that wait for a member or for a flush, and answers that wait to be polled, together. One more is [`Full`].
pub const HELD_MAX: usize = 4096;

/// A device that can be a member: its envelopes are given to a worker that the group has chosen. It reads the image of a restore when that
/// is submitted.
pub trait Member: Device + std::fmt::Debug {
    /// Puts one envelope into the ring of a worker, unpublished; `false` if there is no room.
    fn push_to(&mut self, worker: WorkerIndex, envelope: &Envelope) -> bool;
    /// The same for these messages of a run. Returns how many had room.
    fn push_run_to(&mut self, worker: WorkerIndex, run: &Run, rows: Range<usize>) -> usize {
        run.envelopes(rows).take_while(|envelope| self.push_to(worker, envelope)).count()
    }
    /// Publishes what was put.
    fn publish(&mut self);
    /// [`Device::split`] of a member.
    fn split_member(&mut self) -> Option<(Box<dyn MemberIngress + '_>, Egress<'_>)> {
        None
    }
    /// The memory that its peers write, and its bytes; `None` if it cannot be handed to one that comes later.
    fn fabric(&self) -> Option<(BorrowedFd<'_>, u64)>;
    /// Asks it to open its rings with the member whose fabric this is, or, without one, to close them. It passes controls that wait.
    fn change_peer(&mut self, peer: usize, fabric: Option<(BorrowedFd<'_>, u64)>);
    /// Whether an answer to that has not been taken. C9: a member that gives none is lost.
    fn owes_answer(&self) -> bool;
    /// The next answer.
    fn poll_answer(&mut self) -> Option<PeerAnswer>;
    /// Gives it up: it will tell that it is lost.
    fn condemn_for(&mut self, why: String);
}

/// The way into a member, apart from the rest of it.
pub trait MemberIngress: Send {
    /// As [`Member::push_to`].
    fn push_to(&mut self, worker: WorkerIndex, envelope: &Envelope) -> bool;
    /// As [`Member::push_run_to`].
    fn push_run_to(&mut self, worker: WorkerIndex, run: &Run, rows: Range<usize>) -> usize {
        run.envelopes(rows).take_while(|envelope| self.push_to(worker, envelope)).count()
    }
    /// As [`Member::publish`].
    fn publish(&mut self);
}

/// Why a group did not start.
#[derive(Debug, thiserror::Error)]
#[error("member {member} of the group: {source}")]
pub struct GroupError {
    /// The first member that failed, by its place.
    pub member: usize,
    /// What it says.
    #[source]
    pub source: LaunchError,
}

/// Starts the device processes of a group, all at once, and waits until all are ready to send to each other. One that fails ends all.
///
/// # Errors
/// [`GroupError`] of the first that failed; nothing is left behind then.
pub fn start_group(
    launches: Vec<Launch>,
    config: &GpuConfig,
    types: &[&'static TypeDescriptor],
    clock: &Arc<dyn Clock>,
) -> Result<Vec<ProcessDevice>, GroupError> {
    let hub = Hub::new(launches.len());
    let wanted = Wanted::Gpu(config.clone());
    let begun: Vec<_> = launches
        .into_iter()
        .enumerate()
        .map(|(member, launch)| {
            let seat = hub.seat(member);
            let begun = begin_member(launch, &wanted, types, member, Some(seat.clone()), clock.clone());
            begun.inspect_err(|_| seat.fail())
        })
        .collect();
    let finished = begun.into_iter().map(|begun| begun.and_then(|starting| starting.finish()));
    let finished: Vec<_> = finished.map(|ready| ready.map(|ready| ProcessDevice::new(ready, clock.clone()))).collect();
    let blamed = hub.failed();
    let (mut devices, mut failed) = (Vec::new(), None);
    for (member, outcome) in finished.into_iter().enumerate() {
        match outcome {
            Ok(device) => devices.push(device),
            Err(source) if failed.is_none() || blamed == Some(member) => failed = Some(GroupError { member, source }),
            Err(_) => {}
        }
    }
    failed.map_or(Ok(devices), Err)
}

/// A route commit that is under way: which members have told that it is flushed.
#[derive(Debug)]
struct Commit {
    version: u64,
    flushed: Vec<bool>,
    /// The group's own: nobody is told.
    own: bool,
    /// Sets that all members know when it is flushed.
    knows: BTreeSet<SetId>,
}

/// What waits for its turn.
#[derive(Debug)]
enum Held<M: ?Sized> {
    Control(Control),
    /// A device for this place.
    Member(usize, Box<M>),
}

/// Several devices that send to each other, as one.
#[derive(Debug)]
pub struct GroupDevice<M: ?Sized> {
    /// By place; `None`: it was removed.
    members: Vec<Option<Box<M>>>,
    /// What has been counted at each place.
    accounts: Vec<Account>,
    /// Members that were removed and not handed back yet.
    lost: Vec<Lost<M>>,
    estate: Estate,
    /// Those of them whose rings are closed.
    closed: VecDeque<Closed<M>>,
    /// Devices that wait to be taken in, with their places.
    coming: VecDeque<(usize, Box<M>)>,
    joining: Option<Joining>,
    known: Known,
    budgets: Budgets,
    /// Orders to hand unread messages back that a member has had no room for.
    hand_backs: Vec<(usize, Control)>,
    tables: GroupTables,
    shadows: GroupShadows,
    /// Workers of each member.
    each: u16,
    routing: Routing,
    images: Images,
    held: VecDeque<Held<M>>,
    /// How many members have taken the first of them, once it is on its way to all.
    given: Option<usize>,
    commit: Option<Commit>,
    /// Sets that were added since the last commit: not every worker knows them.
    fresh: BTreeSet<SetId>,
    /// The first of those that wait is a commit of the group's own.
    own_commit: bool,
    /// The last version of a commit.
    version: u64,
    /// What the group itself answers.
    events: VecDeque<Status>,
    started: usize,
    stopping: bool,
    stopped: Vec<bool>,
    told_stopped: bool,
    fenced: Vec<bool>,
    /// What was last told of the lease.
    told_fenced: bool,
    pass: Pass,
}

impl<M: Member + ?Sized> GroupDevice<M> {
    /// Of members that all have the same number of workers and were started as devices 0, 1, ... of each other.
    ///
    /// # Panics
    /// If there is none, or their workers are not all as many: a bug of whoever started them.
    #[must_use]
    pub fn new(members: impl IntoIterator<Item = Box<M>>) -> Self {
        let members: Vec<_> = members.into_iter().collect();
        let count = members.len();
        let each = members.first().expect("C9: a group has members").workers();
        assert!(members.iter().all(|member| member.workers() == each), "C9: members of a group are alike");
        let workers = each.checked_mul(count as u16).expect("C9: workers of a group have numbers of 16 bits");
        Self {
            members: members.into_iter().map(Some).collect(),
            accounts: vec![Account::new(each); count],
            lost: Vec::new(),
            estate: Estate::default(),
            closed: VecDeque::new(),
            coming: VecDeque::new(),
            joining: None,
            known: Known::default(),
            budgets: Budgets::default(),
            hand_backs: Vec::new(),
            tables: GroupTables::default(),
            shadows: GroupShadows::default(),
            each,
            routing: Routing::new(workers),
            images: Images::default(),
            held: VecDeque::new(),
            given: None,
            commit: None,
            fresh: BTreeSet::new(),
            own_commit: false,
            version: 0,
            events: VecDeque::new(),
            started: 0,
            stopping: false,
            stopped: vec![false; count],
            told_stopped: false,
            fenced: vec![true; count],
            told_fenced: true,
            pass: Pass::over(count),
        }
    }

    /// The members that are there, in order.
    pub fn members(&self) -> impl Iterator<Item = &M> {
        self.members.iter().filter_map(Option::as_deref)
    }

    fn members_mut(&mut self) -> impl Iterator<Item = &mut M> {
        self.members.iter_mut().filter_map(Option::as_deref_mut)
    }

    /// The member at a place, if one is there.
    #[must_use]
    pub fn member(&self, member: usize) -> Option<&M> {
        self.members.get(member)?.as_deref()
    }

    /// The group's numbers of a member's workers.
    #[must_use]
    pub fn workers_of(&self, member: usize) -> Range<u16> {
        member as u16 * self.each..(member as u16 + 1) * self.each
    }

    /// [`Device::code_changes`] at each place, of all members that were there.
    pub fn code_changes_by_member(&self) -> impl Iterator<Item = CodeChanges> {
        self.accounts.iter().enumerate().map(|(member, account)| {
            let mut changes = self.member(member).map(Device::code_changes).unwrap_or_default();
            changes.add(&account.changes);
            changes
        })
    }

    /// [`Device::profile`] at each place.
    #[doc(hidden)]
    pub fn profiles_by_member(&self) -> impl Iterator<Item = Option<std::sync::Arc<Profile>>> {
        (0..self.members.len()).map(|member| self.member(member)?.profile())
    }

    /// Whether something holds of each member that is there.
    fn of_all(&self, holds: &[bool]) -> bool {
        self.members.iter().zip(holds).all(|(member, holds)| member.is_none() || *holds)
    }

    /// Member and its own number of a worker of the group.
    fn place(&self, worker: WorkerIndex) -> (usize, WorkerIndex) {
        (usize::from(worker.0 / self.each), WorkerIndex(worker.0 % self.each))
    }

    /// The group's number of a member's worker; none of the group's for one that the member does not have.
    fn number(&self, member: usize, worker: WorkerIndex) -> WorkerIndex {
        number(self.each, member, worker)
    }

    /// Gives members what waits, as far as they have room and commits are flushed.
    fn give(&mut self) {
        let may_give = self.give_hand_backs();
        while self.tend_members() && may_give {
            let waiting = self.held.len();
            if let Some(&Held::Control(control)) = self.held.front()
                && !self.give_one(control)
            {
                if self.held.len() == waiting {
                    return;
                }
                // Something was put before it.
                continue;
            }
            match self.held.pop_front() {
                Some(Held::Control(_)) => self.given = None,
                Some(Held::Member(member, device)) => self.coming.push_back((member, device)),
                None => return,
            }
        }
    }

    /// Whether everybody whom it concerns has it now.
    fn give_one(&mut self, control: Control) -> bool {
        match control {
            Control::Assign { worker, .. } if self.coming.iter().any(|(member, _)| *member == self.place(worker).0) => {
                false
            }
            Control::Assign { shard, .. } if !self.is_known(shard.set) => false,
            Control::Assign { shard, epoch, worker } => self.assign(control, shard, epoch, worker),
            Control::AddSet { set, .. } => {
                let added = self.give_to_all(control);
                if added {
                    self.fresh.insert(set);
                }
                added
            }
            Control::Release { shard, epoch } => match self.routing.residence(shard) {
                Some(Residence::At { worker, .. }) => self.give_to(self.place(worker).0, control, control),
                // As a device answers that does not have it.
                _ => {
                    self.events.push_back(Status::Released { shard, epoch });
                    true
                }
            },
            Control::Capture { shard, epoch }
            | Control::Snapshot { shard, epoch }
            | Control::CapturePiece { shard, epoch, .. }
            | Control::Stage { shard, epoch, .. }
            | Control::Restore { shard, epoch, .. } => self.transfer(control, shard, epoch),
            // Members would not agree: those that own none of its shards would forget it.
            Control::RemoveSet { set } if self.given.is_none() && self.routing.is_used(set) => true,
            Control::RouteCommit { .. } | Control::RemoveSet { .. }
                if self.given.is_none() && self.commit.is_some() =>
            {
                false
            }
            Control::RouteCommit { version } => {
                if self.given.is_none() {
                    let (flushed, own) = (vec![false; self.members.len()], std::mem::take(&mut self.own_commit));
                    self.commit = Some(Commit { version, flushed, own, knows: std::mem::take(&mut self.fresh) });
                    self.version = version;
                }
                self.give_to_all(control)
            }
            _ => self.give_to_all(control),
        }
    }

    /// Whether all workers of all members know a set; if not, and nothing is under way after which they do, that is begun.
    fn is_known(&mut self, set: SetId) -> bool {
        if self.fresh.contains(&set) {
            if self.commit.is_none() && !self.own_commit {
                self.own_commit = true;
                self.held.push_front(Held::Control(Control::RouteCommit { version: self.version }));
            }
            return false;
        }
        self.commit.as_ref().is_none_or(|commit| !commit.knows.contains(&set))
    }

    fn assign(&mut self, control: Control, shard: ShardId, epoch: Epoch, worker: WorkerIndex) -> bool {
        let (member, own) = self.place(worker);
        let possible = self.member(member).is_some()
            && match self.routing.residence(shard) {
                None => false,
                Some(Residence::None { last }) => epoch > last,
                // Said again: its owner answers again.
                Some(Residence::At { worker: owner, epoch: now, leaving }) => {
                    !leaving && owner == worker && now == epoch
                }
            };
        if !possible {
            self.events.push_back(Status::AssignFailed { shard, epoch });
            return true;
        }
        self.give_to(member, Control::Assign { shard, epoch, worker: own }, control)
    }

    /// Gives a capture or a restore to the shard's owner, which is lent the image until it has taken the control.
    fn transfer(&mut self, control: Control, shard: ShardId, epoch: Epoch) -> bool {
        let owner = match self.routing.residence(shard) {
            Some(Residence::At { worker, .. }) => Some(self.place(worker).0),
            _ => None,
        };
        let Some((member, lent)) = owner.and_then(|member| Some((member, self.member(member)?.images()))) else {
            self.events.push_back(Status::TransferFailed { shard, epoch, why: TransferError::NotResident });
            return true;
        };
        if let Control::Restore { digest, .. } = control
            && let Ok(image) = self.images.find(shard, digest)
        {
            lent.put(shard, image);
        }
        let is_taken = self.give_to(member, control, control);
        lent.take(shard);
        is_taken
    }

    /// `own` is `control` in the member's numbers.
    fn give_to(&mut self, member: usize, own: Control, control: Control) -> bool {
        let taken = self.members[member].as_mut().is_none_or(|member| member.submit(own).is_ok());
        if taken {
            self.routing.sent(&control);
        }
        taken
    }

    fn give_to_all(&mut self, control: Control) -> bool {
        if self.given.is_none() {
            self.tables.note(control, self.members.len());
            self.shadows.note(control, self.members.iter().map(Option::is_some));
        }
        let given = self.given.get_or_insert(0);
        while let Some(member) = self.members.get_mut(*given) {
            if member.as_mut().is_some_and(|member| member.submit(control).is_err()) {
                return false;
            }
            *given += 1;
        }
        self.known.note(control);
        self.routing.sent(&control);
        true
    }

    /// What a member's status is to whoever drives the group; `None`: nothing yet.
    fn merge(&mut self, member: usize, status: Status) -> Option<Status> {
        let status = match status {
            Status::Started { layout_hash, .. } => {
                self.started += 1;
                let all = self.started == self.members.len();
                return all.then(|| Status::Started { workers: self.workers(), layout_hash });
            }
            Status::RouteFlushed { version } => {
                let commit = self.commit.as_mut().filter(|commit| commit.version == version)?;
                commit.flushed[member] = true;
                return self.merged();
            }
            Status::Fenced | Status::Unfenced => {
                self.fenced[member] = status == Status::Fenced;
                let fenced = self.fenced.contains(&true);
                if fenced == std::mem::replace(&mut self.told_fenced, fenced) {
                    return None;
                }
                if fenced { Status::Fenced } else { Status::Unfenced }
            }
            Status::Stopped => {
                self.stopped[member] = true;
                return self.merged();
            }
            Status::WorkerLost { worker } => Status::WorkerLost { worker: self.number(member, worker) },
            Status::Assigned { shard, epoch, worker } => {
                Status::Assigned { shard, epoch, worker: self.number(member, worker) }
            }
            Status::WorkerStalled { worker } => Status::WorkerStalled { worker: self.number(member, worker) },
            Status::WorkerResumed { worker } => Status::WorkerResumed { worker: self.number(member, worker) },
            Status::Captured { shard, .. } => {
                self.images.put(shard, self.member(member)?.images().take(shard)?);
                return Some(status);
            }
            Status::Backlog { worker, set, messages } => self.note_backlog(self.number(member, worker), set, messages),
            Status::Blocked { worker } => Status::Blocked { worker: self.number(member, worker) },
            Status::TableLoaded { .. } | Status::TableFailed { .. } | Status::TableBound { .. } => {
                self.note_table_answer(member, status);
                return self.poll_table_answer();
            }
            Status::Shadow { ticket, step, is_done } => {
                self.note_shadow_answer(member, ticket, step, is_done);
                return self.poll_shadow_answer();
            }
            Status::Spans(piece) => Status::Spans(piece.of_worker(self.number(member, piece.worker))),
            Status::DeadLetters(_)
            | Status::SpansLost { .. }
            | Status::Restored { .. }
            | Status::TransferFailed { .. }
            | Status::AssignFailed { .. }
            | Status::Released { .. }
            | Status::ActorFailed { .. }
            | Status::ActorFailedAt { .. } => status,
        };
        self.routing.came(&status);
        Some(status)
    }

    /// What all members that are there have told.
    fn merged(&mut self) -> Option<Status> {
        if self.commit.as_ref().is_some_and(|commit| self.of_all(&commit.flushed))
            && let Some(Commit { version, own: false, .. }) = self.commit.take()
        {
            return Some(Status::RouteFlushed { version });
        }
        let has_stopped = self.stopping && self.of_all(&self.stopped);
        (has_stopped && !std::mem::replace(&mut self.told_stopped, true)).then_some(Status::Stopped)
    }
}

fn number(each: u16, member: usize, worker: WorkerIndex) -> WorkerIndex {
    if worker.0 < each { WorkerIndex(member as u16 * each + worker.0) } else { WorkerIndex(u16::MAX) }
}

/// Gives the verdicts in a member's egress the group's worker numbers. Returns how many messages the envelopes are or stand for.
fn translate(each: u16, member: usize, envelopes: &mut [Envelope]) -> u64 {
    let mut messages = envelopes.len() as u64;
    for envelope in envelopes.iter_mut().filter(|envelope| envelope.is_control()) {
        messages = messages - 1 + Bundle::messages_of(envelope).unwrap_or(0) as u64;
        let Some((_, body)) = envelope.as_verdict() else { continue };
        let body = VerdictBody { worker: number(each, member, WorkerIndex(body.worker)).0, ..body };
        envelope.payload[..size_of::<VerdictBody>()].copy_from_slice(bytemuck::bytes_of(&body));
    }
    messages
}

impl<M: Member + ?Sized> GroupDevice<M> {
    /// Puts what has room of a part, unpublished. What is for a member that was removed is taken, and never done with: it holds up
    /// nothing behind it.
    fn push_part(&mut self, part: Part<'_>) -> usize {
        match part {
            Part::Plain(envelopes) => {
                let push = |envelope: &&Envelope| {
                    let (member, own) = self.place(self.routing.worker_of(envelope));
                    let is_taken = self.members[member].as_mut().is_none_or(|member| member.push_to(own, envelope));
                    self.accounts[member].pushed += u64::from(is_taken);
                    is_taken
                };
                envelopes.iter().take_while(push).count()
            }
            Part::Packed(run, rows) => {
                let (member, own) = self.place(run.worker(|envelope| self.routing.worker_of(envelope)));
                let taken =
                    self.members[member].as_mut().map_or(rows.len(), |member| member.push_run_to(own, run, rows));
                self.accounts[member].pushed += taken as u64;
                taken
            }
        }
    }

    /// A pass over the members' egress, each of which is read by `poll`.
    fn poll_members(
        &mut self,
        envelopes: &mut [Envelope],
        mut poll: impl FnMut(&mut M, &mut [Envelope]) -> usize,
    ) -> usize {
        let Self { pass, members, accounts, each, .. } = self;
        pass.take(envelopes, |member, places| {
            let taken = members[member].as_deref_mut().map_or(0, |member| poll(member, places));
            accounts[member].taken += translate(*each, member, &mut places[..taken]);
            taken
        })
    }
}

impl<M: Member + ?Sized> Device for GroupDevice<M> {
    fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize {
        let taken = self.push_part(Part::Plain(envelopes));
        self.members_mut().for_each(Member::publish);
        taken
    }

    fn push_queue(&mut self, queue: &mut Queue) -> usize {
        let taken = queue.feed(|part| self.push_part(part));
        self.members_mut().for_each(Member::publish);
        taken
    }

    fn ingress_worker(&self, envelope: &Envelope) -> WorkerIndex {
        self.routing.worker_of(envelope)
    }

    fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize {
        self.poll_members(envelopes, |member, places| member.poll_egress(places))
    }

    fn poll_sorted(&mut self, envelopes: &mut [Envelope], bundles: &mut Vec<Bundle>) -> usize {
        self.poll_members(envelopes, |member, places| member.poll_sorted(places, bundles))
    }

    fn split(&mut self) -> Option<(Ingress<'_>, Egress<'_>)> {
        let (each, routing, pass) = (self.each, &self.routing, &mut self.pass);
        let (mut inlets, mut outlets) = (Vec::new(), Vec::new());
        for (member, Account { pushed, taken, .. }) in self.members.iter_mut().zip(&mut self.accounts) {
            let (inlet, outlet) = member.as_mut()?.split_member()?;
            // Counted here first: the accounts share cache lines with the other thread.
            inlets.push((inlet, 0, pushed));
            outlets.push((outlet, taken));
        }
        let push = move |queue: &mut Queue| {
            let mut push_to = |worker: WorkerIndex, push: &dyn Fn(&mut dyn MemberIngress, WorkerIndex) -> usize| {
                let (inlet, count, _) = &mut inlets[usize::from(worker.0 / each)];
                let taken = push(&mut **inlet, WorkerIndex(worker.0 % each));
                *count += taken as u64;
                taken
            };
            let taken = queue.feed(|part| match part {
                Part::Plain(slots) => slots
                    .iter()
                    .take_while(|slot| {
                        push_to(routing.worker_of(slot), &|inlet, own| inlet.push_to(own, slot).into()) > 0
                    })
                    .count(),
                Part::Packed(run, rows) => {
                    let worker = run.worker(|envelope| routing.worker_of(envelope));
                    push_to(worker, &|inlet, own| inlet.push_run_to(own, run, rows.clone()))
                }
            });
            for (inlet, count, pushed) in &mut inlets {
                inlet.publish();
                **pushed += std::mem::take::<u64>(count);
            }
            taken
        };
        let poll = move |envelopes: &mut [Envelope], bundles: &mut Vec<Bundle>| {
            pass.take(envelopes, |member, places| {
                let (outlet, messages) = &mut outlets[member];
                let taken = outlet(places, bundles);
                **messages += translate(each, member, &mut places[..taken]);
                taken
            })
        };
        Some((Box::new(push), Box::new(poll)))
    }

    fn egress_is_behind(&self) -> bool {
        self.members().any(Device::egress_is_behind)
    }

    fn submit(&mut self, control: Control) -> Result<(), Full> {
        match control {
            Control::Lease { .. } | Control::Pause | Control::Resume | Control::Stop => {
                self.stopping |= control == Control::Stop;
                self.known.note(control);
                self.members_mut().try_for_each(|member| member.submit(control))
            }
            Control::Budget { .. } | Control::Shed { .. } => {
                self.submit_flow(control);
                Ok(())
            }
            Control::SkipIngress { .. } | Control::ReturnRings { .. } => {
                self.submit_hand_back(control);
                Ok(())
            }
            _ if self.held.len() + self.events.len() >= HELD_MAX => Err(Full),
            _ => {
                self.held.push_back(Held::Control(control));
                self.give();
                Ok(())
            }
        }
    }

    fn poll_status(&mut self) -> Option<Status> {
        self.give();
        self.give_flow();
        if let Some(event) = self.events.pop_front() {
            return Some(event);
        }
        let count = self.members.len();
        for step in 0..count {
            let member = (self.pass.first + step) % count;
            while let Some(status) = self.members[member].as_mut().and_then(|member| member.poll_status()) {
                if let Some(status) = self.merge(member, status) {
                    return Some(status);
                }
            }
        }
        // The one that was waited for may have been removed.
        self.poll_table_answer().or_else(|| self.poll_shadow_answer()).or_else(|| self.merged())
    }

    /// Of all members that were at the worker's place; `ingress_done` begins anew with each.
    fn counters(&self, worker: WorkerIndex) -> WorkerCounters {
        let (member, own) = self.place(worker);
        let Some(account) = self.accounts.get(member) else { return WorkerCounters::default() };
        let mut counters = self.member(member).map(|member| member.counters(own)).unwrap_or_default();
        counters.add(&account.past[usize::from(own.0)]);
        counters
    }

    fn ingress_done(&self, worker: WorkerIndex) -> u64 {
        let (member, own) = self.place(worker);
        self.member(member).map_or(0, |member| member.ingress_done(own))
    }

    fn workers(&self) -> u16 {
        self.each * self.members.len() as u16
    }

    fn images(&self) -> Images {
        self.images.clone()
    }

    fn put_table(&mut self, table: u64, data: SharedTable) {
        self.members_mut().for_each(|member| member.put_table(table, data.clone()));
        self.tables.put(table, data);
    }

    fn take_transfers(&mut self) -> Transfers {
        self.members_mut().map(Device::take_transfers).max().unwrap_or(Transfers::Idle)
    }

    fn actors_by_set(&self) -> BTreeMap<SetId, u64> {
        sum_by_set(self.members().flat_map(Device::actors_by_set))
    }

    fn handled_by_set(&self) -> BTreeMap<SetId, u64> {
        sum_by_set(self.members().flat_map(Device::handled_by_set))
    }

    fn hot_keys(&self) -> Vec<HotKey> {
        hottest(self.members().flat_map(Device::hot_keys))
    }

    fn code_changes(&self) -> CodeChanges {
        let mut all = CodeChanges::default();
        for changes in self.code_changes_by_member() {
            all.add(&changes);
            all.hurried |= changes.hurried;
            all.link_fallback |= changes.link_fallback;
        }
        all
    }

    fn check_workers(&mut self, now_ns: u64) {
        self.members_mut().for_each(|member| member.check_workers(now_ns));
    }

    fn can_wake(&self) -> bool {
        self.members().all(Device::can_wake)
    }

    fn watch(&mut self, waker: &Waker) {
        self.members_mut().for_each(|member| member.watch(waker));
    }
}

fn sum_by_set(counts: impl Iterator<Item = (SetId, u64)>) -> BTreeMap<SetId, u64> {
    let mut all = BTreeMap::new();
    for (set, count) in counts {
        *all.entry(set).or_default() += count;
    }
    all
}

#[cfg(test)]
mod tests;
