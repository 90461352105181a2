//! The record batches of an upload, within limits. A few bytes of Arrow can stand for billions of values.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;

use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch};
use arrow_flight::decode::{DecodedFlightData, DecodedPayload, FlightDataDecoder};
use arrow_flight::error::FlightError;
use arrow_flight::{FlightData, FlightDescriptor};
use arrow_schema::{DataType, SchemaRef};
use futures_util::{FutureExt, StreamExt, future};
use ringfleet_env::Env;
use ringfleet_gateway::{ApiError, ApiResult, Code, Shared};
use tonic::{Status, Streaming};

use crate::outbox::SILENCE_MAX;

/// The values of one cell, with those of nested lists. No message has room for nearly as many.
const CELL_VALUES_MAX: usize = 1 << 20;

pub struct Batches {
    pub schema: SchemaRef,
    env: Env,
    decoder: FlightDataDecoder,
}

impl Batches {
    /// Reads up to the schema.
    pub async fn open(shared: &Shared, mut messages: Streaming<FlightData>) -> ApiResult<(FlightDescriptor, Self)> {
        let (env, bytes_max) = (&shared.env, shared.options.grpc.as_ref().map_or(0, |grpc| grpc.flight_bytes_max));
        let first = env.timeout(SILENCE_MAX, messages.message()).await.map_err(|_| silent())?;
        let mut first = first.map_err(|status| refusal(status.into()))?.unwrap_or_default();
        let descriptor = first.flight_descriptor.take().unwrap_or_default();
        let mut limits = Limits { bytes_max, dictionaries: HashMap::new() };
        // A message may carry nothing but a descriptor or metadata.
        let messages = futures_util::stream::iter([Ok(first)])
            .chain(messages)
            .filter(|message| future::ready(!message.as_ref().is_ok_and(|message| message.data_header.is_empty())))
            .map(move |message| Ok(limits.check(message?)?));
        let mut decoder = FlightDataDecoder::new(messages);
        match decode(env, &mut decoder).await? {
            Some(DecodedPayload::Schema(schema)) => Ok((descriptor, Self { schema, env: env.clone(), decoder })),
            _ => Err(Code::BadRequest.because("an upload starts with a descriptor and a schema")),
        }
    }

    pub async fn read(&mut self) -> ApiResult<Option<RecordBatch>> {
        let batch = match decode(&self.env, &mut self.decoder).await? {
            None => return Ok(None),
            Some(DecodedPayload::RecordBatch(batch)) => batch,
            Some(_) => {
                return Err(Code::BadRequest.because("an upload has one schema, and then record batches"));
            }
        };
        match batch.columns().iter().position(|column| widest_cell(column) > CELL_VALUES_MAX) {
            None => Ok(Some(batch)),
            Some(at) => {
                let column = self.schema.field(at).name();
                Err(Code::TooLarge.because(format!("column `{column}` has lists of over {CELL_VALUES_MAX} values")))
            }
        }
    }
}

async fn decode(env: &Env, decoder: &mut FlightDataDecoder) -> ApiResult<Option<DecodedPayload>> {
    // Arrow panics on some malformed messages. The decoder is not used after an error.
    let next = env.timeout(SILENCE_MAX, AssertUnwindSafe(decoder.next()).catch_unwind()).await.map_err(|_| silent())?;
    let next = next.map_err(|_| Code::BadRequest.because("a message is not valid Arrow IPC"))?;
    Ok(next.transpose().map_err(refusal)?.map(|DecodedFlightData { payload, .. }| payload))
}

fn silent() -> ApiError {
    Code::RequestTimeout.because(format!("no record batch has arrived for {SILENCE_MAX:?}"))
}

fn refusal(error: FlightError) -> ApiError {
    match error {
        FlightError::Tonic(status) if status.code() == tonic::Code::OutOfRange => {
            let advice = "send smaller record batches, or raise --max-flight-mib";
            Code::TooLarge.because(format!("{} ({advice})", status.message()))
        }
        FlightError::Tonic(status) => Code::BadRequest.because(format!("reading the upload: {}", status.message())),
        other => Code::BadRequest.because(format!("a message is not valid Arrow IPC: {other}")),
    }
}

/// What is checked before a message is decoded.
struct Limits {
    bytes_max: usize,
    /// The bytes of each dictionary, which the decoder keeps and deltas extend.
    dictionaries: HashMap<i64, usize>,
}

impl Limits {
    fn check(&mut self, message: FlightData) -> Result<FlightData, Status> {
        let limit = self.bytes_max;
        // The decoder reports an invalid header.
        let Ok(header) = arrow_ipc::root_as_message(&message.data_header) else {
            return Ok(message);
        };
        let dictionary = header.header_as_dictionary_batch();
        if let Some(batch) = header.header_as_record_batch().or_else(|| dictionary?.data()) {
            if batch.compression().is_some() {
                return Err(Status::invalid_argument("compressed record batches are not supported"));
            }
            // Nulls and empty structs take no bytes.
            let lengths = batch.nodes().into_iter().flatten().map(|node| node.length() as usize);
            if lengths.fold(0, usize::saturating_add) > limit {
                return Err(Status::out_of_range(format!("a record batch has more than {limit} values")));
            }
        }
        if let Some(dictionary) = dictionary {
            let bytes = self.dictionaries.entry(dictionary.id()).or_default();
            *bytes =
                message.data_header.len() + message.data_body.len() + if dictionary.isDelta() { *bytes } else { 0 };
            if self.dictionaries.values().sum::<usize>() > limit {
                return Err(Status::out_of_range(format!("the dictionaries have more than {limit} bytes")));
            }
        }
        Ok(message)
    }
}

/// At least the number of values in any one cell of the array.
fn widest_cell(array: &dyn Array) -> usize {
    let times = |items: Option<usize>, values: &dyn Array| items.unwrap_or(0).saturating_mul(widest_cell(values));
    let values = match array.data_type() {
        DataType::List(_) => times(array.as_list::<i32>().offsets().lengths().max(), array.as_list::<i32>().values()),
        DataType::LargeList(_) => {
            times(array.as_list::<i64>().offsets().lengths().max(), array.as_list::<i64>().values())
        }
        DataType::FixedSizeList(_, size) => times(usize::try_from(*size).ok(), array.as_fixed_size_list().values()),
        DataType::Struct(_) => {
            array.as_struct().columns().iter().map(|member| widest_cell(member)).fold(0, usize::saturating_add)
        }
        DataType::Dictionary(..) => widest_cell(array.as_any_dictionary().values()),
        _ => 1,
    };
    values.max(1)
}
