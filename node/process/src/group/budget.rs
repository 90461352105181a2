//! Divides a group's queue budget among its members (C9).
//!
//! A member gets its own backlog plus an equal share of what is free, so one member can grow to use the whole budget.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_abi::{Control, SetId, Status, WorkerIndex};

use super::{GroupDevice, Member};

#[derive(Debug, Default)]
pub(super) struct Budgets {
    /// The last [`Control::Budget`] of the group.
    granted: Option<Control>,
    /// The budget that each member has accepted.
    given: BTreeMap<usize, Control>,
    /// By the group's worker number and set.
    backlog: BTreeMap<(u16, SetId), u64>,
    /// Shed orders that a member has not accepted yet.
    sheds: BTreeSet<(usize, SetId)>,
}

impl<M: Member + ?Sized> GroupDevice<M> {
    /// Takes a budget or a shed order. They overtake held controls, which may be waiting for the room that these make.
    pub(super) fn submit_flow(&mut self, control: Control) {
        match control {
            Control::Shed { set } => self.budgets.sheds.extend((0..self.members.len()).map(|member| (member, set))),
            budget => self.budgets.granted = Some(budget),
        }
        self.give_flow();
    }

    /// Sends members what has changed. What a member has no room for is sent by a later call.
    pub(super) fn give_flow(&mut self) {
        let count = self.members().count().max(1) as u64;
        let Self { members, budgets, each, .. } = self;
        budgets.sheds.retain(|&(member, set)| {
            members[member].as_mut().is_some_and(|device| device.submit(Control::Shed { set }).is_err())
        });
        let Some(Control::Budget { messages, timers, pause_timers }) = budgets.granted else { return };
        let used = budgets.backlog.values().copied().fold(0, u64::saturating_add);
        for (member, device) in members.iter_mut().enumerate() {
            let Some(device) = device else { continue };
            let own = budgets.backlog.iter().filter(|((worker, _), _)| usize::from(worker / *each) == member);
            let own = own.map(|(_, messages)| *messages).fold(0, u64::saturating_add);
            let messages = match messages.checked_sub(used) {
                Some(free) => own + free.div_ceil(count),
                None => own.saturating_sub(used - messages),
            };
            let share = Control::Budget { messages, timers: timers / count, pause_timers };
            if budgets.given.get(&member) != Some(&share) && device.submit(share).is_ok() {
                budgets.given.insert(member, share);
            }
        }
    }

    /// Records a member's report. `worker` is the group's number.
    pub(super) fn note_backlog(&mut self, worker: WorkerIndex, set: SetId, messages: u64) -> Status {
        match messages {
            0 => self.budgets.backlog.remove(&(worker.0, set)),
            _ => self.budgets.backlog.insert((worker.0, set), messages),
        };
        Status::Backlog { worker, set, messages }
    }

    /// The queues of a lost member are gone, and its successor needs a budget.
    pub(super) fn forget_budget(&mut self, member: usize) {
        let workers = self.workers_of(member);
        self.budgets.given.remove(&member);
        self.budgets.backlog.retain(|&(worker, set), _| {
            if workers.contains(&worker) {
                self.events.push_back(Status::Backlog { worker: WorkerIndex(worker), set, messages: 0 });
            }
            !workers.contains(&worker)
        });
    }
}
