//! Parquet files in a store as a destination.
//!
//! A file is named by its topic's ID and timeline and its first offset, has no holes, and is created only if that name is free. So the
//! last file says where to resume, and two processes that write at once cannot both store a message.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::{ArrayRef, BinaryArray, RecordBatch, StringArray, TimestampMillisecondArray, UInt64Array};
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::metadata::ParquetMetaDataReader;
use parquet::file::properties::WriterProperties;
use ringfleet_client::topics::TopicInfo;
use ringfleet_env::{Env, Instant};
use ringfleet_records::Layout;
use ringfleet_records::arrow::BatchBuilder;
use ringfleet_store::{Backend, BackendFuture, Location, PutMode, Store, StoreError};

use super::Destination;
use super::event::{Event, Shape};
use crate::failure::{Failure, Outcome};
use crate::manifest::Parquet;
use crate::run::Context;

const INTERVAL_DEFAULT: Duration = Duration::from_secs(60);
const ROWS_DEFAULT: usize = 1_000_000;
/// A file is built in memory, and ends at about this size.
const FILE_BYTES: usize = 64 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct Files {
    env: Env,
    backend: Arc<dyn Backend>,
    /// The start of every file's key.
    prefix: String,
    interval: Duration,
    rows_max: usize,
    stored: u64,
    open: Option<File>,
}

struct File {
    writer: ArrowWriter<Vec<u8>>,
    shape: Arc<Shape>,
    first: u64,
    next: u64,
    due: Instant,
}

impl Destination for Files {
    type Spec = Parquet;
    const NAME: &'static str = "the store";

    async fn open(context: &Context<'_>, spec: &Parquet, topic: &TopicInfo) -> Outcome<Self> {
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
        let folder = format!("sinks/{}", context.name);
        if let Location::Folder(root) = location {
            let path = root.join(&folder);
            context.env.run_blocking(move || remove_unfinished(&path)).await;
        }
        let mut files = Self {
            env: context.env.clone(),
            backend,
            prefix: format!("{folder}/{:x}-{:x}-", topic.id, topic.timeline),
            interval: spec.interval.unwrap_or(INTERVAL_DEFAULT),
            rows_max: spec.rows_max.map_or(ROWS_DEFAULT, usize::from),
            stored: 0,
            open: None,
        };
        files.stored = files.find_end(&folder, topic).await?;
        Ok(files)
    }

    fn stored(&self) -> u64 {
        self.stored
    }

    async fn write(&mut self, events: &[Event]) -> Outcome<usize> {
        let Event { record, shape } = &events[0];
        if self.open.as_ref().is_some_and(|file| file.next != record.offset || !file.shape.has_columns_of(shape)) {
            self.flush().await?;
        }
        let room = self.rows_max - self.open.as_ref().map_or(0, |file| (file.next - file.first) as usize);
        let count = events.iter().take(room).take_while(|event| event.shape.has_columns_of(shape)).count();
        let mut append = || -> Result<bool, BoxError> {
            let batch = batch(&events[..count])?;
            let mut file = match self.open.take() {
                Some(file) => file,
                None => {
                    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
                    let writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties))?;
                    let (first, due) = (record.offset, self.env.now() + self.interval);
                    File { writer, shape: shape.clone(), first, next: first, due }
                }
            };
            file.writer.write(&batch)?;
            file.next += count as u64;
            let bytes = file.writer.bytes_written() + file.writer.in_progress_size();
            self.open = Some(file);
            Ok(count == room || bytes >= FILE_BYTES)
        };
        if append().map_err(|error| Failure::fatal("encoding Parquet", error))? {
            self.flush().await?;
        }
        Ok(count)
    }

    fn due(&self) -> Option<Instant> {
        self.open.as_ref().map(|file| file.due)
    }

    async fn flush(&mut self) -> Outcome {
        let Some(File { writer, first, next, .. }) = self.open.take() else { return Ok(()) };
        let bytes = self.env.run_blocking(move || writer.into_inner()).await;
        let bytes = bytes.map_err(|error| Failure::fatal("encoding Parquet", error))?;
        let key = format!("{}{first:020}.parquet", self.prefix);
        self.request("writing", &key, self.backend.put(&key, bytes.into(), PutMode::Create)).await?;
        self.stored = next;
        Ok(())
    }
}

