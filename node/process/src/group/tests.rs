use std::io::{Stdin, stdin};
use std::os::fd::AsFd;
use std::sync::LazyLock;

use ringfleet_abi::{Hlc, KeySpace, RestartMode, RouteTarget, ShardIndex, Verdict};
use ringfleet_actor::{AnyTable, Table};
use ringfleet_device::tables::TableBuffer;

use super::*;

const SET: SetId = SetId(3);
const EACH: u16 = 3;

/// A member that takes what it has room for and says what a test has written for it.
#[derive(Debug, Default)]
struct Scripted {
    /// Controls that it has room for.
    room: usize,
    /// Envelopes that it has room for.
    slots: usize,
    controls: Vec<Control>,
    pushed: Vec<(u16, u64)>,
    published: usize,
    says: VecDeque<Status>,
    sends: VecDeque<Envelope>,
    /// Peers that it was told of, and whether they have come.
    peers: Vec<(usize, bool)>,
    answers: VecDeque<PeerAnswer>,
    answered: usize,
    /// Of its first worker.
    counters: Option<WorkerCounters>,
    /// The tickets whose data it was given.
    tables: Vec<u64>,
}

fn take(sends: &mut VecDeque<Envelope>, envelopes: &mut [Envelope]) -> usize {
    let count = sends.len().min(envelopes.len());
    sends.drain(..count).zip(envelopes).for_each(|(envelope, to)| *to = envelope);
    count
}

struct Inlet<'a> {
    slots: usize,
    pushed: &'a mut Vec<(u16, u64)>,
    published: &'a mut usize,
}

impl MemberIngress for Inlet<'_> {
    fn push_to(&mut self, worker: WorkerIndex, envelope: &Envelope) -> bool {
        let room = self.pushed.len() < self.slots;
        if room {
            self.pushed.push((worker.0, envelope.to_key));
        }
        room
    }
    fn publish(&mut self) {
        *self.published = self.pushed.len();
    }
}

impl Device for Scripted {
    fn push_ingress(&mut self, _: &[Envelope]) -> usize {
        unreachable!("the group chooses the worker")
    }
    fn ingress_worker(&self, _: &Envelope) -> WorkerIndex {
        unreachable!("the group knows")
    }
    fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize {
        take(&mut self.sends, envelopes)
    }
    fn submit(&mut self, control: Control) -> Result<(), Full> {
        if !matches!(control, Control::Lease { .. } | Control::Pause | Control::Resume | Control::Stop) {
            self.room = self.room.checked_sub(1).ok_or(Full)?;
        }
        self.controls.push(control);
        Ok(())
    }
    fn poll_status(&mut self) -> Option<Status> {
        self.says.pop_front()
    }
    fn counters(&self, worker: WorkerIndex) -> WorkerCounters {
        match self.counters {
            Some(counters) if worker.0 == 0 => counters,
            Some(_) => WorkerCounters::default(),
            None => WorkerCounters { handled: u64::from(worker.0) + 1, ..WorkerCounters::default() },
        }
    }
    fn workers(&self) -> u16 {
        EACH
    }
    fn put_table(&mut self, table: u64, _: SharedTable) {
        self.tables.push(table);
    }
}

