//! Tells from Arrow batches, and actor state into them.

use std::sync::Arc;

use arrow_array::RecordBatchReader;
use arrow_array::ffi_stream::RecordBatchStreamReader;
use pyo3::prelude::*;
use ringfleet_abi::SetId;
use ringfleet_client::{Export, Tell};
use ringfleet_config::by_name::NamedSet;
use ringfleet_config::keys;
use ringfleet_records::arrow::{BatchBuilder, BatchEncoder};
use ringfleet_records::{KeyForm, Layout, Rows};
use tokio::sync::Mutex;

use crate::arrow::Batches;
use crate::connection::Cluster;
use crate::error::{Error, Kind, Result};
use crate::pending::{Output, Pending, env};

/// Rows that are encoded at a time.
const CHUNK_ROWS: usize = 4096;
/// An exported batch ends with the first chunk of a shard that takes it beyond this.
const EXPORT_BATCH_BYTES: usize = 4 << 20;

/// Sends one message per row and waits until all are handled. At a bad row it stops, with exactly the rows before it sent.
pub async fn tell(
    cluster: &Cluster,
    set: &NamedSet,
    message: &str,
    mut reader: RecordBatchStreamReader,
    (key_column, form): (&str, KeyForm),
) -> Result<usize> {
    let (kind, layout) = set.handled(message)?;
    let encoder = BatchEncoder::new(&layout, &reader.schema(), key_column, &set.keys(form));
    let mut encoder = encoder.map_err(|error| Kind::Invalid.because(error))?;
    let (mut rows, mut sent) = (Rows::new(), 0);
    let bad_row = |cause: &dyn ToString, sent| -> Error {
        Kind::Invalid.because(format!("{}; the {sent} rows before it were sent", cause.to_string()))
    };
    loop {
        // The producer may block, or take the GIL.
        let batch;
        (batch, reader) = env().run_blocking(move || (reader.next(), reader)).await;
        let Some(batch) = batch else { break };
        let batch = batch.map_err(|error| bad_row(&error, sent))?;
        for start in (0..batch.num_rows()).step_by(CHUNK_ROWS) {
            rows.clear();
            let chunk = batch.slice(start, CHUNK_ROWS.min(batch.num_rows() - start));
            let failure = encoder.encode(&chunk, &mut rows).err();
            let (named, refusal) = keys::name_rows(&cluster.session, set.id(), &rows, cluster.timeout).await;
            let tells: Vec<_> =
                rows.iter().take(named).map(|(key, payload)| Tell { set: set.id(), key, kind, payload }).collect();
            env().timeout(cluster.timeout, cluster.session.tell_many(&tells)).await.map_err(|_| {
                let most = sent + tells.len();
                Kind::UnknownOutcome
                    .because(format!("the cluster stayed busy; the first {sent} to {most} rows are queued"))
            })??;
            sent += tells.len();
            if let Some(Error { kind, message }) = refusal.map(Error::from) {
                return Err(Error { kind, ..bad_row(&message, sent) });
            }
            if let Some(cause) = failure {
                return Err(bad_row(&cause, sent));
            }
            // Lets Ctrl-C and cancellation in, even if the window never fills.
            tokio::task::yield_now().await;
        }
    }
    cluster.flush().await?;
    Ok(sent)
}

#[pyclass(frozen, module = "ringfleet._native")]
pub struct Exporter(Arc<Mutex<Progress>>);

struct Progress {
    export: Export,
    builder: BatchBuilder,
    state_bytes: usize,
    /// The set, if its keys are texts.
    texts_of: Option<SetId>,
    cluster: Arc<Cluster>,
}

impl Exporter {
    pub async fn start(cluster: &Arc<Cluster>, set: &str) -> Result<Self> {
        let set = cluster.set(set, cluster.timeout).await?.readable()?;
        let layout = Layout::of_state(&set.ty);
        let export = cluster.session.export(set.id(), cluster.timeout)?;
        let (builder, state_bytes) = (BatchBuilder::new(&layout, set.key_type.has_texts()), layout.bytes());
        let (texts_of, cluster) = (set.key_type.has_texts().then(|| set.id()), cluster.clone());
        Ok(Self(Arc::new(Mutex::new(Progress { export, builder, state_bytes, texts_of, cluster }))))
    }
}

#[pymethods]
impl Exporter {
    /// The next batch, or all that remain. It has no rows at the end.
    fn read(&self, everything: bool) -> Pending {
        let progress = self.0.clone();
        Pending::new(async move {
            let Progress { export, builder, state_bytes, texts_of, cluster } = &mut *progress.lock().await;
            let mut batches = Vec::new();
            while let Some(states) = export.next().await? {
                let mut texts = Vec::new();
                if let Some(set) = *texts_of {
                    let keys: Vec<u64> = states.iter().map(|row| row.key).collect();
                    let found = cluster.session.key_texts(set, &keys, cluster.timeout).await;
                    texts = found.map_err(|error| Kind::Stream.because(error))?;
                }
                for (at, row) in states.iter().enumerate() {
                    let text = texts.get(at).and_then(Option::as_deref);
                    let state = row.state.get(..*state_bytes).unwrap_or(row.state);
                    builder.push(row.key, text, state).map_err(|error| Kind::Stream.because(error))?;
                }
                if builder.len() * (*state_bytes + size_of::<u64>()) >= EXPORT_BATCH_BYTES {
                    batches.push(builder.finish());
                    if !everything {
                        break;
                    }
                }
            }
            if batches.is_empty() || !builder.is_empty() {
                batches.push(builder.finish());
            }
            Ok(Output::of(Batches { schema: builder.schema(), batches }))
        })
    }
}
