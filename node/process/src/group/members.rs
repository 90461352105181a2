//! Members that are lost and come back while their group goes on (C2, C3, C7, C9).
//!
//! ```text
//!   WorkerLost ─remove─> peers close their rings ─┬─poll_closed─> absent ─insert─> no commit under way ─> peers open their rings
//!                        the driver: vacate ──────┘                                 ─> it opens its own ─> it is told sets, tables and routes
//! ```
//!
//! **Loss.** From [`GroupDevice::remove`] on nothing of the member is read: to the driver it is as if it had ended a moment earlier.
//!
//! * C2: its kernel may run on for a while. Each peer ends its own between two batches, and begins the next with those rings closed
//!   (`kernels/device/peers.cuh`). Only when all have is it [`Closed`]; its shards may begin elsewhere after that.
//! * C3: peers keep their actors, and all that these send each other. What they had sent to the member is lost with it, what they send there
//!   later goes to egress: nothing older is left that it could overtake.
//! * C9: a route commit that is under way waits for the member's markers, and controls for that commit. So peers are told beside the controls.
//!   Until then what is for the member waits in their spills and overflow queues.
//!
//! **Return.** The new member runs with all rings closed. No commit is under way while they are opened, and no control is given, so nobody
//! writes into them: no route leads there, it has no actors, and there are no markers. Peers come first, because a kernel that starts reads
//! positions of open rings in their memory. Its routes take effect with the next commit, before which no shard is assigned.

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::{Control, RouteTarget, SetId, ShardId, WorkerIndex};
use ringfleet_device::spans::Probes;

use super::{GroupDevice, Held, Member};
use crate::handshake::PeerAnswer;

/// A member that was removed.
#[derive(Debug)]
pub(super) struct Lost<M: ?Sized> {
    member: usize,
    device: Box<M>,
    vacated: bool,
}

/// A lost member of which nothing has any effect any more.
#[derive(Debug)]
pub struct Closed<M: ?Sized> {
    /// Its place.
    pub member: usize,
    /// What is left of it. C2: its process must have ended before another one takes its place, as it maps the same rings of
    /// its peers ([`Witness::lingers`](crate::Witness::lingers)).
    pub device: Box<M>,
    /// Messages that were lost with it: dead letters in the counters of its first worker.
    pub dead: u64,
    /// Messages that the group's `egress_out` counts and that will never be taken.
    pub untaken: u64,
}

/// A member that is being taken in.
#[derive(Debug)]
pub(super) struct Joining {
    member: usize,
    step: Step,
}

#[derive(Debug)]
enum Step {
    PeersOpen,
    ItOpens,
    /// It has not taken these yet.
    Learns(VecDeque<Control>),
    /// Rings could not be opened. It was given up, and will be removed.
    Refused,
}

/// What all members were told, for one that comes later.
#[derive(Debug, Default)]
pub(super) struct Known {
    sets: BTreeMap<SetId, Control>,
    /// The last [`Control::Configure`] of each.
    rules: BTreeMap<SetId, Control>,
    /// The last [`Control::Border`] of each.
    borders: BTreeMap<SetId, Control>,
    probes: Probes,
    routes: BTreeMap<ShardId, RouteTarget>,
    /// Whether some route of the last commit is a hold.
    holds: bool,
    lease: Option<Control>,
    pause: Option<Control>,
}

impl Known {
    pub(super) fn note(&mut self, control: Control) {
        match control {
            Control::AddSet { set, .. } => _ = self.sets.insert(set, control),
            Control::Configure { set, .. } if self.sets.contains_key(&set) => _ = self.rules.insert(set, control),
            Control::Border { set, .. } => _ = self.borders.insert(set, control),
            Control::RemoveSet { set } => {
                self.borders.remove(&set);
                self.sets.remove(&set);
                self.rules.remove(&set);
                self.routes.retain(|shard, _| shard.set != set);
            }
            Control::Route { shard, target } if self.sets.contains_key(&shard.set) => {
                _ = self.routes.insert(shard, target)
            }
            Control::RouteCommit { .. } => self.holds = self.routes.values().any(|target| *target == RouteTarget::Hold),
            Control::Probe { set, key, is_on } => self.probes.set(set, key, is_on),
            Control::Lease { .. } => self.lease = Some(control),
            Control::Pause | Control::Resume => self.pause = Some(control),
            _ => {}
        }
    }
}

impl<M: Member + ?Sized> GroupDevice<M> {
    /// Goes on without the member whose worker was lost, and gives its place. `None`: it is not there, or its fabric is one that ends with
    /// any member.
    ///
    /// What was read of its `ingress_done` and is not acknowledged yet never may be (C4): its verdicts are not taken any more.
    pub fn remove(&mut self, worker: WorkerIndex) -> Option<usize> {
        let (member, _) = self.place(worker);
        let mut device = self.members.get_mut(member)?.take_if(|device| device.fabric().is_some())?;
        // Never refused. A kernel that has outlived its process obeys, too.
        let _ = device.submit(Control::Stop);
        self.accounts[member].close(&*device, &mut self.estate);
        self.forget_budget(member);
        self.shadows.forget_member(member);
        self.fenced[member] = false;
        self.joining.take_if(|joining| joining.member == member);
        self.lost.push(Lost { member, device, vacated: false });
        self.members_mut().for_each(|peer| peer.change_peer(member, None));
        Some(member)
    }