impl Member for Scripted {
    fn push_to(&mut self, worker: WorkerIndex, envelope: &Envelope) -> bool {
        Inlet { slots: self.slots, pushed: &mut self.pushed, published: &mut self.published }.push_to(worker, envelope)
    }
    fn publish(&mut self) {
        self.published = self.pushed.len();
    }
    fn split_member(&mut self) -> Option<(Box<dyn MemberIngress + '_>, Egress<'_>)> {
        let Self { slots, pushed, published, sends, .. } = self;
        Some((Box::new(Inlet { slots: *slots, pushed, published }), Box::new(|out, _| take(sends, out))))
    }
    fn fabric(&self) -> Option<(BorrowedFd<'_>, u64)> {
        static ANY: LazyLock<Stdin> = LazyLock::new(stdin);
        Some((ANY.as_fd(), 1))
    }
    fn change_peer(&mut self, peer: usize, fabric: Option<(BorrowedFd<'_>, u64)>) {
        self.peers.push((peer, fabric.is_some()));
    }
    fn owes_answer(&self) -> bool {
        self.answered < self.peers.len()
    }
    fn poll_answer(&mut self) -> Option<PeerAnswer> {
        self.answers.pop_front().inspect(|_| self.answered += 1)
    }
    fn condemn_for(&mut self, _: String) {
        self.says.push_back(Status::WorkerLost { worker: WorkerIndex(0) });
    }
}

impl GroupDevice<Scripted> {
    fn at(&mut self, member: usize) -> &mut Scripted {
        self.members[member].as_mut().expect("it is there")
    }
}

fn member() -> Box<Scripted> {
    Box::new(Scripted { room: usize::MAX, slots: usize::MAX, ..Scripted::default() })
}

fn group() -> GroupDevice<Scripted> {
    GroupDevice::new([member(), member()])
}

fn shard(index: u16) -> ShardId {
    ShardId::new(SET, ShardIndex(index))
}

fn add_set() -> Control {
    let (tag, type_index, keys) = (7, Some(0), KeySpace::Dense { count: 60 });
    Control::AddSet { set: SET, tag, type_index, keys, shards: 6, actors_per_shard: 10, restart: RestartMode::Stop }
}

fn assign(index: u16, epoch: u64, worker: u16) -> Control {
    Control::Assign { shard: shard(index), epoch: Epoch(epoch), worker: WorkerIndex(worker) }
}

fn release(index: u16, epoch: u64) -> Control {
    Control::Release { shard: shard(index), epoch: Epoch(epoch) }
}

fn commit(version: u64) -> Control {
    Control::RouteCommit { version }
}

fn to(key: u64) -> Envelope {
    Envelope { to_set: SET.0, to_key: key, ..Envelope::default() }
}

/// A group with the set, of which shard i is on worker i.
fn deployed() -> GroupDevice<Scripted> {
    let mut group = group();
    group.submit(add_set()).expect("room");
    (0..6).for_each(|index| group.submit(assign(index, 1, index)).expect("room"));
    flush_own(&mut group, 0);
    group.members_mut().for_each(|member| member.controls.clear());
    group
}

/// All members flush the group's own commit, of which nothing is told.
fn flush_own(group: &mut GroupDevice<Scripted>, version: u64) {
    for member in 0..2 {
        assert_eq!(group.at(member).controls.last(), Some(&commit(version)));
        assert_eq!(says(group, member, Status::RouteFlushed { version }), None);
    }
    // What waited for it is given at the next look.
    assert_eq!(group.poll_status(), None);
}

fn says(group: &mut GroupDevice<Scripted>, member: usize, status: Status) -> Option<Status> {
    group.at(member).says.push_back(status);
    let told = group.poll_status();
    assert!(group.members().all(|member| member.says.is_empty()), "it is asked until it says nothing");
    told
}

#[test]
fn workers_have_the_numbers_that_they_have_as_peers() {
    let mut group = group();
    assert_eq!(group.workers(), 6);
    group.submit(add_set()).expect("room");
    group.submit(assign(4, 1, 4)).expect("room");
    let route = Control::Route { shard: shard(4), target: RouteTarget::Worker(WorkerIndex(4)) };
    group.submit(route).expect("room");
    flush_own(&mut group, 0);
    assert_eq!(group.at(0).controls, [add_set(), commit(0), route]);
    let theirs = [add_set(), commit(0), assign(4, 1, 1), route];
    assert_eq!(group.at(1).controls, theirs, "its own worker, the group's route");
    let assigned = |worker| Status::Assigned { shard: shard(4), epoch: Epoch(1), worker: WorkerIndex(worker) };
    assert_eq!(says(&mut group, 1, assigned(1)), Some(assigned(4)));
    assert_eq!((group.ingress_worker(&to(45)), group.ingress_worker(&to(5))), (WorkerIndex(4), WorkerIndex(0)));
    assert_eq!((group.counters(WorkerIndex(5)).handled, group.total().handled), (3, 12));
    assert_eq!((group.counters(WorkerIndex(6)).handled, group.ingress_done(WorkerIndex(6))), (0, 0));
    let stalled = |worker| Status::WorkerStalled { worker: WorkerIndex(worker) };
    assert_eq!(says(&mut group, 1, stalled(2)), Some(stalled(5)));
}

#[test]
fn a_verdict_names_the_worker_of_the_group() {
    let mut group = deployed();
    let body = VerdictBody { position: 77, fault: 0, worker: 2, kind: 1 };
    let verdict = Envelope::verdict(&to(1), Verdict::Busy, body, Hlc(1));
    let reply = Envelope { payload: [2; 32], ..to(1) };
    for member in group.members_mut() {
        member.sends = [verdict, reply].into();
    }
    let mut out = [Envelope::default(); 8];
    assert_eq!(group.poll_egress(&mut out), 4);
    let mut workers: Vec<u16> = out.iter().filter_map(|out| out.as_verdict()).map(|(_, body)| body.worker).collect();
    workers.sort_unstable();
    assert_eq!(workers, [2, 5]);
    assert_eq!(out[..4].iter().filter(|out| out.payload == reply.payload).count(), 2, "others stay as they are");
}

#[test]
fn a_split_group_routes_translates_and_counts_as_a_whole_one_does() {
    let body = VerdictBody { position: 77, fault: 0, worker: 2, kind: 1 };
    let envelopes = [45, 5, 59, 15, 31, 7].map(to);
    let [whole, split] = [false, true].map(|is_split| {
        let (mut group, mut out) = (deployed(), [Envelope::default(); 8]);
        group.at(1).slots = 2;
        for member in group.members_mut() {
            member.sends = [Envelope::verdict(&to(1), Verdict::Busy, body, Hlc(1)), to(2)].into();
        }
        let counts = if is_split {
            let (mut push, mut poll) = group.split().expect("all members are there");
            (push(&mut envelopes.into_iter().collect()), poll(&mut out, &mut Vec::new()))
        } else {
            (group.push_ingress(&envelopes), group.poll_egress(&mut out))
        };
        let members: Vec<_> = group.members().map(|member| (member.pushed.clone(), member.published)).collect();
        let accounts: Vec<_> = group.accounts.iter().map(|account| (account.pushed, account.taken)).collect();
        (counts, accounts, members, out)
    });
    assert_eq!(split, whole);
    assert_eq!((split.0, split.1), ((4, 4), vec![(2, 1), (2, 1)]));
}

#[test]
fn the_next_commit_waits_with_all_behind_it_until_every_member_has_flushed() {
    let mut group = deployed();
    for control in [commit(8), release(0, 1), commit(9), assign(0, 2, 5), Control::Lease { deadline_ns: 5 }] {
        group.submit(control).expect("room");
    }
    let lease = Control::Lease { deadline_ns: 5 };
    assert_eq!(group.at(0).controls, [commit(8), release(0, 1), lease], "a lease never waits");
    assert_eq!(group.at(1).controls, [commit(8), lease]);
    let flushed = |version| Status::RouteFlushed { version };
    assert_eq!(says(&mut group, 1, flushed(8)), None);
    assert_eq!(says(&mut group, 1, flushed(8)), None, "one member's word counts once");
    assert_eq!(group.at(1).controls.len(), 2);
    let released = Status::Released { shard: shard(0), epoch: Epoch(1) };
    assert_eq!(says(&mut group, 0, released), Some(released));
    assert_eq!(says(&mut group, 0, flushed(8)), Some(flushed(8)));
    assert_eq!(group.poll_status(), None);
    assert_eq!(group.at(0).controls[3..], [commit(9)]);
    assert_eq!(group.at(1).controls[2..], [commit(9), assign(0, 2, 2)]);
    assert_eq!(says(&mut group, 0, flushed(9)), None);
    assert_eq!(says(&mut group, 1, flushed(9)), Some(flushed(9)));
}

#[test]
fn no_shard_of_a_set_is_assigned_before_all_members_know_the_set() {
    let mut group = deployed();
    let other = |index| ShardId::new(SetId(SET.0 + 1), ShardIndex(index));
    let Control::AddSet { tag, type_index, keys, shards, actors_per_shard, restart, .. } = add_set() else { return };
    let set = SetId(SET.0 + 1);
    let add = Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard, restart };
    let first = Control::Assign { shard: other(0), epoch: Epoch(1), worker: WorkerIndex(0) };
    // The driver's own commit does it, too, if it comes before; others of its shards wait no more.
    for control in [add, commit(8), first, commit(9)] {
        group.submit(control).expect("room");
    }
    let flushed = |version| Status::RouteFlushed { version };
    assert_eq!(group.at(0).controls, [add, commit(8)]);
    assert_eq!(says(&mut group, 0, flushed(8)), None);
    assert_eq!(group.at(0).controls, [add, commit(8)], "one of them may not know it yet");
    assert_eq!(says(&mut group, 1, flushed(8)), Some(flushed(8)));
    assert_eq!(group.poll_status(), None);
    assert_eq!(group.at(0).controls, [add, commit(8), first, commit(9)]);
    // A set that comes while a commit is under way waits for that and for one of the group's.
    let set = SetId(SET.0 + 2);
    let late = Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard, restart };
    let shard = ShardId::new(set, ShardIndex(5));
    group.submit(late).expect("room");
    group.submit(Control::Assign { shard, epoch: Epoch(1), worker: WorkerIndex(5) }).expect("room");
    assert_eq!(group.at(1).controls, [add, commit(8), commit(9), late]);
    assert_eq!(says(&mut group, 0, flushed(9)), None);
    assert_eq!(says(&mut group, 1, flushed(9)), Some(flushed(9)));
    assert_eq!(group.poll_status(), None);
    flush_own(&mut group, 9);
    let own = Control::Assign { shard, epoch: Epoch(1), worker: WorkerIndex(2) };
    assert_eq!(group.at(1).controls, [add, commit(8), commit(9), late, commit(9), own]);
    assert_eq!(group.poll_status(), None);
}

