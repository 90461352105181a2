//! Versions of the rules by which log records are applied (C1).
//!
//! The log holds requests, and every coordinator derives the placement from them. A record must therefore mean the same in every release
//! that reads it. A release that decides differently keeps the old behaviour and adds a version, which takes effect at a
//! [`SetRules`](crate::CommandBody::SetRules) record.

use crate::{ClusterState, Outcome};

record! {
    /// A version of the rules. A build cannot decode a version that it does not implement.
    #[derive(Copy, Default, PartialOrd, Ord)]
    #[non_exhaustive]
    pub enum Rules {
        /// Release d847c48. Commands and snapshots are written in its formats.
        #[default]
        V1 = 1,
        /// Commands and snapshots are written as CBOR.
        V2 = 2,
    }
}

impl Rules {
    /// The newest version that this build implements.
    pub const NEWEST: Self = Self::V2;
}

impl ClusterState {
    /// The rules in effect.
    #[must_use]
    pub const fn rules(&self) -> Rules {
        self.rules
    }

    /// Switches to newer rules. There is no way back.
    pub(crate) fn set_rules(&mut self, rules: Rules) -> Outcome {
        self.rules = self.rules.max(rules);
        Outcome::Done
    }
}