    /// The driver pushes nothing more for the shards of a member that was removed, and knows it to be done with so many messages (C7).
    /// Their residences end. Gives how many envelopes were pushed for it since it came.
    ///
    /// # Panics
    /// If it was not removed, or has been vacated.
    pub fn vacate(&mut self, member: usize, done: u64) -> u64 {
        let lost = self.lost.iter_mut().find(|lost| lost.member == member && !lost.vacated);
        lost.expect("C2: a member is vacated once, after it was removed").vacated = true;
        self.estate.done += done;
        self.routing.vacate(self.workers_of(member));
        std::mem::take(&mut self.accounts[member].pushed)
    }

    /// The next member that was removed and vacated, and with which all others have closed their rings. [`ringfleet_device::Device::poll_status`]
    /// finds that out.
    pub fn poll_closed(&mut self) -> Option<Closed<M>> {
        self.closed.pop_front()
    }

    /// A device that was started for the place of a [`Closed`] one takes it, between the controls before and those after. If it cannot, it
    /// is told as lost.
    ///
    /// # Panics
    /// If the place is taken, or the device has other workers than a member.
    pub fn insert(&mut self, member: usize, device: Box<M>) {
        let is_free = self.members[member].is_none() && self.lost.iter().all(|lost| lost.member != member);
        assert!(is_free && device.workers() == self.each, "C2: a member takes the place of a closed one like it");
        self.held.push_back(Held::Member(member, device));
        self.give();
    }

    /// Takes the next steps for members that go or come. Says whether controls may be given.
    pub(super) fn tend_members(&mut self) -> bool {
        let is_any_changing = !self.lost.is_empty() || self.joining.is_some() || !self.coming.is_empty();
        if is_any_changing && self.take_answers() {
            self.settle();
            match self.joining.take() {
                Some(joining) => self.joining = self.join(joining),
                None if !self.stopping && self.may_controls_wait() => self.joining = self.admit(),
                None => {}
            }
        }
        self.joining.is_none()
    }

    /// Whether no control is half carried out. C9: the end of a hold must not wait, as what is held fills spills; drivers end holds before
    /// they assign.
    fn may_controls_wait(&self) -> bool {
        let assigns = matches!(self.held.front(), Some(Held::Control(Control::Assign { .. })));
        self.commit.is_none() && self.given.is_none() && (assigns || !self.known.holds)
    }

    /// Says whether all that was asked has been answered.
    fn take_answers(&mut self) -> bool {
        for member in 0..self.members.len() {
            while let Some(answer) = self.members[member].as_mut().and_then(|member| member.poll_answer()) {
                match (answer, &mut self.joining) {
                    (PeerAnswer::Closed { given }, _) => {
                        self.accounts[member].given += i128::from(given);
                        self.estate.given += i128::from(given);
                    }
                    // Whichever of the two is at fault: the one without actors goes, unless one is gone already.
                    (PeerAnswer::NotOpened { peer, why }, Some(joining))
                        if self.members.get(peer as usize).is_some_and(Option::is_some) =>
                    {
                        joining.step = Step::Refused;
                        if let Some(device) = &mut self.members[joining.member] {
                            device.condemn_for(format!("it cannot return to its group: member {member}: {why}"));
                        }
                    }
                    (PeerAnswer::Opened | PeerAnswer::NotOpened { .. }, _) => {}
                }
            }
        }
        !self.members().any(Member::owes_answer)
    }

    /// All rings with lost members are closed. The first has the dead letters of all.
    fn settle(&mut self) {
        if self.lost.iter().all(|lost| lost.vacated) {
            for Lost { member, device, .. } in self.lost.drain(..) {
                let (dead, untaken) = self.accounts[member].settle(std::mem::take(&mut self.estate));
                self.closed.push_back(Closed { member, device, dead, untaken });
            }
        }
    }

    /// Begins to take in the next device that waits.
    fn admit(&mut self) -> Option<Joining> {
        let (member, mut device) = self.coming.pop_front()?;
        self.members_mut().for_each(|peer| peer.change_peer(member, device.fabric()));
        for word in self.known.pause.into_iter().chain(self.known.lease) {
            // Never refused.
            let _ = device.submit(word);
        }
        self.members[member] = Some(device);
        self.tables.forget_member(member);
        // As its peers have made them while it was absent.
        let workers = self.workers_of(member);
        for target in self.known.routes.values_mut() {
            if matches!(target, RouteTarget::Worker(worker) if workers.contains(&worker.0)) {
                *target = RouteTarget::Egress;
            }
        }
        self.fresh.extend(self.known.sets.keys());
        Some(Joining { member, step: Step::PeersOpen })
    }

    /// The step before is answered: takes the next. `None`: it is a member like the others.
    fn join(&mut self, Joining { member, step }: Joining) -> Option<Joining> {
        let mut device = self.members[member].take()?;
        let next = match step {
            Step::PeersOpen => {
                for peer in 0..self.members.len() {
                    self.member(peer).inspect(|other| device.change_peer(peer, other.fabric()));
                }
                Some(Step::ItOpens)
            }
            Step::ItOpens => {
                let routes = self.known.routes.iter().map(|(&shard, &target)| Control::Route { shard, target });
                let sets = self.known.borders.values().chain(self.known.sets.values()).chain(self.known.rules.values());
                let tables = self.tables.replay(&mut *device, member, self.members.len());
                let none = Probes::default();
                let probes = self.known.probes.since(&none);
                Some(Step::Learns(probes.chain(sets.copied()).chain(tables).chain(routes).collect()))
            }
            Step::Learns(mut controls) => {
                while controls.pop_front_if(|control| device.submit(*control).is_ok()).is_some() {}
                (!controls.is_empty()).then_some(Step::Learns(controls))
            }
            Step::Refused => Some(Step::Refused),
        };
        self.members[member] = Some(device);
        next.map(|step| Joining { member, step })
    }
}
