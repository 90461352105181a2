//! How a connector reaches a Kafka topic.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::secret::{Secret, Setting};

/// librdkafka properties that the guarantees depend on, or that have a field.
const RESERVED_PROPERTIES: &str = "acks auto.commit.enable auto.offset.reset bootstrap.servers enable.auto.commit \
    enable.idempotence enable.partition.eof group.id isolation.level metadata.broker.list request.required.acks \
    sasl.password security.protocol transactional.id";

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
    pub username: Option<Setting>,
    pub password: Option<Secret>,
    pub oauth: Option<OAuth>,
}

/// The client credentials grant.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OAuth {
    pub url: Setting,
    pub client_id: Setting,
    pub client_secret: Secret,
    pub scope: Option<String>,
    pub audience: Option<String>,
    #[serde(default)]
    pub extensions: BTreeMap<String, String>,
    pub ca: Option<PathBuf>,
}

impl Sasl {
    fn check(&self) -> Result<(), &'static str> {
        let given = (self.username.is_some(), self.password.is_some(), self.oauth.is_some());
        match self.mechanism.to_uppercase().as_str() {
            "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" if given == (true, true, false) => Ok(()),
            "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => {
                Err("kafka.sasl: this mechanism takes username and password")
            }
            "OAUTHBEARER" if given == (false, false, true) => Ok(()),
            "OAUTHBEARER" => Err("kafka.sasl: this mechanism takes only `oauth`"),
            _ => Err("kafka.sasl.mechanism: expected one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER"),
        }
    }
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

impl Kafka {
    pub(super) fn check(&self) -> Result<(), String> {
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
        self.sasl.as_ref().map_or(Ok(()), Sasl::check)?;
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

pub(super) fn check_topic(field: &str, topic: &str) -> Result<(), String> {
    let is_legal = topic.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if is_legal && (1..=249).contains(&topic.len()) {
        return Ok(());
    }
    Err(format!("{field}: a Kafka topic has 1 to 249 letters, digits, dots, underscores and hyphens"))
}
