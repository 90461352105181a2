//! How much of the node's provenance is in the store. The shell writes it, in numbered segments.
//!
//! A checkpoint waits only for the nodes that have its shards. So a durable shard must not leave provenance behind that is not stored.

use std::collections::BTreeMap;

use ringfleet_abi::SetId;

use super::Durable;

#[derive(Debug, Default)]
pub(super) struct Provenance {
    /// An upper bound of the numbers of each durable set's unstored segments.
    opened: BTreeMap<SetId, u64>,
    stored: u64,
}

impl Durable {
    pub fn handle_provenance_opened(&mut self, set: SetId, segment: u64) {
        if self.role(set).group.is_some() {
            self.provenance.opened.insert(set, segment);
        }
    }

    pub fn handle_provenance_stored(&mut self, through: u64) {
        self.provenance.stored = through;
        self.provenance.opened.retain(|_, segment| *segment > through);
    }

    /// The mark for [`Durable::has_stored_provenance`] that covers what a set has recorded so far.
    pub fn provenance_mark(&self, set: SetId) -> u64 {
        self.provenance.opened.get(&set).copied().unwrap_or(0)
    }

    pub fn has_stored_provenance(&self, mark: u64) -> bool {
        mark <= self.provenance.stored
    }
}
