//! Hands the protocol each part of the [`Supplement`](ringfleet_proto::control::Supplement) that has changed.

use super::Agent;
use crate::storage::Storage;

/// What the protocol was told last.
#[derive(Default)]
pub(super) struct Followed {
    topics_version: u64,
    borders_version: u64,
    expiring: Vec<(u16, u64)>,
}

impl Agent {
    /// Call it before the protocol gets a lease.
    pub(super) fn follow_expiry(&mut self) {
        let supplement = self.membership.supplement.borrow().clone();
        if self.followed.expiring != supplement.expiring {
            self.followed.expiring.clone_from(&supplement.expiring);
            self.proto.handle_expiring(&supplement.expiring);
        }
    }

    /// Call it before the protocol gets a view.
    pub(super) fn follow_supplement(&mut self) {
        let supplement = self.membership.supplement.borrow().clone();
        if self.followed.topics_version != supplement.topics.version {
            self.followed.topics_version = supplement.topics.version;
            self.proto.handle_topics(&supplement.topics.topics);
            self.storage.iter().for_each(Storage::note_topics);
        }
        if self.followed.borders_version != supplement.borders.version {
            self.followed.borders_version = supplement.borders.version;
            self.proto.handle_borders(&supplement.borders.sets);
        }
    }
}
