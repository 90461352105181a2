//! Client sessions and whose they are (C11). Numbers are given once and never again.
//!
//! A client closes its session when it ends. One that ends without a word leaves its session behind, so there is a bound (C9), at which the
//! session is forgotten that was opened or kept the longest ago. Clients keep theirs while they live: sessions in use outlast the others.

use super::Security;
use crate::limits::{SESSION_AGE_KEPT, SESSIONS_KEPT};
use crate::outcome::Outcome;
use ringfleet_abi::SessionId;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::{Refusal, RefusalCode, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

record! {
    /// Whose a session is.
    pub struct Session {
        /// Role in the certificate that opened it.
        pub role: Role,
        /// Name in that certificate.
        pub name: String,
        /// The last session opened when this one was opened or last kept: its age is counted in sessions, because `apply` reads no clock.
        kept_at: u32,
    }
}

record! {
    /// The sessions that are not closed or forgotten.
    #[derive(Default)]
    pub struct Sessions {
        by_number: BTreeMap<u32, Session>,
        /// `kept_at` and number; the first is forgotten first.
        by_age: BTreeSet<(u32, u32)>,
        /// How many of all that were ever opened take the layouts of messages from the cluster.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by_name: Option<u32>,
    }
}

impl Sessions {
    fn insert(&mut self, number: u32, session: Session) {
        self.by_age.insert((session.kept_at, number));
        self.by_number.insert(number, session);
        while self.by_age.len() > SESSIONS_KEPT {
            if let Some((_, oldest)) = self.by_age.pop_first() {
                self.by_number.remove(&oldest);
            }
        }
    }

    fn remove(&mut self, number: u32) -> Option<Session> {
        let session = self.by_number.remove(&number)?;
        self.by_age.remove(&(session.kept_at, number));
        Some(session)
    }

    /// Hashes the youngest of them.
    pub(super) fn hash_recent(&self, kept: usize, hasher: &mut impl Hasher) {
        hasher.write_usize(self.by_number.len().min(kept));
        for (_, number) in self.by_age.iter().rev().take(kept) {
            (number, self.by_number.get(number)).hash(hasher);
        }
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_number.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }
}

impl Security {
    pub(crate) fn open_session(&mut self, role: Role, name: &str, by_name: bool) -> Result<Outcome, Refusal> {
        let Some(next) = self.last_session.checked_add(1) else {
            return Err(Refusal::new(RefusalCode::LimitExceeded, "session ids are exhausted"));
        };
        if !is_on(Mutant::SessionReused) || next % 4 != 0 {
            self.last_session = next;
        }
        self.sessions.insert(next, Session { role, name: name.to_owned(), kept_at: next });
        if by_name {
            *self.sessions.by_name.get_or_insert(0) += 1;
        }
        Ok(Outcome::Session { session: next })
    }

    /// Whether a client has ever connected that may have the layouts of messages compiled in. It may come back at any time.
    pub(crate) fn has_had_programs(&self) -> bool {
        self.last_session > self.sessions.by_name.unwrap_or(0)
    }

    /// The client of this session lives: it is as young as one that is opened now.
    pub(crate) fn keep_session(&mut self, number: u32) -> Result<Outcome, Refusal> {
        let session = self.sessions.remove(number).ok_or_else(|| unknown_session(number))?;
        self.sessions.insert(number, Session { kept_at: self.last_session, ..session });
        Ok(Outcome::Session { session: number })
    }

    /// The client of this session has ended. Closing it again changes nothing.
    pub(crate) fn close_session(&mut self, number: u32) -> Outcome {
        self.sessions.remove(number);
        Outcome::Session { session: number }
    }

    /// Whose a session is; `None` if it was never opened, or is closed or forgotten.
    pub(crate) fn session(&self, session: SessionId) -> Option<&Session> {
        self.sessions.by_number.get(&session.0)
    }

    /// Whether a session in use has to be kept by a record of the log: others have made it old. Most never need one.
    pub(crate) fn is_old(&self, session: &Session) -> bool {
        self.last_session.saturating_sub(session.kept_at) >= SESSION_AGE_KEPT
    }

    /// All sessions.
    pub(crate) const fn sessions(&self) -> &Sessions {
        &self.sessions
    }
}

/// The refusal of what is asked of a session that was never opened, or is closed or forgotten.
#[must_use]
pub fn unknown_session(number: u32) -> Refusal {
    Refusal::new(RefusalCode::UnknownSession, format!("session {number} is not known"))
}