#[test]
fn a_control_that_was_taken_reaches_every_member_once_and_in_order() {
    let mut group = deployed();
    group.at(1).room = 0;
    let route = Control::Route { shard: shard(1), target: RouteTarget::Egress };
    for control in [route, commit(8), release(0, 1)] {
        group.submit(control).expect("it waits here");
    }
    assert_eq!(group.at(0).controls, [route]);
    assert_eq!(group.at(1).controls, []);
    group.at(1).room = 1;
    assert_eq!(group.poll_status(), None);
    assert_eq!(group.at(0).controls, [route, commit(8)]);
    assert_eq!(group.at(1).controls, [route]);
    group.at(1).room = 5;
    assert_eq!(group.poll_status(), None);
    assert_eq!(group.at(0).controls, [route, commit(8), release(0, 1)]);
    assert_eq!(group.at(1).controls, [route, commit(8)]);
}

/// A commit for which the first member had no room was once begun all the same, and waited for ever for itself, with all behind it.
#[test]
fn a_commit_that_the_first_member_has_no_room_for_is_given_later() {
    let flushed = |version| Status::RouteFlushed { version };
    let mut group = deployed();
    group.at(0).room = 0;
    group.submit(commit(8)).expect("it waits here");
    assert_eq!(group.poll_status(), None);
    group.at(0).room = usize::MAX;
    assert_eq!(group.poll_status(), None);
    assert_eq!(group.members().map(|member| member.controls.clone()).collect::<Vec<_>>(), [[commit(8)], [commit(8)]]);
    assert_eq!(says(&mut group, 0, flushed(8)), None);
    assert_eq!(says(&mut group, 1, flushed(8)), Some(flushed(8)));
}

