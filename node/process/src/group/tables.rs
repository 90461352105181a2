//! Shared tables in a group: every member loads and binds, and the driver gets one answer when all have.
//!
//! A member that returns is told the loads and binds again before it gets a shard. It holds assignments back until its binds are in effect,
//! so no answer to the driver waits for it. If it has no room for a table that the others have, it is given up.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_abi::{Control, SetId, Status};
use ringfleet_device::tables::SharedTable;

use super::{GroupDevice, Member};

#[derive(Debug)]
struct Ticket {
    data: SharedTable,
    is_asked: bool,
    is_dropped: bool,
    /// The members whose last load of it has failed.
    failed: BTreeSet<usize>,
}

/// A load or a bind that members have been given.
#[derive(Debug)]
struct Request {
    control: Control,
    /// By member: it has answered, or never will.
    is_done: Vec<bool>,
    has_failed: bool,
    /// Only a returning member was given it, and the driver gets no answer.
    is_replay: bool,
}

#[derive(Debug, Default)]
pub(super) struct GroupTables {
    tickets: BTreeMap<u64, Ticket>,
    /// The last bind of each set and slot.
    bound: BTreeMap<(SetId, u16), u64>,
    /// In the order given, which is the order in which a member answers those of one table or slot.
    requests: Vec<Request>,
}

impl GroupTables {
    pub(super) fn put(&mut self, table: u64, data: SharedTable) {
        let ticket = Ticket { data, is_asked: false, is_dropped: false, failed: BTreeSet::new() };
        self.tickets.entry(table).or_insert(ticket);
    }

    /// Notes a control before the first of so many members gets it.
    pub(super) fn note(&mut self, control: Control, members: usize) {
        let mut request = Request { control, is_done: vec![false; members], has_failed: false, is_replay: false };
        match control {
            Control::LoadTable { table } => {
                if let Some(ticket) = self.tickets.get_mut(&table) {
                    ticket.is_asked = true;
                    ticket.failed.clear();
                }
                self.requests.push(request);
            }
            Control::BindTable { set, slot, table } => {
                for member in self.tickets.get(&table).into_iter().flat_map(|ticket| &ticket.failed) {
                    (request.is_done[*member], request.has_failed) = (true, true);
                }
                self.bound.insert((set, slot), table);
                self.requests.push(request);
            }
            Control::DropTable { table } => {
                self.tickets.entry(table).and_modify(|ticket| ticket.is_dropped = true);
                self.requests.retain(|request| request.control != Control::LoadTable { table });
            }
            Control::RemoveSet { set } => {
                self.bound.retain(|(other, _), _| *other != set);
                self.requests.retain(|it| !matches!(it.control, Control::BindTable { set: other, .. } if other == set));
            }
            _ => return,
        }
        self.tickets.retain(|table, ticket| !ticket.is_dropped || self.bound.values().any(|bound| bound == table));
    }

    /// A new member has taken this place. It owes no answer to what was given before.
    pub(super) fn forget_member(&mut self, member: usize) {
        self.requests.iter_mut().for_each(|request| request.is_done[member] = true);
        self.tickets.values_mut().for_each(|ticket| _ = ticket.failed.remove(&member));
    }

    /// Gives a returning member the data, and returns the controls that follow its sets.
    pub(super) fn replay<M: Member + ?Sized>(&mut self, device: &mut M, member: usize, members: usize) -> Vec<Control> {
        let (mut controls, mut drops) = (Vec::new(), Vec::new());
        // A type comes before the tables that it reads.
        let mut tickets = Vec::from_iter(&mut self.tickets);
        tickets.sort_by_key(|(_, ticket)| ticket.data.code().is_none());
        for (&table, ticket) in tickets {
            device.put_table(table, ticket.data.clone());
            if !ticket.failed.is_empty() {
                ticket.failed.insert(member);
            } else if ticket.is_asked {
                controls.push(Control::LoadTable { table });
            }
            drops.extend(ticket.is_dropped.then_some(Control::DropTable { table }));
        }
        let mut bound = Vec::from_iter(&self.bound);
        bound.sort_by_key(|((_, slot), _)| *slot != ringfleet_abi::control::TYPE_SLOT);
        controls.extend(bound.into_iter().map(|(&(set, slot), &table)| Control::BindTable { set, slot, table }));
        let is_answered = |control: &&Control| match control {
            Control::BindTable { table, .. } => self.tickets.get(table).is_some_and(|ticket| ticket.failed.is_empty()),
            _ => true,
        };
        for &control in controls.iter().filter(is_answered) {
            let is_done = (0..members).map(|other| other != member).collect();
            self.requests.push(Request { control, is_done, has_failed: false, is_replay: true });
        }
        controls.extend(drops);
        controls
    }

    /// Marks the member's oldest open request of this kind.
    fn answer(&mut self, member: usize, control: Control) -> Option<&mut Request> {
        let request = self.requests.iter_mut().find(|it| it.control == control && !it.is_done[member])?;
        request.is_done[member] = true;
        Some(request)
    }

    /// Returns whether that was the replay of a load that has failed nowhere else.
    fn fail(&mut self, member: usize, table: u64) -> bool {
        let load = Control::LoadTable { table };
        let mut is_replay = false;
        if let Some(request) = self.answer(member, load) {
            (request.has_failed, is_replay) = (true, request.is_replay);
        }
        for request in self.requests.iter_mut().filter(|request| !request.is_done[member]) {
            match request.control {
                // The binds behind it depend on that load.
                control if control == load => return false,
                Control::BindTable { table: bound, .. } if bound == table => {
                    (request.is_done[member], request.has_failed) = (true, true);
                }
                _ => {}
            }
        }
        let Some(ticket) = self.tickets.get_mut(&table) else { return false };
        ticket.failed.insert(member);
        is_replay && ticket.failed.len() == 1
    }
}

impl<M: Member + ?Sized> GroupDevice<M> {
    /// Takes a member's answer to a load or a bind.
    pub(super) fn note_table_answer(&mut self, member: usize, status: Status) {
        match status {
            Status::TableLoaded { table } => _ = self.tables.answer(member, Control::LoadTable { table }),
            Status::TableBound { set, slot, table } => {
                self.tables.answer(member, Control::BindTable { set, slot, table });
            }
            Status::TableFailed { table } => {
                if self.tables.fail(member, table)
                    && let Some(device) = &mut self.members[member]
                {
                    self.tables.tickets.entry(table).and_modify(|ticket| ticket.failed.clear());
                    device.condemn_for("it cannot return to its group: it has no room for a shared table".into());
                }
            }
            _ => {}
        }
    }

    /// The next answer that all members that are there have given.
    pub(super) fn poll_table_answer(&mut self) -> Option<Status> {
        loop {
            let at = self.tables.requests.iter().position(|request| self.of_all(&request.is_done))?;
            match self.tables.requests.remove(at) {
                Request { is_replay: true, .. } => {}
                Request { control: Control::LoadTable { table }, has_failed, .. } => {
                    return Some(if has_failed {
                        Status::TableFailed { table }
                    } else {
                        Status::TableLoaded { table }
                    });
                }
                Request { control: Control::BindTable { set, slot, table }, has_failed: false, .. } => {
                    return Some(Status::TableBound { set, slot, table });
                }
                _ => {}
            }
        }
    }
}
