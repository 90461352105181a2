//! What sets of wide actor types need of the cluster.
//!
//! Their bulk messages and large states reach links, journals and checkpoints, so no node of an earlier release runs beside them.

use std::collections::BTreeSet;

use ringfleet_abi::KeySpace;
use ringfleet_abi::limits::STATE_BYTES_MAX;
use ringfleet_control::{Refusal, RefusalCode, SetSpec, TypeReport};

use crate::ClusterState;
use crate::sets::list;

impl ClusterState {
    /// Whether a set of this type can be created.
    pub(crate) fn check_wide_set(&self, spec: &SetSpec, report: &TypeReport) -> Result<(), Refusal> {
        let TypeReport { name, state_bytes, .. } = report;
        if *state_bytes as usize > STATE_BYTES_MAX && KeySpace::from(spec.keys) == KeySpace::Hashed {
            let message = format!(
                "an actor of type `{name}` has {state_bytes} bytes of state, and hashed keys allow {STATE_BYTES_MAX}; set spec.keys to dense"
            );
            return Err(Refusal::new(RefusalCode::BadRequest, message));
        }
        let old = self.alive().filter(|member| !member.placement.packed_journal);
        let old: BTreeSet<&str> = old.map(|member| member.name.as_str()).collect();
        // Earlier rules know no wide type, whatever a report says.
        if !report.is_wide() || old.is_empty() || self.rules < crate::Rules::V3 {
            return Ok(());
        }
        let message = format!(
            "the wide type `{name}` needs every node at data protocol 5, and started after the coordinators were upgraded; waiting for {}",
            list(old)
        );
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }

    /// Refuses a node without wide types while a set has one.
    pub(crate) fn check_wide_join(&self, node: &str, is_current: bool) -> Result<(), Refusal> {
        if is_current || self.rules < crate::Rules::V3 {
            return Ok(());
        }
        let is_wide = |name| self.members().any(|member| member.actor_type(name).is_some_and(TypeReport::is_wide));
        let Some(set) = self.sets().find(|set| is_wide(&set.document.spec.actor_type)) else { return Ok(()) };
        let message =
            format!("set `{}` has wide actors, which need data protocol 5; upgrade node `{node}`", set.name());
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }
}
