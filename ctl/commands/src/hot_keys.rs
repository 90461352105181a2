//! The hottest keys, as `describe set` and `top` show them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ringfleet_client::KeyType;
use ringfleet_config::keys;
use ringfleet_node::hot_keys::{HOT_KEYS_PER_SET, HotKeyRow};
use ringfleet_proto::control::{Directory, MemberView, SetView};
use ringfleet_records::Key;
use serde::Serialize;

use crate::app::Cluster;
use crate::cmd::tell::open_session;
use crate::out::thousands;
use crate::{actor_types, query};

/// Neither command is held up for long by a node that cannot be reached.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);
const TEXTS_TIMEOUT: Duration = Duration::from_secs(2);
/// Concurrent requests, well below the usual limit on open files.
const REQUESTS_MAX: usize = 256;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct HotKey {
    pub set: String,
    #[serde(flatten)]
    pub key: Key,
    pub node: String,
    pub messages_per_second: u64,
}

#[derive(Debug, Default)]
pub(crate) struct HotKeys {
    /// Hottest first.
    pub keys: Vec<HotKey>,
    /// The nodes that did not answer, or are too old to know.
    pub missing: Vec<String>,
}

impl HotKeys {
    /// Asks the members that `asks` picks, and keeps the keys of the set `only`, or of all. Texts are taken from `known` if it has them.
    pub(crate) async fn read(
        cluster: &Cluster,
        directory: &Directory,
        only: Option<&str>,
        asks: impl Fn(&MemberView) -> bool,
        known: &[HotKey],
    ) -> Self {
        let pages: Vec<_> = directory.members.iter().filter(|it| asks(it)).map(|it| page(cluster, it)).collect();
        let mut all = Self::merge(stream::iter(pages).buffered(REQUESTS_MAX).collect().await, only);
        let names: BTreeSet<String> = all.keys.iter().map(|hot| hot.set.clone()).collect();
        for set in directory.sets.iter().filter(|set| names.contains(&set.name)) {
            let mut unknown = Vec::new();
            for hot in all.keys.iter_mut().filter(|hot| hot.set == set.name) {
                match known.iter().find(|it| it.set == hot.set && it.key.hash == hot.key.hash) {
                    Some(it) => hot.key = it.key.clone(),
                    None => unknown.push(&mut hot.key),
                }
            }
            if !unknown.is_empty() {
                // Without an answer, or without the role that may read texts, the keys show as their hashes.
                let _ = cluster.env.timeout(TEXTS_TIMEOUT, name(cluster, set, &mut unknown)).await;
            }
        }
        all
    }

    fn merge(pages: Vec<(String, Option<Vec<HotKeyRow>>)>, only: Option<&str>) -> Self {
        let mut all = Self::default();
        for (node, rows) in pages {
            all.missing.extend(rows.is_none().then(|| node.clone()));
            for row in rows.into_iter().flatten().filter(|row| only.is_none_or(|set| set == row.set)) {
                let (key, messages_per_second) = (Key::new(KeyType::Number, row.key, None), row.messages_per_second);
                all.keys.push(HotKey { set: row.set, key, node: node.clone(), messages_per_second });
            }
        }
        all.keys.sort_by_key(|hot| Reverse(hot.messages_per_second));
        let mut kept: BTreeMap<String, usize> = BTreeMap::new();
        all.keys.retain(|hot| {
            let count = kept.entry(hot.set.clone()).or_default();
            *count += 1;
            *count <= HOT_KEYS_PER_SET
        });
        all
    }

    /// Their line in `describe set`.
    pub(crate) fn property(&self) -> (&'static str, String) {
        let words = |hot: &HotKey| format!("{} ({}/s)", hot.key, thousands(hot.messages_per_second));
        let mut text = self.keys.iter().map(words).collect::<Vec<_>>().join(", ");
        if text.is_empty() {
            text.push('-');
        }
        if !self.missing.is_empty() {
            text += &format!(" (no answer from {})", self.missing.join(" "));
        }
        ("hottest keys", text)
    }
}

async fn page(cluster: &Cluster, member: &MemberView) -> (String, Option<Vec<HotKeyRow>>) {
    let text = query::page(cluster, member.into(), "/hotkeys", NODE_TIMEOUT).await;
    (member.name.clone(), text.ok().and_then(|text| serde_json::from_str(&text).ok()))
}

/// Gives the keys of a set with text keys their texts. A node's page has none, because it needs no credentials.
async fn name(cluster: &Cluster, set: &SetView, unknown: &mut [&mut Key]) -> Option<()> {
    let key_type = actor_types::key_type(cluster, set).await.ok().filter(|key_type| key_type.has_texts())?;
    let hashes: Vec<u64> = unknown.iter().map(|key| key.hash).collect();
    unknown.iter_mut().for_each(|key| **key = Key::new(key_type, key.hash, None));
    let session = open_session(cluster).await.ok()?;
    let named = keys::shown(&session, set.set_id(), &hashes, TEXTS_TIMEOUT).await.ok()?;
    unknown.iter_mut().zip(named).for_each(|(key, named)| **key = named);
    Some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_hottest_keys_of_all_nodes_come_first_and_a_node_without_an_answer_is_named() {
        let row = |set: &str, key: u64, rate: u64| {
            let row = json!({ "set": set, "key": key, "key_hex": "", "messages_per_second": rate });
            serde_json::from_value::<HotKeyRow>(row).expect("a row")
        };
        let first = (1..=8).map(|key| row("a", key, key)).chain([row("b", 1, 9000)]).collect();
        let pages = [("n1", Some(first)), ("n2", None), ("n3", Some(vec![row("a", u64::MAX, 2500)]))];
        let hot = HotKeys::merge(pages.map(|(node, rows)| (node.to_owned(), rows)).into(), Some("a"));
        let line = hot.property().1;
        assert!(line.starts_with("18446744073709551615 (2,500/s), 8 (8/s), "), "{line}");
        assert!(line.ends_with(", 2 (2/s) (no answer from n2)"), "{line}");
        let expected = json!({
            "set": "a", "key": u64::MAX, "key_hex": "0xffffffffffffffff", "node": "n3", "messages_per_second": 2500,
        });
        assert_eq!(json!(hot.keys[0]), expected);
        assert_eq!(HotKeys::default().property().1, "-");
    }
}