#[test]
fn what_waits_is_bounded_and_a_refused_control_is_nowhere() {
    let mut group = deployed();
    group.at(1).room = 0;
    let route = Control::Route { shard: shard(1), target: RouteTarget::Egress };
    (0..HELD_MAX).for_each(|_| group.submit(route).expect("room"));
    assert_eq!(group.submit(route), Err(Full));
    assert_eq!(group.submit(Control::Stop), Ok(()));
    group.at(1).room = usize::MAX;
    assert_eq!(group.poll_status(), None);
    let routes = |member: &Scripted| member.controls.iter().filter(|control| **control == route).count();
    assert_eq!(group.members().map(routes).collect::<Vec<_>>(), [HELD_MAX, HELD_MAX]);
    // What the group answers itself counts, too.
    (0..HELD_MAX).for_each(|_| group.submit(assign(0, 1, 1)).expect("room"));
    assert_eq!(group.submit(assign(0, 1, 1)), Err(Full));
    assert!(matches!(group.poll_status(), Some(Status::AssignFailed { .. })));
    assert_eq!(group.submit(assign(0, 1, 1)), Ok(()));
}

#[test]
fn a_shard_has_one_owner_and_never_returns_at_an_old_epoch_to_whichever_member() {
    let mut group = deployed();
    let failed = |epoch| Some(Status::AssignFailed { shard: shard(0), epoch: Epoch(epoch) });
    let mut refused = |control, epoch| {
        group.submit(control).expect("room");
        assert_eq!(group.poll_status(), failed(epoch), "{control:?}");
        assert!(group.members().all(|member| member.controls.is_empty()), "nobody is told of {control:?}");
    };
    refused(assign(0, 2, 4), 2);
    refused(assign(0, 2, 6), 2);
    group.submit(assign(0, 1, 0)).expect("room");
    group.submit(release(0, 1)).expect("room");
    group.submit(assign(0, 2, 4)).expect("room");
    assert_eq!(group.poll_status(), failed(2), "it is still leaving");
    assert_eq!(group.at(0).controls, [assign(0, 1, 0), release(0, 1)], "said again, answered again");
    assert_eq!(group.ingress_worker(&to(5)), WorkerIndex(0));
    assert!(says(&mut group, 0, Status::Released { shard: shard(0), epoch: Epoch(1) }).is_some());
    group.submit(assign(0, 1, 4)).expect("room");
    assert_eq!(group.poll_status(), failed(1));
    group.submit(assign(0, 2, 4)).expect("room");
    assert_eq!(group.at(1).controls, [assign(0, 2, 1)]);
    // What the member refuses may be tried again, at any epoch that is above the last.
    assert_eq!(says(&mut group, 1, failed(2).expect("one")), failed(2));
    group.submit(assign(0, 2, 1)).expect("room");
    assert_eq!(group.at(0).controls[2..], [assign(0, 2, 1)]);
}

