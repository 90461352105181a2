//! Follows the key file and the store's key, and tells `ringfleet store encrypt` through the store how far this node is.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_env::Instant;
use ringfleet_store::{KeyReport, Store, StoreError};

use super::Common;
use super::context::{Context, Source};

const POLL: Duration = Duration::from_secs(1);
/// With one key and no plaintext there is nothing to switch to, so the store is asked only this often. Reports are repeated as often.
const REST: Duration = Duration::from_secs(60);

/// Runs until it is cancelled, for every store that the incarnation opens.
pub(super) async fn follow(common: Arc<Common>, incarnation: u64) {
    let (node, mut reported) = (common.shared.snapshot().node, BTreeMap::new());
    loop {
        let (stores, mut problem) = (common.stores.borrow().clone(), None);
        for (id, store) in stores {
            let store = store.without_retries();
            let reloaded = store.reload_keys().await;
            // Writes report an outage.
            if let Err(error) = report(&common, &store, (&node, incarnation), reported.entry(id).or_default()).await {
                tracing::debug!(%error, "the store's key was not checked");
            }
            problem = problem.or(reloaded.and(store.check_keys()).err());
        }
        let problem = problem.map(|error| error.to_string());
        common.key_problem.send_if_modified(|known| std::mem::replace(known, problem.clone()) != problem);
        let key = common.store.writing_key();
        common.shared.update(|snapshot| snapshot.store_key = key.map(String::from));
        common.env.sleep(POLL).await;
    }
}

async fn report(
    common: &Common,
    store: &Store,
    (node, incarnation): (&str, u64),
    reported: &mut Option<(KeyReport, Instant)>,
) -> Result<(), StoreError> {
    let now = common.env.now();
    let is_known = |report: &KeyReport| reported.as_ref().is_some_and(|(last, at)| last == report && now < *at + REST);
    let before = store.key_report();
    if before.keys.len() > 1 || before.plaintext || before.writing.is_none() || !is_known(&before) {
        store.follow_key().await?;
    }
    let report = store.key_report();
    if !is_known(&report) {
        store.write_key_report(node, incarnation, &report).await?;
        *reported = Some((report, now));
    }
    Ok(())
}

/// Shows what is wrong with the keys as a problem of the group.
pub(super) async fn show_problem(context: Arc<Context>) {
    let mut problem = context.common.key_problem.subscribe();
    loop {
        context.set_problem(Source::Keys, problem.borrow_and_update().clone());
        if problem.changed().await.is_err() {
            return;
        }
    }
}
