//! The manifest of a connector. `docs/develop/connectors.md` describes its fields.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_config::yaml;
use ringfleet_records::KeyForm;
use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};

use crate::secret::{Secret, Setting};

const API_VERSION: &str = "ringfleet.io/v1alpha1";
const KIND: &str = "Connector";
/// It is part of the names of Kubernetes objects, which have 63 characters at most.
const NAME_BYTES_MAX: usize = 40;
/// librdkafka properties that the guarantees depend on, or that have a field.
const RESERVED_PROPERTIES: &str = "acks auto.commit.enable auto.offset.reset bootstrap.servers enable.auto.commit \
    enable.idempotence enable.partition.eof group.id isolation.level metadata.broker.list request.required.acks \
    sasl.password security.protocol transactional.id";

/// A checked manifest.
#[derive(Clone, Debug)]
pub struct Connector {
    pub(crate) name: String,
    pub(crate) spec: Spec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "a Connector manifest")]
struct Document {
    api_version: String,
    #[serde(rename = "kind")]
    _kind: String,
    metadata: Metadata,
    spec: Spec,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map with a name")]
struct Metadata {
    name: String,
    #[serde(rename = "labels")]
    _labels: Option<IgnoredAny>,
    #[serde(rename = "annotations")]
    _annotations: Option<IgnoredAny>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Spec {
    Source(Box<Source>),
    Sink(Box<Sink>),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Source {
    pub kafka: Kafka,
    pub set: String,
    pub message: String,
    #[serde(default)]
    pub format: Format,
    #[serde(default)]
    pub key: KeyFrom,
    #[serde(default, deserialize_with = "key_form")]
    pub key_form: KeyForm,
    #[serde(default)]
    pub columns: BTreeMap<String, String>,
    #[serde(default)]
    pub defaults: BTreeMap<String, String>,
    pub dead_letter_topic: Option<String>,
    pub partitions: Option<BTreeSet<u16>>,
    #[serde(default)]
    pub start: Start,
    #[serde(default)]
    pub when_expired: WhenExpired,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    #[default]
    Json,
    Arrow,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KeyFrom {
    Record(KeyFormat),
    Field(String),
}

impl Default for KeyFrom {
    fn default() -> Self {
        Self::Record(KeyFormat::Text)
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KeyFormat {
    Text,
    Json,
    Integer,
}

/// Where a connector without a stored position begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Start {
    #[default]
    Earliest,
    Latest,
}

/// What to do if retention has deleted records that were not read yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum WhenExpired {
    #[default]
    Fail,
    Skip,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Kafka {
    #[serde(deserialize_with = "brokers")]
    pub brokers: String,
    pub topic: String,
    pub group: Option<String>,
    /// Required, so that no slip in `tls` sends a password in the clear.
    pub protocol: Protocol,
    pub tls: Option<Tls>,
    pub sasl: Option<Sasl>,
    #[serde(default)]
    pub properties: BTreeMap<String, Setting>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Protocol {
    Plaintext,
    Tls,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tls {
    pub ca: Option<PathBuf>,
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub key_password: Option<Secret>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sasl {
    pub mechanism: String,
    pub username: Setting,
    pub password: Secret,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sink {
    pub topic: String,
    pub to: Target,
    #[serde(default)]
    pub start: Start,
    #[serde(default)]
    pub when_expired: WhenExpired,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    Kafka(Box<Kafka>),
    Parquet(Parquet),
    Webhook(Webhook),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Parquet {
    pub store: Option<String>,
    #[serde(default, deserialize_with = "duration")]
    pub interval: Option<Duration>,
    pub rows_max: Option<NonZeroUsize>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Webhook {
    pub url: Setting,
    #[serde(default)]
    pub headers: BTreeMap<String, Setting>,
    pub ca: Option<PathBuf>,
    pub batch_max: Option<NonZeroUsize>,
    #[serde(default, deserialize_with = "duration")]
    pub timeout: Option<Duration>,
}

fn key_form<'de, D: Deserializer<'de>>(deserializer: D) -> Result<KeyForm, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let parsed = humantime::parse_duration(&String::deserialize(deserializer)?).ok();
    let valid = parsed.filter(|it| (Duration::from_millis(10)..=Duration::from_secs(86_400)).contains(it));
    valid.map(Some).ok_or_else(|| D::Error::custom("expected a time from 10ms to 1day, such as `30s`"))
}

/// A list, or one string with commas as in Kafka's own settings.
fn brokers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "brokers must be a list of HOST:PORT")]
    enum Brokers {
        Joined(String),
        List(Vec<String>),
    }
    let joined = match Brokers::deserialize(deserializer)? {
        Brokers::Joined(joined) => joined,
        Brokers::List(list) => list.join(","),
    };
    let brokers: Vec<&str> = joined.split(',').map(str::trim).collect();
    let is_address = |broker: &&str| {
        let parts = broker.rsplit_once(':').filter(|(host, _)| !host.is_empty() && !host.contains(['/', '@', ' ']));
        parts.is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    let valid = brokers.iter().all(is_address).then(|| brokers.join(","));
    valid.ok_or_else(|| D::Error::custom("brokers must be a list of HOST:PORT, without a scheme"))
}

impl Connector {
    /// The connectors in `text`, which stands in the file `file`.
    ///
    /// # Errors
    /// A usage error that names the file, the line and the field.
    pub fn parse_all(file: &str, text: &str) -> CtlResult<Vec<Self>> {
        let mut connectors = Vec::new();
        yaml::for_each_document(file, text, |document| {
            let place = document.place();
            if let Some(kind) = document.field("kind").filter(|kind| *kind != KIND) {
                let cause = format!("expected kind {KIND}, not {kind:?}; give actor sets to `ringfleet apply`");
                return Err(CtlError::usage(place, cause));
            }
            let Document { api_version, metadata, spec, .. } = document.parse()?;
            if api_version != API_VERSION {
                return Err(CtlError::usage(place, format!("apiVersion must be {API_VERSION}")));
            }
            let connector = Self { name: metadata.name, spec };
            connector.check().map_err(|cause| CtlError::usage(place, cause))?;
            connectors.push(connector);
            Ok(())
        })?;
        if connectors.is_empty() {
            return Err(CtlError::usage(format!("reading {file}"), "the file contains no manifest"));
        }
        Ok(connectors)
    }

    /// Its name, under which its position is stored.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Such as `kafka:payments -> set:accounts`.
    #[must_use]
    pub fn route(&self) -> String {
        match &self.spec {
            Spec::Source(source) => format!("kafka:{} -> set:{}", source.kafka.topic, source.set),
            Spec::Sink(sink) => match &sink.to {
                Target::Kafka(kafka) => format!("topic:{} -> kafka:{}", sink.topic, kafka.topic),
                Target::Parquet(_) => format!("topic:{} -> parquet", sink.topic),
                Target::Webhook(_) => format!("topic:{} -> webhook", sink.topic),
            },
        }
    }

    fn check(&self) -> Result<(), String> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let name = &self.name;
        if !(1..=NAME_BYTES_MAX).contains(&name.len())
            || !name.chars().all(is_allowed)
            || name.trim_matches('-') != name
        {
            return Err(format!("metadata.name: use 1 to {NAME_BYTES_MAX} of a-z, 0-9 and inner hyphens"));
        }
        match &self.spec {
            Spec::Source(source) => source.check().map_err(|cause| format!("spec.source.{cause}")),
            Spec::Sink(sink) => match &sink.to {
                Target::Kafka(kafka) => kafka.check().map_err(|cause| format!("spec.sink.to.{cause}")),
                Target::Parquet(_) | Target::Webhook(_) => Ok(()),
            },
        }
    }
}

impl Source {
    fn check(&self) -> Result<(), String> {
        self.kafka.check()?;
        if let Some(topic) = &self.dead_letter_topic {
            check_topic("dead_letter_topic", topic)?;
            if *topic == self.kafka.topic {
                return Err("dead_letter_topic: it must differ from the topic that is read".to_owned());
            }
        }
        if self.partitions.as_ref().is_some_and(BTreeSet::is_empty) {
            return Err("partitions: the list is empty; leave it out to read all".to_owned());
        }
        Ok(())
    }
}

impl Kafka {
    fn check(&self) -> Result<(), String> {
        const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
        check_topic("kafka.topic", &self.topic)?;
        if self.group.as_ref().is_some_and(|group| group.is_empty() || group.contains(char::is_control)) {
            return Err("kafka.group: it must be a name".to_owned());
        }
        if let Some(tls) = &self.tls {
            if self.protocol != Protocol::Tls {
                return Err("kafka.tls: it needs `protocol: tls`".to_owned());
            }
            if tls.certificate.is_some() != tls.key.is_some() {
                return Err("kafka.tls: give both certificate and key, or neither".to_owned());
            }
        }
        if self.sasl.as_ref().is_some_and(|sasl| !MECHANISMS.contains(&sasl.mechanism.to_uppercase().as_str())) {
            return Err(format!("kafka.sasl.mechanism: expected one of {}", MECHANISMS.join(", ")));
        }
        for (name, value) in &self.properties {
            if RESERVED_PROPERTIES.split_whitespace().any(|it| it == name.trim_start_matches("topic.")) {
                return Err(format!("kafka.properties: the connector sets `{name}` itself"));
            }
            let is_secret = ["password", "secret", "key.pem", "jaas"].iter().any(|word| name.contains(word));
            if is_secret && matches!(value, Setting::Plain(_)) {
                return Err(format!("kafka.properties: write `{name}` as {{file: PATH}} or {{env: NAME}}"));
            }
        }
        Ok(())
    }
}

fn check_topic(field: &str, topic: &str) -> Result<(), String> {
    let is_legal = topic.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if is_legal && (1..=249).contains(&topic.len()) {
        return Ok(());
    }
    Err(format!("{field}: a Kafka topic has 1 to 249 letters, digits, dots, underscores and hyphens"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "\
apiVersion: ringfleet.io/v1alpha1
kind: Connector
metadata: {name: payments}
spec:
  source:
    set: accounts
    message: Posted
    defaults: {fee: 1.10}
    kafka:
      brokers: a:1, b:2
      protocol: tls
      topic: in
";

    #[test]
    fn a_source_needs_few_fields_and_keeps_the_spelling_of_values() {
        for text in [SOURCE.to_owned(), SOURCE.replace("a:1, b:2", "[a:1, b:2]")] {
            let connector = Connector::parse_all("f", &text).unwrap().remove(0);
            assert_eq!(connector.route(), "kafka:in -> set:accounts");
            let Spec::Source(source) = connector.spec else { panic!("a source") };
            assert_eq!((source.kafka.brokers.as_str(), source.defaults["fee"].as_str()), ("a:1,b:2", "1.10"));
            assert_eq!((source.start, source.when_expired), (Start::Earliest, WhenExpired::Fail));
        }
    }

    #[test]
    fn a_mistake_is_named_and_a_password_is_never_repeated() {
        let with = |line: &str| format!("{SOURCE}      {line}\n");
        for (text, expected) in [
            (with("sasl: {mechanism: plain, username: u, password: hunter2}"), "write a secret as {file: PATH}"),
            (with("sasl: {mechanism: plain, username: u, password: {value: hunter2}}"), "expected {file: PATH}"),
            (with("sasl: {mechanism: gssapi, username: u, password: {env: P}}"), "sasl.mechanism: expected one of"),
            (with("properties: {ssl.keystore.password: hunter2}"), "write `ssl.keystore.password` as"),
            (with("properties: {topic.auto.offset.reset: latest}"), "sets `topic.auto.offset.reset` itself"),
            (with("tls: {key: k.pem}"), "both certificate and key"),
            (with("topics: x"), "f:13: spec.source.kafka: unknown field `topics`"),
            (with("tls: {ca: ca.pem}").replace("protocol: tls", "protocol: plaintext"), "needs `protocol: tls`"),
            (SOURCE.replace("a:1", "ssl://u:hunter2@a:1"), "without a scheme"),
            (SOURCE.replace("payments", "../up"), "metadata.name: use 1 to 40"),
            (SOURCE.replace("topic: in", "topic: ^in.*"), "kafka.topic: a Kafka topic has"),
            (SOURCE.replace("Connector", "ActorSet"), "give actor sets to `ringfleet apply`"),
            (format!("{SOURCE}    dead_letter_topic: in\n"), "must differ"),
            ("# nothing\n".to_owned(), "contains no manifest"),
        ] {
            let error = Connector::parse_all("f", &text).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
        }
    }

    #[test]
    fn the_manifests_of_the_manual_parse() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/develop/connectors.md");
        let page = std::fs::read_to_string(page).unwrap();
        let blocks = page.split("```").filter_map(|block| block.strip_prefix("yaml\n"));
        let parsed = blocks.filter(|it| it.contains("kind: Connector")).map(|it| Connector::parse_all("page", it));
        assert_eq!(parsed.flat_map(Result::unwrap).count(), 4);
    }
}
