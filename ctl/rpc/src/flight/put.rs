//! `DoPut`: one tell per row, in order. Whatever ends an upload, the rows sent are a prefix of it, and the caller is told its length.

use std::pin::pin;
use std::time::Duration;

use arrow_flight::flight_descriptor::DescriptorType;
use arrow_flight::{FlightData, FlightDescriptor, PutResult};
use ringfleet_gateway::batch::Upload;
use ringfleet_gateway::{ApiResult, Code, Shared};
use ringfleet_records::arrow::BatchEncoder;
use ringfleet_records::{Encoder, Rows};
use serde::Deserialize;
use tonic::{Status, Streaming};

use super::Many;
use super::batches::Batches;
use crate::dispatch::Admitted;
use crate::outbox::{self, Outbox};
use crate::status::status_after;

/// Rows that are encoded and sorted at a time, unless their payloads exceed [`CHUNK_BYTES`].
const CHUNK_ROWS: usize = 32 << 10;
const CHUNK_BYTES: usize = 1 << 20;
/// How long an upload goes on during a shutdown. The rest of the gateway's 20 s is for its last rows to be handled.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(8);
const DESCRIPTOR: &str = r#"the descriptor must be the path SET, MESSAGE or the command {"set": ..., "message": ...}"#;

/// What the descriptor says.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Target {
    set: String,
    message: String,
    key_column: Option<String>,
    #[serde(default)]
    key_columns: Vec<String>,
    key_form: Option<String>,
}

impl Target {
    fn of(descriptor: &FlightDescriptor) -> ApiResult<Self> {
        match (descriptor.r#type(), &descriptor.path[..]) {
            (DescriptorType::Path, [set, message]) => Ok(Self {
                set: set.clone(),
                message: message.clone(),
                key_column: None,
                key_columns: Vec::new(),
                key_form: None,
            }),
            (DescriptorType::Cmd, _) => serde_json::from_slice(&descriptor.cmd)
                .map_err(|error| Code::BadRequest.because(format!("{DESCRIPTOR}: {error}"))),
            _ => Err(Code::BadRequest.because(DESCRIPTOR)),
        }
    }
}

/// The task goes on if the caller hangs up, so that what was queued keeps its place among the batches until it is handled.
pub fn start(admitted: Admitted, messages: Streaming<FlightData>) -> Many<PutResult> {
    let env = admitted.call.shared.env.clone();
    outbox::spawn(&env, 1, |outbox| async move { run(&admitted, messages, &outbox).await })
}

async fn run(admitted: &Admitted, messages: Streaming<FlightData>, outbox: &Outbox<PutResult>) -> Result<(), Status> {
    let mut call = admitted.call.clone();
    let opening = async {
        let (descriptor, batches) = Batches::open(&call.shared, messages).await?;
        let target = Target::of(&descriptor)?;
        call.set_key_form(target.key_form.as_deref().unwrap_or("auto"))?;
        call.restart_timeout();
        if target.key_column.is_some() && !target.key_columns.is_empty() {
            return Err(Code::BadRequest.because("the descriptor may have key_column or key_columns, not both"));
        }
        let key_columns = Vec::from_iter(target.key_column.into_iter().chain(target.key_columns));
        ApiResult::Ok((Upload::open(&call, &target.set, &target.message).await?, batches, key_columns))
    };
    let (mut upload, batches, key_columns) = opening.await.map_err(|error| admitted.fail(&error))?;
    let sending = send(&call.shared, &mut upload, batches, &key_columns);
    let (cause, count) = (sending.await.err(), upload.count());

    let summary = upload.finish().await.map_err(|mut error| {
        error.message += &format!("; the first {count} rows were sent, and no others");
        if let Some(cause) = &cause {
            error.message += &format!(", because: {}", cause.message);
        }
        admitted.fail(&error)
    })?;
    // The queue has room for this, so it fails only if nobody is left to tell.
    let _ = outbox.send(PutResult { app_metadata: summary.to_json().to_string().into() }).await;
    if let Some(cause) = cause {
        admitted.observation.count(cause.code.name());
        return Err(status_after(count, &cause));
    }
    // Most callers never read the result, so it is not enough to count failures there.
    if let Some(first) = summary.failures.first() {
        let cause = format!("all {count} rows were sent, and {} failed, such as: {}", summary.failed, first.message);
        return Err(admitted.fail(&Code::HandlerFailed.because(cause)));
    }
    if summary.has_dropped_most() {
        let advice = "the set's topic `.skipped` has the rows that faulted";
        let cause = format!("all {count} rows were sent, and {} were skipped; {advice}", summary.failed);
        return Err(admitted.fail(&Code::HandlerFailed.because(cause)));
    }
    admitted.observation.count("ok");
    Ok(())
}

async fn send(shared: &Shared, upload: &mut Upload, mut batches: Batches, key_columns: &[String]) -> ApiResult<()> {
    let mut stopping = pin!(async {
        shared.stopped().await;
        shared.env.sleep(SHUTDOWN_GRACE).await;
    });
    let stopped = || Code::Unavailable.because("the gateway is stopping");
    let encoder = Encoder::keyed(&upload.layout, key_columns, "key", &upload.keys);
    let encoder = encoder.and_then(|encoder| BatchEncoder::of(encoder, &batches.schema));
    let mut encoder = encoder.map_err(|error| Code::BadRequest.because(error))?;
    let (mut rows, chunk_rows) = (Rows::new(), (CHUNK_BYTES / upload.layout.bytes().max(1)).clamp(1, CHUNK_ROWS));
    loop {
        let batch = tokio::select! {
            biased;
            () = &mut stopping => return Err(stopped()),
            batch = batches.read() => batch?,
        };
        let Some(batch) = batch else { return Ok(()) };
        // An empty batch is sent too, so that such batches cannot keep an upload open after its token is revoked.
        for start in (0..batch.num_rows().max(1)).step_by(chunk_rows) {
            rows.clear();
            let encoded = encoder.encode(&batch.slice(start, chunk_rows.min(batch.num_rows() - start)), &mut rows);
            tokio::select! {
                biased;
                () = &mut stopping => return Err(stopped()),
                sent = upload.send(&rows) => sent?,
            }
            encoded.map_err(|error| Code::BadRequest.because(error))?;
            // Lets other calls in, even if the session's window never fills.
            tokio::task::yield_now().await;
        }
    }
}