#[test]
fn a_set_that_some_member_uses_is_forgotten_by_none() {
    let mut group = deployed();
    let remove = Control::RemoveSet { set: SET };
    group.submit(remove).expect("room");
    assert!(group.members().all(|member| member.controls.is_empty()));
    for index in 0..6_u16 {
        group.submit(release(index, 1)).expect("room");
        let member = usize::from(index / EACH);
        assert!(says(&mut group, member, Status::Released { shard: shard(index), epoch: Epoch(1) }).is_some());
    }
    group.submit(remove).expect("room");
    assert!(group.members().all(|member| member.controls.ends_with(&[remove])));
    // A device answers the release of what it does not have.
    group.submit(release(0, 1)).expect("room");
    assert!(matches!(group.poll_status(), Some(Status::Released { .. })));
}

#[test]
fn a_prefix_is_taken_in_the_order_of_each_worker() {
    let mut group = deployed();
    group.at(1).slots = 2;
    let keys = [0, 35, 1, 36, 2, 37, 3];
    let envelopes = keys.map(to);
    assert_eq!(group.push_ingress(&envelopes), 5, "the third for member 1 has no room");
    assert_eq!(group.at(0).pushed, [(0, 0), (0, 1), (0, 2)]);
    assert_eq!(group.at(1).pushed, [(0, 35), (0, 36)]);
    assert_eq!((group.at(0).published, group.at(1).published), (3, 2));
}

#[test]
fn the_group_starts_and_ends_as_a_whole_and_is_fenced_when_any_is() {
    let mut group = deployed();
    let started = |workers| Status::Started { workers, layout_hash: 1 };
    assert_eq!(says(&mut group, 0, started(3)), None);
    assert_eq!(says(&mut group, 1, started(3)), Some(started(6)));
    assert_eq!(says(&mut group, 1, Status::Unfenced), None);
    assert_eq!(says(&mut group, 0, Status::Unfenced), Some(Status::Unfenced));
    assert_eq!(says(&mut group, 1, Status::Fenced), Some(Status::Fenced));
    assert_eq!(says(&mut group, 0, Status::Fenced), None);
    let lost = |worker| Status::WorkerLost { worker: WorkerIndex(worker) };
    assert_eq!(says(&mut group, 1, lost(0)), Some(lost(3)));
    group.submit(Control::Stop).expect("always taken");
    assert_eq!(says(&mut group, 0, Status::Stopped), None);
    assert_eq!(says(&mut group, 1, Status::Stopped), Some(Status::Stopped));
}

fn answers(group: &mut GroupDevice<Scripted>, member: usize, answer: PeerAnswer) -> Option<Status> {
    assert!(group.at(member).owes_answer());
    group.at(member).answers.push_back(answer);
    // A step with each look.
    (0..3).find_map(|_| group.poll_status())
}

/// [`deployed`], whose second member was lost and is closed.
fn halved(before: &[Control]) -> GroupDevice<Scripted> {
    let mut group = deployed();
    before.iter().for_each(|control| group.submit(*control).expect("room"));
    assert_eq!(group.remove(WorkerIndex(3)), Some(1));
    group.vacate(1, 0);
    assert_eq!(answers(&mut group, 0, PeerAnswer::Closed { given: 0 }), None);
    assert!(group.poll_closed().is_some());
    group
}

