//! Deletes a group's expired objects: after this node has committed a checkpoint, and while it cannot write.
//!
//! A full store commits nothing, so waiting for the next commit would leave it full.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringfleet_proto::control::durability::GroupEvent;
use ringfleet_store::StoreError;

use super::context::{Context, Source};

/// Between two collections that no commit has caused.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Failures in a row before operators are told. S3 fails some requests in normal operation.
const FAILURES_TOLERATED: u32 = 1;
/// The longest pause between two collections of topics.
const TOPICS_PAUSE_MAX: Duration = Duration::from_secs(300);

pub(super) async fn run(context: Arc<Context>) {
    let (env, store) = (&context.common.env, &context.common.store);
    let (mut commits, mut failures) = (context.retained.subscribe(), 0_u32);
    loop {
        let has_committed = env.timeout(RETRY_AFTER, commits.changed()).await.is_ok();
        if !(has_committed || failures > 0 || context.cannot_write()) {
            continue;
        }
        let retained = commits.borrow_and_update().clone();
        let current = if has_committed { None } else { context.ask(GroupEvent::Poll).await };
        let current = current.and_then(|progress| Some((progress.retained, progress.details?)));
        let collected = match current.filter(|(_, details)| details.prefix == context.prefix) {
            Some((retained, details)) => store.collect_below(&context.prefix, &retained, details.settled_below).await,
            None => store.collect(&retained).await,
        };
        if let Err(error) = &collected {
            tracing::warn!(group = context.group, %error, "some expired objects stay in the store");
            context.count(|metrics| metrics.errors += 1);
        }
        // A damaged checkpoint stops collections only until it has expired.
        let outage = collected.err().filter(|error| matches!(error, StoreError::Unavailable { .. }));
        failures = if outage.is_some() { failures.saturating_add(1) } else { 0 };
        let problem = outage.filter(|_| failures > FAILURES_TOLERATED);
        context.set_problem(Source::Cleanup, problem.map(|error| format!("expired objects pile up: {error}")));
    }
}

/// Deletes the expired objects of topics after commits of this node. A folder's listing grows with all that its topics retain, so the
/// pause is 100 times as long as the last collection.
pub(super) async fn run_topics(context: Arc<Context>) {
    let (env, store, mut commits) = (&context.common.env, &context.common.store, context.retained.subscribe());
    while commits.changed().await.is_ok() {
        let oldest = commits.borrow_and_update().first().cloned();
        let Some(oldest) = oldest.filter(|_| context.common.has_topics.load(Ordering::Relaxed)) else { continue };
        let began = env.now();
        match store.collect_topics(&oldest).await {
            // That checkpoint has expired meanwhile.
            Err(StoreError::Missing { .. }) => continue,
            Err(error) => {
                tracing::warn!(group = context.group, %error, "some expired objects of topics stay in the store");
                context.count(|metrics| metrics.errors += 1);
            }
            Ok(_) => {}
        }
        env.sleep((env.now().saturating_since(began) * 100).clamp(RETRY_AFTER, TOPICS_PAUSE_MAX)).await;
    }
}