impl Files {
    async fn request<T>(&self, action: &str, key: &str, request: BackendFuture<'_, T>) -> Outcome<T> {
        let done = self.env.timeout(REQUEST_TIMEOUT, request).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        done.map_err(|error| Failure::transient(format_args!("{action} {key} in the store"), error))
    }

    /// The offset after the last file. After a restore, those of earlier timelines count as far as the topic still has their messages.
    async fn find_end(&self, folder: &str, topic: &TopicInfo) -> Outcome<u64> {
        let of_topic = format!("{folder}/{:x}-", topic.id);
        let parse = |key: &str| {
            let (timeline, first) = key.strip_prefix(&of_topic)?.strip_suffix(".parquet")?.split_once('-')?;
            Some((u64::from_str_radix(timeline, 16).ok()?, (first.parse::<u64>().ok()?, key.to_owned())))
        };
        let (mut after, mut lasts) = (of_topic.clone(), BTreeMap::new());
        loop {
            let mut page = self.request("listing", folder, self.backend.list_page(folder, &after)).await?;
            lasts.extend(page.keys.iter().filter_map(|key| parse(key)));
            match page.keys.pop() {
                Some(key) if !page.is_last && key.starts_with(&of_topic) => after = key,
                _ => break,
            }
        }
        let mut end = 0;
        for (timeline, (first, key)) in lasts {
            let bytes = self.request("reading", &key, self.backend.get(&key, None)).await?;
            let footer = ParquetMetaDataReader::new().parse_and_finish(&bytes);
            let footer = footer.map_err(|error| Failure::fatal(format_args!("reading {key} in the store"), error))?;
            let next = first.saturating_add(footer.file_metadata().num_rows().unsigned_abs());
            end = topic.resume_at(timeline, next).unwrap_or(0).max(end);
        }
        Ok(end)
    }
}

/// A killed process leaves `NAME.parquet#1`, at which readers of the whole folder would fail.
fn remove_unfinished(folder: &Path) {
    for entry in folder.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let staged = name.to_str().and_then(|name| name.rsplit_once(".parquet#"));
        if staged.is_some_and(|(_, number)| number.parse::<u32>().is_ok()) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// The columns of an export, and then where each message came from. All events have the columns of the first.
fn batch(events: &[Event]) -> Result<RecordBatch, BoxError> {
    let (shape, no_fields) = (&events[0].shape, Layout::of_fields(&[], 0));
    let layout = shape.message.as_ref().map_or(&no_fields, |(_, layout)| layout);
    let mut builder = BatchBuilder::new(layout, shape.key_type.has_texts());
    for Event { record, .. } in events {
        builder.push(record.key, record.key_text.as_deref(), &record.message)?;
    }
    let (fields, records) = (builder.finish(), || events.iter().map(|event| &event.record));
    let times = TimestampMillisecondArray::from_iter_values(records().map(|it| it.timestamp.wall_ms() as i64));
    let mut more: Vec<(&str, ArrayRef)> = vec![
        ("_offset", Arc::new(UInt64Array::from_iter_values(records().map(|record| record.offset)))),
        ("_time", Arc::new(times.with_timezone("UTC"))),
        ("_set", Arc::new(StringArray::from_iter_values(records().map(|record| &*record.set)))),
    ];
    if shape.message.is_none() {
        more.push(("_bytes", Arc::new(BinaryArray::from_iter_values(records().map(|record| &record.message)))));
    }
    let names = fields.schema_ref().fields().iter().map(|field| field.name().as_str());
    let columns = names.zip(fields.columns().iter().cloned()).chain(more);
    Ok(RecordBatch::try_from_iter_with_nullable(columns.map(|(name, column)| (name, column, false)))?)
}
