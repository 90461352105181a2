//! Text keys under faults: an actor that a client has named keeps its text, however its shard moves and recovers.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_actor::Message;
use ringfleet_client::{KeyError, Session};
use ringfleet_env::Env;
use ringfleet_proto::control::Durability;

use super::actors::Audit;
use super::work::SETTLE_TIMEOUT;
use crate::checks::Violation;
use crate::cluster::Cluster;

/// The time between naming a key and using it, in which faults find it unused.
const PAUSE: Duration = Duration::from_millis(70);
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

/// Names one new key after another and tells each once, so that no later use can make up for a text that was lost.
pub(super) struct Namer<'a> {
    pub cluster: &'a Cluster,
    pub env: &'a Env,
    pub session: &'a Session,
    pub relays: SetId,
}

impl Namer<'_> {
    /// Returns the text of each key that was told.
    pub(super) async fn name_all(&self) -> Result<BTreeMap<u64, String>, Violation> {
        let mut told = BTreeMap::new();
        while self.cluster.scenario.has_text_keys() && self.cluster.is_working() {
            let text = format!("key {} of {}", told.len(), self.session.id());
            let named = self.session.name_key(self.relays, &text, NAME_TIMEOUT).await;
            self.env.sleep(PAUSE).await;
            let key = match named {
                Err(KeyError::Timeout | KeyError::Unavailable { .. }) => continue,
                named => named.map_err(|error| format!("`{text}` cannot be named: {error}"))?,
            };
            let sent = self.session.tell(self.relays, key, Audit::KIND, &1_u64.to_le_bytes()).await;
            sent.map_err(|error| format!("C5: a tell to a durable set failed: {error}"))?;
            self.cluster.counts.op("keys named");
            told.insert(key, text);
        }
        Ok(told)
    }

    /// Every actor that exists must have its text, and under `journal` every one must exist.
    pub(super) async fn audit(&self, told: &BTreeMap<u64, String>) -> Result<(), Violation> {
        if told.is_empty() {
            return Ok(());
        }
        let mut export = self.session.export(self.relays, SETTLE_TIMEOUT).map_err(|error| error.to_string())?;
        let mut active = Vec::new();
        while let Some(batch) = export.next().await.map_err(|error| format!("C10: the export failed: {error}"))? {
            active.extend(batch.iter().map(|row| row.key).filter(|key| told.contains_key(key)));
        }
        if self.cluster.scenario.durability == Durability::Journal && active.len() < told.len() {
            return Err(format!("C5: {} of {} named actors exist", active.len(), told.len()));
        }
        let texts = self.session.key_texts(self.relays, &active, SETTLE_TIMEOUT).await;
        for (key, text) in active.iter().zip(texts.map_err(|error| format!("C10: the lookup failed: {error}"))?) {
            if text.as_ref() != told.get(key) {
                return Err(format!("C5: the actor that was named `{}` has the text {text:?}", told[key]));
            }
            self.cluster.counts.op("texts found");
        }
        Ok(())
    }
}
