//! Writes a journal stream, one segment at a time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_proto::control::durability::StreamRef;
use ringfleet_proto::durable::JournalRecord;
use ringfleet_store::{JournalWriter, StoreError};
use tokio::sync::mpsc;

use super::Outcome;
use super::context::{Attempts, Context, Formats, Source};

/// A write that takes longer is shown as a problem while it goes on.
const SLOW: Duration = Duration::from_secs(2);

pub(super) async fn write(
    context: Arc<Context>,
    stream: StreamRef,
    mut segments: mpsc::UnboundedReceiver<Vec<JournalRecord>>,
) {
    let attempts = Attempts::new(&context, Source::Journal);
    noting_slowness(&context, context.check_store(&stream.prefix, attempts)).await;
    let mut writer = context.common.store.journal(&stream);
    let mut formats = Formats::default();
    while let Some(records) = segments.recv().await {
        if formats.forms.is_none() || records.iter().any(|record| record.envelopes.may_have_long()) {
            formats.refresh(&context).await;
            formats.forms.into_iter().for_each(|forms| writer.pack(forms));
        }
        let began = context.common.env.now();
        let is_sealed = !append(&context, &mut writer, &records).await;
        if is_sealed {
            tracing::warn!(group = context.group, stream = stream.id, "the journal stream was sealed by a recovery");
        } else {
            let messages: u64 = records.iter().map(|record| record.envelopes.messages() as u64).sum();
            let write_ns = context.common.env.now().saturating_since(began).as_nanos() as u64;
            context.count(|metrics| {
                metrics.journal_messages += messages;
                metrics.journal_segments += 1;
                metrics.journal_write_ns += write_ns;
            });
        }
        // The frames that they refer to are freed here, not by the agent's loop.
        drop(records);
        context.finish(Outcome::Appended { stream: stream.clone(), bytes: (!is_sealed).then(|| writer.last_bytes()) });
    }
}

async fn noting_slowness<T>(context: &Context, operation: impl Future<Output = T>) -> T {
    let mut operation = pin!(operation);
    if let Ok(result) = context.common.env.timeout(SLOW, &mut operation).await {
        return result;
    }
    let reason = format!("the store is slow: a journal write has taken more than {SLOW:?}");
    context.set_problem(Source::Journal, Some(reason));
    operation.await
}

/// Retries until the records are durable. Returns false if the stream is sealed.
async fn append(context: &Context, writer: &mut JournalWriter, records: &[JournalRecord]) -> bool {
    let mut attempts = Attempts::new(context, Source::Journal);
    loop {
        match noting_slowness(context, writer.append(records)).await {
            Ok(_) => return true,
            Err(StoreError::Sealed { .. }) => return false,
            Err(error) => attempts.failed(&error).await,
        }
    }
}
