//! What running connectors tell the leader about themselves, for the console and `connector status`.
//!
//! Nothing of this is stored, and only a deployment that would strand a source is refused for it. A new leader knows every connector again after one interval.

use crate::drops::Drops;
use crate::rows::RowCounts;

/// How often a connector reports.
pub const REPORT_INTERVAL_MS: u64 = 2_000;

wire! {
    /// A connector's own account of its condition. The counts are since its process started.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct ConnectorReport {
        /// Its name in its tenant.
        pub name: String,
        /// The set that it writes or the topic that it reads. Only certificates that reach it see the report.
        pub end: String,
        /// Whether `end` is a set.
        pub is_source: bool,
        /// The messages that a source sends, separated by commas. A source of an earlier release does not say.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub message: Option<String>,
        /// Both ends, in words.
        pub route: String,
        /// As in its status, or `stopped` or `failed` from a process that exits. `silent` if its reports have ceased.
        pub state: String,
        /// Why it is not running freely.
        pub reason: Option<String>,
        /// Input offsets that are not stored at the destination yet.
        pub lag: Option<u64>,
        /// Messages that a sink has passed on, or rows of a source that were handled.
        pub delivered: u64,
        /// Records that went to the dead-letter topic.
        pub dead_letters: u64,
        /// The watermark in Unix milliseconds, if it has event time.
        pub watermark_ms: Option<u64>,
        /// How far that is behind the connector's clock.
        pub watermark_lag_ms: Option<u64>,
        /// Rows that were not sent because of their event time.
        pub late: u64,
        /// How old the report is. The coordinator sets it.
        pub age_ms: u64,
        /// What has become of a source's rows. Sinks and earlier releases have none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub counts: Option<RowCounts>,
        /// The rows that a source has dropped lately.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub drops: Option<Drops>,
        /// The same for those that it has diverted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub diversions: Option<Drops>,
        /// Tombstones, and offsets that expired unread.
        #[serde(default)]
        pub skipped: u64,
        /// Only a sink that delivers at least once has it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub live: Option<LiveReport>,
    }
}

wire! {
    /// How a sink that delivers at least once has sent its messages.
    #[derive(Copy, Default)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct LiveReport {
        /// Whether it sends them as they are published now.
        pub is_live: bool,
        /// Those from its live subscription.
        pub sent_live: u64,
        /// Those that it has caught up with from the durable topic.
        pub sent_durable: u64,
        /// Those that it has sent and that never became durable.
        pub undone: u64,
        /// Gaps in its subscription.
        pub gaps: u64,
    }
}

wire! {
    /// A request about the connectors of the caller's tenant. Both are answered with [`AdminReply::Connectors`](crate::AdminReply).
    pub enum ConnectorVerb {
        /// Replaces the last report of that name. The answer is empty.
        Report(Box<ConnectorReport>),
        /// The latest reports, by name.
        List,
    }
}

impl ConnectorVerb {
    /// The verb whose roles may make this request.
    #[must_use]
    pub const fn verb(&self) -> crate::Verb {
        match self {
            Self::Report(_) => crate::Verb::KeepSession,
            Self::List => crate::Verb::Status,
        }
    }
}
