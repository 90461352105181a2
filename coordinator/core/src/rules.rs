//! Versions of the rules by which log records are applied (C1).
//!
//! The log holds requests, and every coordinator derives the placement from them. A record must therefore mean the same in every release
//! that reads it. A release that decides differently keeps the old behaviour and adds a version, which takes effect at a
//! [`SetRules`](crate::CommandBody::SetRules) record.

use crate::outcome::Outcome;
use ringfleet_abi::limits::{SET_SHARDS_MAX, SHARDS_MAX};
use ringfleet_control::limits::{CLUSTER_SHARDS_MAX, SHARDS_TOTAL_MAX};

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
        /// Nodes that keep failing are held back, and a node that cannot write its journal can be drained. A lower `keep` applies at once.
        /// Recoveries know which journal streams concern which shards.
        V3 = 3,
        /// What is deleted and declared again has a new identity.
        V4 = 4,
        /// A deployment checks everything that it could corrupt or strand.
        V5 = 5,
    }
}

impl Rules {
    /// The newest version that this build implements.
    pub const NEWEST: Self = Self::V5;

    /// The most shards of one set.
    pub(crate) fn set_shards_max(self) -> u16 {
        if self >= Self::V2 { SET_SHARDS_MAX } else { SHARDS_MAX }
    }

    /// The most shards of all sets together.
    pub(crate) fn cluster_shards_max(self) -> usize {
        if self >= Self::V2 { CLUSTER_SHARDS_MAX } else { SHARDS_TOTAL_MAX }
    }
}

/// A number that later rules have added to a record is left out while it is 0, so that earlier rules store the same bytes as before.
pub(crate) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// Refusals are remembered for retries, so their text is replicated state. Each pair is today's phrase and that of [`Rules::V1`].
const V1_WORDING: &[(&str, &str)] = &[
    ("has reached its limit of", "has its"),
    ("the cluster has used all", "the cluster has had its"),
    ("set ids; ids are", "sets; ids are"),
    ("use fewer devices, or shorter names and addresses", "each device and each letter of name and addresses counts"),
    ("session ids are exhausted", "every session number has been used"),
    ("confirm with --discard-state (discard_state in the API)", "agree with discard_state (ctl: --discard-state)"),
    ("no live node has the actor type", "no live node carries the actor type"),
    ("is not supported until every coordinator is upgraded", "is not built yet; only volatile is"),
    ("tenants are not supported; use `default`", "tenants are not built yet; only `default` is"),
    ("contains unprintable characters", "has characters that cannot be shown"),
    ("conflicts with spec.restart; remove spec.restart", "stands beside spec.restart; leave spec.restart out"),
    ("apply only to the policy", "belong to the policy"),
    (", the period in which restarts are counted", ": in what time"),
    (", the limit for that period", ": how many in that time"),
    (".parent has no effect", ".parent is of no use"),
    (", the set to notify", ": the set that is told"),
    ("expected its position as the index, and", "it must have its place as index and"),
    ("the data belongs to cluster", "the data is of cluster"),
    ("`, not to `", "`, not of `"),
];

impl Rules {
    /// The outcome as every release stores it under these rules.
    pub(crate) fn remembered(self, mut outcome: Outcome) -> Outcome {
        if let (Self::V1, Outcome::Refused(refusal)) = (self, &mut outcome) {
            for (today, released) in V1_WORDING {
                refusal.message = refusal.message.replace(today, released);
            }
        }
        outcome
    }
}