#[test]
fn a_removed_member_holds_up_nothing_and_is_closed_when_its_peers_and_the_driver_say_so() {
    let mut group = deployed();
    group.at(1).room = 0;
    group.at(1).sends.push_back(to(1));
    group.submit(commit(8)).expect("room");
    assert_eq!(says(&mut group, 0, Status::RouteFlushed { version: 8 }), None);
    assert_eq!((group.remove(WorkerIndex(4)), group.remove(WorkerIndex(4))), (Some(1), None));
    assert_eq!(group.at(0).peers, [(1, false)]);
    assert_eq!(group.poll_status(), Some(Status::RouteFlushed { version: 8 }));
    assert_eq!((group.push_ingress(&[to(35), to(1)]), group.poll_egress(&mut [to(0); 4])), (2, 0));
    assert_eq!(group.at(0).pushed, [(0, 1)]);
    assert_eq!(group.vacate(1, 0), 1);
    assert!(group.poll_status().is_none() && group.poll_closed().is_none(), "its peer may still take what it sends");
    answers(&mut group, 0, PeerAnswer::Closed { given: 0 });
    let closed = group.poll_closed().expect("closed");
    assert_eq!((closed.member, &closed.device.controls[..]), (1, &[Control::Stop][..]));
    for refused in [assign(3, 1, 0), assign(3, 2, 3)] {
        group.submit(refused).expect("room");
        assert!(matches!(group.poll_status(), Some(Status::AssignFailed { .. })), "{refused:?}");
    }
    group.submit(assign(3, 2, 0)).expect("room");
    assert_eq!(group.at(0).controls, [commit(8), assign(3, 2, 0)]);
}

#[test]
fn a_member_returns_between_two_commits_and_learns_what_the_others_know() {
    let route = |index, target| Control::Route { shard: shard(index), target };
    let [kept, lost] = [0, 3].map(|index| route(index, RouteTarget::Worker(WorkerIndex(index))));
    let lease = Control::Lease { deadline_ns: 5 };
    let mut group = halved(&[lease, kept, lost, commit(8)]);
    group.insert(1, member());
    group.submit(assign(3, 2, 3)).expect("room");
    assert!(group.poll_status().is_none() && !group.at(0).owes_answer(), "markers are under way");
    assert!(says(&mut group, 0, Status::RouteFlushed { version: 8 }).is_some());
    assert!(group.poll_status().is_none() && group.at(1).peers.is_empty(), "its peer comes first");
    answers(&mut group, 0, PeerAnswer::Opened);
    assert_eq!(group.at(1).controls, [lease]);
    answers(&mut group, 1, PeerAnswer::Opened);
    flush_own(&mut group, 8);
    assert_eq!(
        group.at(1).controls,
        [lease, add_set(), kept, route(3, RouteTarget::Egress), commit(8), assign(3, 2, 0)]
    );
}

fn load(group: &mut GroupDevice<Scripted>, table: u64) {
    let data = TableBuffer::new(1).and_then(|buffer| buffer.finish(&Table::<u8>::new("t").descriptor(), 1));
    group.put_table(table, data.expect("memory"));
    group.submit(Control::LoadTable { table }).expect("room");
}

fn bind(slot: u16, table: u64) -> Control {
    Control::BindTable { set: SET, slot, table }
}

fn bound(slot: u16, table: u64) -> Status {
    Status::TableBound { set: SET, slot, table }
}

#[test]
fn a_step_of_a_shadow_is_answered_when_all_members_have_and_fails_with_any_of_them() {
    use ringfleet_abi::ShadowStep::{Copy, Halt, Proceed, Read};
    let (mut group, answer) = (deployed(), |step, is_done| Status::Shadow { ticket: 1, step, is_done });
    for (step, first_is_done) in [(Halt, true), (Copy, false)] {
        group.submit(Control::Shadow { ticket: 1, step }).expect("room");
        assert_eq!(says(&mut group, 1, answer(step, first_is_done)), None);
        assert_eq!(says(&mut group, 0, answer(step, true)), Some(answer(step, first_is_done)));
    }
    [Halt, Proceed].into_iter().for_each(|step| group.submit(Control::Shadow { ticket: 1, step }).expect("room"));
    assert_eq!([0, 1].map(|member| says(&mut group, member, answer(Halt, true))), [None; 2], "it was cancelled");

    let read = Read(Some(shard(4)));
    group.submit(Control::Shadow { ticket: 1, step: read }).expect("room");
    assert_eq!(says(&mut group, 0, answer(read, true)), None);
    assert_eq!(group.remove(WorkerIndex(EACH)), Some(1));
    assert_eq!(group.poll_status(), Some(answer(read, false)));
}

