//! Notices objects that vanish under a running group, and has a checkpoint of the live state replace them (C5).
//!
//! One node scans the last checkpoint and the journal. Each writer also checks the end of its own stream, which leaves no gap.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringfleet_proto::control::durability::{GroupEvent, StreamRef};
use ringfleet_store::StoreError;

use super::context::{Context, Source};

/// The bounds of the time between two scans.
const PAUSE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(300));
/// Within those bounds, a pause is this many times as long as the scan before it.
const PAUSE_FACTOR: u32 = 100;
const POLL: Duration = Duration::from_millis(100);

/// What this node is to look at.
#[derive(Clone, Debug, Default)]
pub(super) struct Duty {
    /// Whether it scans for the whole group. Nobody does during a recovery, which reads everything anyway.
    pub scans_group: bool,
    /// Its open stream, from the last checkpoint on.
    pub stream: Option<StreamRef>,
    /// The id of the stream that it last wrote to, and how many segments that has.
    pub written: (u64, u64),
}

impl Duty {
    pub(super) fn count_segment(&mut self, stream: u64) {
        self.written = (stream, if self.written.0 == stream { self.written.1 + 1 } else { 1 });
    }
}

pub(super) async fn run(context: Arc<Context>) {
    let (env, mut pause, mut seen) = (&context.common.env, PAUSE.0, 0);
    loop {
        env.sleep(pause).await;
        let (began, committed) = (env.now(), context.committed.load(Ordering::Relaxed));
        // A checkpoint proves its own objects, so only one that has lasted a pause is scanned.
        let lasting = Some(committed).filter(|&id| std::mem::replace(&mut seen, id) == id && id > 0);
        let found = look(&context, lasting).await;
        pause = (env.now().saturating_since(began) * PAUSE_FACTOR).clamp(PAUSE.0, PAUSE.1);
        match found {
            Ok(Some(object)) => replace(&context, committed, &object).await,
            Ok(None) => {}
            // Writes report an outage.
            Err(error) => tracing::debug!(group = context.group, %error, "the store was not scanned"),
        }
    }
}

/// The key of an object that has vanished.
async fn look(context: &Context, checkpoint: Option<u64>) -> Result<Option<String>, StoreError> {
    let (store, duty) = (context.common.store.without_retries(), context.duty.borrow().clone());
    if duty.scans_group
        && let Some(object) = store.restore_identity().await?
    {
        context.note_vanished(&object);
    }
    let Some(checkpoint) = checkpoint else { return Ok(None) };
    if duty.scans_group
        && let Some(object) = store.vanished(&context.prefix, checkpoint).await?
    {
        return Ok(Some(object));
    }
    match duty.stream.filter(|stream| stream.id == duty.written.0) {
        Some(stream) => store.vanished_tail(&stream, duty.written.1).await,
        None => Ok(None),
    }
}

/// Asks for a checkpoint, and shows a problem until one has committed.
async fn replace(context: &Context, checkpoint: u64, object: &str) {
    let Some(progress) = context.report(GroupEvent::JournalLong).await else { return };
    // Retention may have deleted it after a commit that the view has yet to show.
    if progress.retained.last().is_none_or(|last| last.id != checkpoint) {
        return;
    }
    context.note_vanished(object);
    let problem =
        format!("object {object} has vanished from the store; a crash before the next checkpoint would lose state");
    context.set_problem(Source::Scan, Some(problem));
    while context.committed.load(Ordering::Relaxed) == checkpoint {
        context.common.env.sleep(POLL).await;
    }
    context.set_problem(Source::Scan, None);
}
