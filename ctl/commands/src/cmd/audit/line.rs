//! An entry of an audit log as one line of JSON.

use std::time::{Duration, UNIX_EPOCH};

use ringfleet_proto::control::audit::{AuditEntry, AuditEvent, AuditLog, Hash, Link, hex};
use ringfleet_proto::control::backup::RESUME_ACTION;
use serde::{Deserialize, Serialize};

/// The last instant that RFC 3339 can write. A reporter's clock may say anything.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// An exported entry.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Line {
    pub log: AuditLog,
    pub seq: u64,
    pub time: String,
    time_ms: u64,
    pub who: String,
    key: String,
    via: String,
    pub action: String,
    pub target: String,
    detail: String,
    pub outcome: String,
    pub reason: String,
    pub count: u64,
    previous: String,
    hash: String,
}

/// A time as RFC 3339.
pub(in crate::cmd) fn time(unix_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms.min(TIME_MS_MAX))).to_string()
}

impl Line {
    pub(super) fn new(log: AuditLog, previous: &Hash, AuditEntry { link, event }: AuditEntry) -> Self {
        let AuditEvent { time_ms, who, key, via, action, target, detail, outcome, reason, count } = event;
        let (seq, time, previous, hash) = (link.seq, time(time_ms), hex(previous), hex(&link.hash));
        Self { log, seq, time, time_ms, who, key, via, action, target, detail, outcome, reason, count, previous, hash }
    }

    /// If the log resumes with it after a restore, the entry that it follows.
    pub(super) fn resumes_after(&self) -> Option<u64> {
        let detail: serde_json::Value =
            serde_json::from_str(&self.detail).ok().filter(|_| self.action == RESUME_ACTION)?;
        detail["after"].as_u64()
    }

    /// Its place and the one before it, if every field agrees with its hash.
    pub(super) fn links(&self) -> Option<(Link, Link)> {
        let mut previous = Link { seq: self.seq.checked_sub(1)?, hash: Hash::default() };
        hex::decode_to_slice(&self.previous, &mut previous.hash).ok()?;
        let event = AuditEvent {
            time_ms: self.time_ms,
            who: self.who.clone(),
            key: self.key.clone(),
            via: self.via.clone(),
            action: self.action.clone(),
            target: self.target.clone(),
            detail: self.detail.clone(),
            outcome: self.outcome.clone(),
            reason: self.reason.clone(),
            count: self.count,
        };
        let entry = event.chained(self.log, previous);
        let link = entry.link;
        (Self::new(self.log, &previous.hash, entry) == *self).then_some((previous, link))
    }
}