#[test]
fn a_load_or_bind_is_answered_when_all_members_have_and_no_answer_counts_for_a_later_attempt() {
    let mut group = deployed();
    let (loaded, failed) = (Status::TableLoaded { table: 1 }, Status::TableFailed { table: 1 });
    load(&mut group, 1);
    group.submit(bind(0, 1)).expect("room");
    assert_eq!([loaded, bound(0, 1)].map(|status| says(&mut group, 0, status)), [None; 2]);
    assert_eq!(says(&mut group, 1, failed), Some(failed));
    group.submit(bind(0, 1)).expect("room");
    assert_eq!(says(&mut group, 0, bound(0, 1)), None);

    load(&mut group, 1);
    group.submit(bind(0, 1)).expect("room");
    assert_eq!([loaded, bound(0, 1)].map(|status| says(&mut group, 1, status)), [None; 2]);
    assert_eq!([loaded, bound(0, 1)].map(|status| says(&mut group, 0, status)), [Some(loaded), Some(bound(0, 1))]);

    group.submit(bind(1, 1)).expect("room");
    assert_eq!(says(&mut group, 0, bound(1, 1)), None);
    group.remove(WorkerIndex(3));
    assert_eq!(group.poll_status(), Some(bound(1, 1)));
}

#[test]
fn a_member_that_returns_gets_the_tables_in_use_before_a_shard_or_is_given_up() {
    for has_room in [true, false] {
        let mut group = halved(&[]);
        for table in [1, 2, 3] {
            load(&mut group, table);
            assert!(says(&mut group, 0, Status::TableLoaded { table }).is_some());
        }
        let [drop_first, drop_second] = [1, 2].map(|table| Control::DropTable { table });
        [bind(0, 1), bind(0, 2), drop_first, drop_second].into_iter().for_each(|it| group.submit(it).expect("room"));
        assert_eq!(says(&mut group, 0, bound(0, 1)), Some(bound(0, 1)));
        group.insert(1, member());
        group.submit(assign(3, 2, 3)).expect("room");
        answers(&mut group, 0, PeerAnswer::Opened);
        answers(&mut group, 1, PeerAnswer::Opened);
        flush_own(&mut group, 0);
        let [second, third] = [2, 3].map(|table| Control::LoadTable { table });
        assert_eq!(group.at(1).tables, [2, 3]);
        assert_eq!(
            group.at(1).controls,
            [add_set(), second, third, bind(0, 2), drop_second, commit(0), assign(3, 2, 0)]
        );
        if has_room {
            let replayed = [Status::TableLoaded { table: 2 }, Status::TableLoaded { table: 3 }, bound(0, 2)];
            assert_eq!(replayed.map(|status| says(&mut group, 1, status)), [None; 3]);
        } else {
            let lost = Status::WorkerLost { worker: WorkerIndex(3) };
            assert_eq!(says(&mut group, 1, Status::TableFailed { table: 2 }), Some(lost));
        }
        assert_eq!(says(&mut group, 0, bound(0, 2)), Some(bound(0, 2)));
    }
}

#[test]
fn a_member_that_a_peer_cannot_reach_is_lost_and_the_peer_goes_on() {
    let mut group = halved(&[]);
    group.insert(1, member());
    group.submit(commit(8)).expect("room");
    let lost = answers(&mut group, 0, PeerAnswer::NotOpened { peer: 1, why: "no memory".into() });
    assert_eq!(lost, Some(Status::WorkerLost { worker: WorkerIndex(3) }));
    assert_eq!(group.at(0).controls, []);
    group.remove(WorkerIndex(3));
    let flushed = Status::RouteFlushed { version: 8 };
    assert_eq!(says(&mut group, 0, flushed), Some(flushed));
}

/// Regression: it was given up, which made a healthy GPU suspect.
#[test]
fn a_member_that_cannot_reach_a_peer_which_is_lost_meanwhile_stays() {
    let mut group = halved(&[]);
    group.insert(1, member());
    answers(&mut group, 0, PeerAnswer::Opened);
    group.remove(WorkerIndex(0));
    assert_eq!(answers(&mut group, 1, PeerAnswer::NotOpened { peer: 0, why: "gone".into() }), None);
    answers(&mut group, 1, PeerAnswer::Closed { given: 0 });
    assert_eq!(group.at(1).controls, [add_set()]);
}

