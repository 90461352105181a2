//! `spec.source.event_time`

use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::kafka::check_topic;
use super::{Source, Start};

const DURATION_MAX: Duration = Duration::from_secs(366 * 86_400);

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "kafka"), allow(dead_code))]
pub(crate) struct EventTime {
    /// It may be absent if each route has its own.
    pub field: Option<String>,
    #[serde(default, deserialize_with = "duration")]
    pub lateness: Option<Duration>,
    #[serde(default, deserialize_with = "duration")]
    pub every: Option<Duration>,
    #[serde(default, deserialize_with = "duration")]
    pub idle_after: Option<Duration>,
    pub late_topic: Option<String>,
    #[serde(default)]
    pub after_warm: bool,
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let parsed = humantime::parse_duration(&String::deserialize(deserializer)?).ok().filter(|it| *it <= DURATION_MAX);
    parsed.map(Some).ok_or_else(|| D::Error::custom("expected a time of at most a year, such as `30s`"))
}

impl EventTime {
    pub(super) fn check(&self, source: &Source) -> Result<(), String> {
        if let Some(topic) = &self.late_topic {
            check_topic("event_time.late_topic", topic)?;
        }
        let causes = [
            (
                self.late_topic.as_ref() == Some(&source.kafka.topic),
                "event_time.late_topic: it must differ from the topic that is read",
            ),
            (self.every.is_some_and(|it| it.as_millis() == 0), "event_time.every: it is at least 1ms"),
            (
                self.after_warm && source.start == Start::Latest,
                "start: `latest` would leave a gap behind the warmed history",
            ),
            (source.threads.is_some(), "threads: with event_time, each partition has its own"),
            (source.partitions.is_some(), "partitions: with event_time, one connector reads them all"),
        ];
        causes.iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, cause)| Err((*cause).to_owned()))
    }
}
