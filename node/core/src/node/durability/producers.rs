//! What [producers](crate::node::producers) need of their set's group.

use ringfleet_abi::SetId;
use ringfleet_control::durability::GroupEvent;
use ringfleet_proto::wire::producers::Status;

use super::{Durable, SetRole};

/// Whether every node that may get a group's shards keeps producers. An older one would drop their positions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Support {
    #[default]
    Unknown,
    /// The coordinator is being asked, since this checkpoint was the last committed one.
    Asked(u64),
    /// Not before the next commit after that one.
    No(u64),
    /// For good.
    Yes,
}

impl Durable {
    /// The last cut of the set's group, if the set takes clients' messages now. This node has then recorded or abandoned that cut.
    pub fn open_after_cut(&self, set: SetId) -> Option<u64> {
        let SetRole { group, is_journaled } = self.role(set);
        let group = &self.groups[group?];
        group.admits_clients(set, is_journaled).then_some(group.view.cut)
    }

    pub fn want_checkpoint(&mut self, set: SetId) {
        let group = self.role(set).group.map(|at| &self.groups[at]);
        self.jobs.extend(group.map(|group| group.report(GroupEvent::JournalLong)));
    }

    /// Asks the coordinator, if its answer is not known.
    pub fn check_producers_allowed(&mut self, set: SetId) -> Result<(), Status> {
        let at = self.role(set).group.ok_or(Status::Retry)?;
        let group = &mut self.groups[at];
        let committed = group.view.committed;
        match group.producers {
            Support::Yes => Ok(()),
            Support::No(since) if since == committed => Err(Status::Unsupported),
            Support::Asked(since) if since == committed => Err(Status::Retry),
            _ => {
                group.producers = Support::Asked(committed);
                self.jobs.push_back(group.report(GroupEvent::Poll));
                Err(Status::Retry)
            }
        }
    }

    pub fn allow_producers(&mut self, prefix: &str, is_allowed: bool) {
        let Some(group) = self.group_mut(prefix) else { return };
        match group.producers {
            _ if is_allowed => group.producers = Support::Yes,
            Support::Asked(since) => group.producers = Support::No(since),
            _ => {}
        }
    }
}
