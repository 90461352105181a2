//! Parquet files in a store as a destination.
//!
//! A file is named by its topic's ID, the timeline of its messages and its first offset. It has no holes, and is created only if that name
//! is free. So the last file says where to resume, and two processes that write at once cannot both store a message.

use std::sync::Arc;
use std::time::Duration;

use arrow_array::{ArrayRef, RecordBatch, StringArray, TimestampMillisecondArray, UInt64Array};
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;
use ringfleet_client::topics::TopicInfo;
use ringfleet_env::{Env, Instant};
use ringfleet_records::arrow::BatchBuilder;
use ringfleet_store::{Location, Store, StoreError};

use super::Destination;
use super::event::{Event, Form, Id, Position};
use super::folders::{FileName, Folders, NULLS_MARK, remove_unfinished};
use crate::failure::{Failure, Outcome};
use crate::manifest::Parquet;
use crate::run::Context;

const INTERVAL_DEFAULT: Duration = Duration::from_secs(60);
const ROWS_DEFAULT: usize = 1_000_000;
/// A file is built in memory, and ends at about this size.
const FILE_BYTES: usize = 64 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct Files {
    env: Env,
    folders: Folders,
    has_envelope: bool,
    interval: Duration,
    rows_max: usize,
    stored: u64,
    open: Option<File>,
}

struct File {
    writer: ArrowWriter<Vec<u8>>,
    name: FileName,
    next: u64,
    due: Instant,
}

impl Files {
    pub(super) async fn open(context: &Context<'_>, spec: &Parquet, form: &Form, topic: &TopicInfo) -> Outcome<Self> {
        let failure = |error| match error {
            StoreError::Unavailable { .. } | StoreError::Missing { .. } => {
                Failure::transient("opening the store", error)
            }
            _ => Failure::fatal("opening the store", error),
        };
        let store = spec.store.as_ref().or(context.options.store.as_ref()).filter(|store| *store != "none");
        let store =
            store.ok_or_else(|| Failure::fatal("finding the store", "set parquet.store, or RINGFLEET_STORE"))?;
        let location: Location = store.parse().map_err(failure)?;
        let backend = location.backend().map_err(failure)?;
        // It refuses a store that ignores conditional writes. Other programs read the files, so they are never encrypted.
        Store::prepare(context.env, backend.clone()).await.map_err(failure)?;
        if let Location::Folder(root) = location {
            let path = root.join(context.names().folder(topic.id));
            context.env.run_blocking(move || remove_unfinished(&path)).await;
        }
        let (folders, stored) = Folders::open(context.env, backend, context.names(), topic).await?;
        Ok(Self {
            env: context.env.clone(),
            folders,
            has_envelope: form.has_envelope,
            interval: spec.interval.unwrap_or(INTERVAL_DEFAULT),
            rows_max: spec.rows_max.map_or(ROWS_DEFAULT, usize::from),
            stored,
            open: None,
        })
    }
}

impl Destination for Files {
    const NAME: &'static str = "the store";

    fn stored(&self) -> u64 {
        self.stored
    }

    async fn write(&mut self, events: &[Event]) -> Outcome<usize> {
        let unencodable = |error| Failure::fatal("encoding Parquet", error);
        let (Position { topic_id, timeline, offset }, first) = (events[0].stored_at(), &events[0].description);
        let has_envelope = self.has_envelope;
        let columns = batch(&events[..1], has_envelope).map_err(unencodable)?.schema();
        let (folder, columns) = self.folders.place(&columns, has_envelope);
        let name = FileName { folder, topic_id, timeline, first: offset };
        if self.open.as_ref().is_some_and(|file| FileName { first: file.next, ..file.name } != name) {
            self.flush().await?;
        }
        let room = self.rows_max - self.open.as_ref().map_or(0, |file| (file.next - file.name.first) as usize);
        let shared = (first.schema.digest, first.key_type, timeline);
        let is_alike =
            |it: &&Event| (it.description.schema.digest, it.description.key_type, it.stored_at().timeline) == shared;
        let count = events.iter().take(room).take_while(is_alike).count();
        let mut append = || -> Result<bool, BoxError> {
            let batch = batch(&events[..count], has_envelope)?.project(&Vec::from_iter(0..columns))?;
            let mut file = match self.open.take() {
                Some(file) => file,
                None => {
                    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
                    let writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties))?;
                    File { writer, name, next: name.first, due: self.env.now() + self.interval }
                }
            };
            file.writer.write(&batch)?;
            file.next += count as u64;
            let bytes = file.writer.bytes_written() + file.writer.in_progress_size();
            self.open = Some(file);
            Ok(count == room || bytes >= FILE_BYTES)
        };
        if append().map_err(unencodable)? {
            self.flush().await?;
        }
        Ok(count)
    }

    fn due(&self) -> Option<Instant> {
        self.open.as_ref().map(|file| file.due)
    }

    async fn flush(&mut self) -> Outcome {
        let Some(File { writer, name, next, .. }) = self.open.take() else { return Ok(()) };
        let bytes = self.env.run_blocking(move || writer.into_inner()).await;
        let bytes = bytes.map_err(|error| Failure::fatal("encoding Parquet", error))?;
        self.folders.create(name, bytes).await?;
        self.stored = next;
        Ok(())
    }
}

/// The columns of an export. The envelope is where each message came from, and last its ID. All events have the columns of the first.
fn batch(events: &[Event], has_envelope: bool) -> Result<RecordBatch, BoxError> {
    let first = &events[0].description;
    let mut builder = BatchBuilder::new(&first.schema.layout, first.key_type.has_texts());
    for event in events {
        builder.push(event.key, event.key().text.as_deref(), &event.message)?;
    }
    let (fields, positions) = (builder.finish(), || events.iter().map(Event::stored_at));
    let times = TimestampMillisecondArray::from_iter_values(events.iter().map(|it| it.timestamp.wall_ms() as i64));
    let more: [(&str, ArrayRef); 4] = [
        ("_offset", Arc::new(UInt64Array::from_iter_values(positions().map(|position| position.offset)))),
        ("_time", Arc::new(times.with_timezone("UTC"))),
        ("_set", Arc::new(StringArray::from_iter_values(events.iter().map(|event| &*event.description.set)))),
        ("_id", Arc::new(StringArray::from_iter_values(positions().map(|position| Id::Stored(position).to_string())))),
    ];
    let more = more.into_iter().filter(|_| has_envelope).map(|(name, column)| {
        let mut name = name.to_owned();
        while fields.column_by_name(&name).is_some() {
            name.insert(0, '_');
        }
        (name, column, false)
    });
    let own = fields.schema_ref().fields().iter().zip(fields.columns());
    let own = own.map(|(field, column)| (field.name().clone(), column.clone(), field.is_nullable()));
    let mut batch = RecordBatch::try_from_iter_with_nullable(own.chain(more))?;
    batch.schema_metadata_mut().insert(NULLS_MARK.to_owned(), "true".to_owned());
    Ok(batch)
}
