//! Which sets may keep provenance. The nodes record and store it.

use std::collections::BTreeSet;

use ringfleet_control::spans::PROVENANCE_MS;
use ringfleet_control::{ActorSet, PlacementPolicy, Refusal, RefusalCode};

use crate::sets::list;
use crate::state::ClusterState;

impl ClusterState {
    /// Whether `spec.provenance` is valid and, if the set does not have it yet, every live node can keep it.
    pub(crate) fn check_provenance(&self, document: &ActorSet, policy: &PlacementPolicy) -> Result<(), Refusal> {
        let Some(ms) = policy.provenance_ms else { return Ok(()) };
        if !PROVENANCE_MS.contains(&ms) {
            let message = format!("spec.provenance is {ms} ms; it must be 1s to 3650d");
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        if self.set_named(&document.metadata.name).is_some_and(|set| set.placement.policy.provenance_ms.is_some()) {
            return Ok(());
        }
        // Provenance came with data protocol 5, which is what this flag of the join announces.
        let old = self.alive().filter(|member| !member.placement.packed_journal);
        let old: BTreeSet<&str> = old.map(|member| member.name.as_str()).collect();
        if !old.is_empty() {
            let message = format!(
                "spec.provenance needs every node at data protocol 5, and started after the coordinators were upgraded; waiting for {}",
                list(old)
            );
            return Err(Refusal::new(RefusalCode::UpgradeRequired, message));
        }
        let nodes = &document.spec.placement.nodes;
        let eligible = self.alive().filter(|member| nodes.is_empty() || nodes.contains(&member.name));
        let bare: BTreeSet<&str> = eligible.filter(|it| it.store().is_none()).map(|it| it.name.as_str()).collect();
        if bare.is_empty() {
            return Ok(());
        }
        let message = format!("spec.provenance needs a store, and these nodes have none: {}", list(bare));
        Err(Refusal::new(RefusalCode::BadRequest, message))
    }
}
