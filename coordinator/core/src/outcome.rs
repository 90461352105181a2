//! What comes of a command: the answer of the part that has applied it.

use ringfleet_control::{Refusal, RefusalCode, SetChange};

record! {
    /// What came of a command.
    pub enum Outcome {
        /// Nothing to say: a record of the Raft group itself, or a command without an answer.
        Done,
        /// A join.
        Joined {
            /// The node's id.
            node: u32,
            /// Its incarnation.
            incarnation: u64,
        },
        /// An apply, scale or delete.
        Set {
            /// The set.
            set: u16,
            /// What became of it.
            change: SetChange,
            /// The record that decided it: a retry is told the first one.
            index: u64,
        },
        /// A session.
        Session {
            /// Its number.
            session: u32,
        },
        /// Nothing changed, for this reason.
        Refused(Refusal),
        /// A migration has started.
        Migration {
            /// Its id.
            id: u64,
        },
        /// A checkpoint or a restore was accepted.
        Requested {
            /// The record of the request.
            index: u64,
        },
    }
}

impl Outcome {
    /// A refusal.
    #[must_use]
    pub fn refused(code: RefusalCode, message: impl Into<String>) -> Self {
        Self::Refused(Refusal::new(code, message))
    }
}

pub(crate) fn refuse<T>(code: RefusalCode, message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(code, message))
}

/// Refuses a bad request.
pub(crate) fn bad<T>(message: impl Into<String>) -> Result<T, Refusal> {
    refuse(RefusalCode::BadRequest, message)
}

impl From<Result<Outcome, Refusal>> for Outcome {
    fn from(result: Result<Outcome, Refusal>) -> Self {
        result.unwrap_or_else(Outcome::Refused)
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Outcome::Done => f.write_str("done"),
            Outcome::Joined { node, incarnation } => write!(f, "joined as node {node}, incarnation {incarnation}"),
            Outcome::Set { set, change, .. } => write!(f, "set {set} {change:?}"),
            Outcome::Session { session } => write!(f, "session {session}"),
            Outcome::Requested { index } => write!(f, "requested in record {index}"),
            Outcome::Migration { id } => write!(f, "migration {id}"),
            Outcome::Refused(refusal) => refusal.fmt(f),
        }
    }
}
