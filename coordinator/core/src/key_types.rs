//! Sets with text keys. They need [`Rules::V3`](crate::Rules), and nodes that keep the texts of keys.

use crate::membership::Member;
use crate::sets::{SetRecord, list};
use crate::state::ClusterState;
use ringfleet_control::{ActorSet, KeyType, Keys, PlacementPolicy, Refusal, RefusalCode};
use std::collections::BTreeSet;

impl Member {
    /// Key texts came with data protocol 5 and store format 2, which is what the node has announced in its join.
    pub(crate) fn keeps_key_texts(&self) -> bool {
        self.placement.packed_journal
    }
}

impl SetRecord {
    pub(crate) fn has_key_texts(&self) -> bool {
        self.placement.policy.key_type.has_texts()
    }
}

impl ClusterState {
    /// Whether a new set may have its key type.
    pub(crate) fn check_key_type(&self, document: &ActorSet, policy: &PlacementPolicy) -> Result<(), Refusal> {
        let key_type = policy.key_type;
        if !key_type.has_texts() {
            return Ok(());
        }
        if document.spec.keys != Keys::Hashed {
            let message = format!("spec.key_type `{key_type}` needs hashed keys; leave out spec.keys");
            return Err(Refusal::new(RefusalCode::BadRequest, message));
        }
        let old = self.alive().filter(|member| !member.keeps_key_texts());
        let old: BTreeSet<&str> = old.map(|member| member.name.as_str()).collect();
        if old.is_empty() {
            return Ok(());
        }
        let message = format!(
            "spec.key_type `{key_type}` needs every node at data protocol 5, and started after the coordinators were upgraded; waiting for {}",
            list(old)
        );
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }

    /// The key type of each set, by id.
    #[must_use]
    pub fn key_types(&self) -> Vec<(u16, KeyType)> {
        self.sets().map(|record| (record.set, record.placement.policy.key_type)).collect()
    }
}