/// Regression: the end of the hold waited for the return, and workers whose spills were full shed.
#[test]
fn no_member_is_taken_in_during_a_hold() {
    let mut group = halved(&[]);
    for (version, target) in [(8, RouteTarget::Hold), (9, RouteTarget::Worker(WorkerIndex(0)))] {
        group.submit(Control::Route { shard: shard(0), target }).expect("room");
        group.submit(commit(version)).expect("room");
        assert!(says(&mut group, 0, Status::RouteFlushed { version }).is_some());
        if target == RouteTarget::Hold {
            group.insert(1, member());
        }
        assert_eq!((group.poll_status(), group.member(1).is_some()), (None, target != RouteTarget::Hold));
    }
}

#[test]
fn a_group_without_members_flushes_and_stops() {
    let mut group = halved(&[]);
    group.remove(WorkerIndex(0));
    for (control, status) in [(commit(8), Status::RouteFlushed { version: 8 }), (Control::Stop, Status::Stopped)] {
        group.submit(control).expect("room");
        assert_eq!((group.poll_status(), group.poll_status()), (Some(status), None));
    }
}

#[test]
fn the_sum_is_exact_after_members_were_lost_together_or_in_turn_however_old_their_counters_are() {
    // 100 came in at member 0 and went to member 1, which passed 90 on to member 2, which handled 85.
    let zero = WorkerCounters::default();
    let first = WorkerCounters { ingress_in: 100, handled: 100, sent: 100, ring_out: 100, ..zero };
    let second = WorkerCounters { ring_in: 90, handled: 90, sent: 90, ring_out: 90, ..zero };
    let third = WorkerCounters { ring_in: 85, handled: 85, ..zero };
    let ahead = WorkerCounters { ingress_in: 40, handled: 125, sent: 3, egress_out: 3, ..third };
    for (together, last, dead) in [(true, third, 15), (false, third, 15), (true, zero, 100), (true, ahead, 0)] {
        let mut group = GroupDevice::new(
            [first, second, last].map(|counters| Box::new(Scripted { counters: Some(counters), ..*member() })),
        );
        group.remove(WorkerIndex(3));
        group.vacate(1, 0);
        answers(&mut group, 0, PeerAnswer::Closed { given: 100 });
        if !together {
            answers(&mut group, 2, PeerAnswer::Closed { given: -85 });
        }
        group.remove(WorkerIndex(6));
        group.vacate(2, 0);
        answers(&mut group, 0, PeerAnswer::Closed { given: 0 });
        let untaken: u64 = std::iter::from_fn(|| group.poll_closed()).map(|closed| closed.untaken).sum();
        let total = group.total();
        assert_eq!(
            (total.in_flight(), total.resting(), total.dead_total(), total.egress_out),
            (0, 0, dead, untaken),
            "{last:?}"
        );
    }
}

#[test]
fn a_capture_at_a_member_that_was_removed_is_answered() {
    let (mut group, shard, epoch) = (deployed(), shard(4), Epoch(1));
    group.remove(WorkerIndex(3));
    group.submit(Control::Capture { shard, epoch }).expect("room");
    group.at(0).answers.push_back(PeerAnswer::Closed { given: 0 });
    let refused = Status::TransferFailed { shard, epoch, why: TransferError::NotResident };
    assert!(std::iter::from_fn(|| group.poll_status()).any(|status| status == refused));
}

#[test]
fn the_budget_follows_the_backlog_and_overtakes_a_waiting_commit() {
    let mut group = group();
    let budget = |messages, timers| Control::Budget { messages, timers, pause_timers: false };
    let last = |group: &mut GroupDevice<Scripted>| [0, 1].map(|member| *group.at(member).controls.last().expect("one"));
    let backlog = |worker, messages| Status::Backlog { worker: WorkerIndex(worker), set: SET, messages };
    for control in [Control::RouteCommit { version: 1 }, Control::RouteCommit { version: 2 }, budget(1000, 10)] {
        group.submit(control).expect("room");
    }
    assert_eq!(last(&mut group), [budget(500, 5); 2]);

    group.at(1).says.push_back(backlog(0, 500));
    assert_eq!((group.poll_status(), group.poll_status()), (Some(backlog(EACH, 500)), None));
    assert_eq!(last(&mut group), [budget(250, 5), budget(750, 5)]);

    group.at(1).room = 0;
    group.submit(Control::Shed { set: SET }).expect("never refused");
    group.at(1).room = 9;
    assert_eq!((group.poll_status(), last(&mut group)), (None, [Control::Shed { set: SET }; 2]));

    assert_eq!(group.remove(WorkerIndex(EACH)), Some(1));
    assert_eq!(group.poll_status(), Some(backlog(EACH, 0)));
    assert_eq!(group.at(0).controls.last(), Some(&budget(1000, 10)));
}
