//! The audit logs: entries, their chain of hashes, and pages of them.

use super::credentials::Credential;
use std::fmt::Write;

/// Entries that each log keeps. One more drops the oldest.
pub const ENTRIES_KEPT: usize = 16_384;
/// Entries of one page.
pub const PAGE_ENTRIES_MAX: usize = 1024;
/// The longest text of a field. A longer one is cut, and ends in `...`.
pub const TEXT_BYTES_MAX: usize = 256;
/// The same for [`AuditEvent::detail`], which may hold a manifest.
pub const DETAIL_BYTES_MAX: usize = 1024;
/// Refusals of one report. A longer report is refused.
pub const REPORT_REFUSALS_MAX: usize = 256;

/// A SHA-256.
pub type Hash = [u8; 32];

wire! {
    /// There are two logs, so that no flood of refusals pushes a change out.
    #[derive(Copy)]
    #[serde(rename_all = "lowercase")]
    pub enum AuditLog {
        /// Administrative changes.
        Changes,
        /// Refusals of access.
        Refusals,
    }
}

impl AuditLog {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Changes, Self::Refusals];

    /// Its name in exports, metrics and flags.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Changes => "changes",
            Self::Refusals => "refusals",
        }
    }
}

wire! {
    /// What happened.
    #[derive(Default)]
    pub struct AuditEvent {
        /// When, in milliseconds since 1970, by the clock of the process that saw it.
        pub time_ms: u64,
        /// Who asked.
        pub who: String,
        /// The digest of their certificate's key; empty without one.
        pub key: String,
        /// For a refusal, who refused.
        pub via: String,
        /// What was asked.
        pub action: String,
        /// Of what.
        pub target: String,
        /// With which arguments.
        pub detail: String,
        /// `done`, `started`, `refused` or `denied`.
        pub outcome: String,
        /// Why it was refused or denied.
        pub reason: String,
        /// How many requests it stands for.
        pub count: u64,
    }
}

impl AuditEvent {
    /// The entry that follows `previous`.
    #[must_use]
    pub fn chained(self, log: AuditLog, previous: Link) -> AuditEntry {
        let mut hasher = ring::digest::Context::new(&ring::digest::SHA256);
        let seq = previous.seq.wrapping_add(1);
        hasher.update(&previous.hash);
        [seq, self.time_ms, self.count].iter().for_each(|number| hasher.update(&number.to_be_bytes()));
        let Self { who, key, via, action, target, detail, outcome, reason, time_ms: _, count: _ } = &self;
        for text in [log.name(), who, key, via, action, target, detail, outcome, reason] {
            hasher.update(&(text.len() as u64).to_be_bytes());
            hasher.update(text.as_bytes());
        }
        let mut hash = Hash::default();
        hash.copy_from_slice(hasher.finish().as_ref());
        AuditEntry { link: Link { seq, hash }, event: self }
    }
}

wire! {
    /// A place in a chain. The default is the place before the first entry.
    #[derive(Copy, Default)]
    pub struct Link {
        /// The number of an entry, from 1.
        pub seq: u64,
        /// Its hash, which covers all entries before it.
        pub hash: Hash,
    }
}

wire! {
    /// An event in its place.
    pub struct AuditEntry {
        /// The place.
        pub link: Link,
        /// The event.
        pub event: AuditEvent,
    }
}

wire! {
    /// Consecutive entries.
    pub struct AuditPage {
        /// What the first of them follows.
        pub previous: Link,
        /// At most [`PAGE_ENTRIES_MAX`].
        pub entries: Vec<AuditEntry>,
        /// The newest entry of the log.
        pub head: Link,
    }
}

wire! {
    /// Who asks for a change, and for which. It travels in the log record of the change, so that both take effect together.
    pub struct Origin {
        /// The certificate.
        pub by: Credential,
        /// The leader's clock, in milliseconds since 1970.
        pub time_ms: u64,
        /// As in [`AuditEvent`].
        pub action: String,
        /// As in [`AuditEvent`].
        pub target: String,
        /// As in [`AuditEvent`].
        pub detail: String,
    }
}

wire! {
    /// One refusal of access, or several of one identity.
    #[derive(Default)]
    pub struct Refused {
        /// Of the first.
        pub time_ms: u64,
        /// As in [`AuditEvent`].
        pub who: String,
        /// As in [`AuditEvent`].
        pub key: String,
        /// As in [`AuditEvent`].
        pub action: String,
        /// As in [`AuditEvent`].
        pub target: String,
        /// As in [`AuditEvent`].
        pub reason: String,
        /// How many.
        pub count: u64,
    }
}

impl Refused {
    /// One refusal of a certificate.
    #[must_use]
    pub fn of(by: &Credential, time_ms: u64, action: &str, reason: &str) -> Self {
        let (who, key) = (by.holder.to_string(), by.key.clone().unwrap_or_default());
        Self { time_ms, who, key, action: action.into(), target: String::new(), reason: reason.into(), count: 1 }
    }

    /// The same, with every text within [`TEXT_BYTES_MAX`].
    #[must_use]
    pub fn clipped(mut self) -> Self {
        for text in [&mut self.who, &mut self.key, &mut self.action, &mut self.target, &mut self.reason] {
            *text = clip(text, TEXT_BYTES_MAX);
        }
        self
    }
}

/// `text`, or its beginning and `...`, in at most `bytes_max` bytes.
#[must_use]
pub fn clip(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}...", &text[..text.floor_char_boundary(bytes_max.saturating_sub(3))])
}

/// A hash in lower-case hex.
#[must_use]
pub fn hex(hash: &Hash) -> String {
    hash.iter().fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}
