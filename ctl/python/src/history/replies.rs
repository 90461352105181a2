//! The replies to the labels of a backfill. They arrive in any order, and are read in the order of the rows.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Mutex;

use arrow_array::RecordBatch;
use pyo3::prelude::*;
use ringfleet_proto::control::TypeReport;
use ringfleet_records::Layout;
use ringfleet_records::arrow::BatchBuilder;

use super::invalid;
use super::sorted::unstorable;
use crate::arrow::Batches;
use crate::error::{Error, Kind, Result};
use crate::pending::lock;

/// The rows of one batch of the result, so that a `u16` tells them apart.
const BATCH_ROWS: usize = 1 << 16;

/// The replies of one batch, in any order. Each follows the number of its row in the batch.
#[derive(Clone, Default)]
struct Bucket {
    spilled: Vec<Range<u64>>,
    held: Vec<u8>,
}

pub struct Replies {
    /// The kind and size of every reply.
    message: Option<(u16, usize)>,
    rows: usize,
    buckets: Vec<Bucket>,
    held_bytes: usize,
    /// Beyond this, the buckets go to a temporary file without a name.
    memory_bytes: usize,
    file: Option<File>,
    file_bytes: u64,
}

pub fn unanswered(row: usize) -> Error {
    Kind::Actor.because(format!("label {} got no reply, or another message than other labels", row + 1))
}

impl Replies {
    pub fn new(rows: usize, memory_bytes: usize) -> Self {
        let buckets = vec![Bucket::default(); rows.div_ceil(BATCH_ROWS).max(1)];
        Self { message: None, rows, buckets, held_bytes: 0, memory_bytes, file: None, file_bytes: 0 }
    }

    #[inline]
    pub fn push(&mut self, row: usize, kind: u16, reply: &[u8]) -> Result<()> {
        if *self.message.get_or_insert((kind, reply.len())) != (kind, reply.len()) {
            return Err(unanswered(row));
        }
        let held = &mut self.buckets[row / BATCH_ROWS].held;
        if held.capacity() == 0 && self.rows * (2 + reply.len()) <= self.memory_bytes {
            held.reserve_exact(self.rows.min(BATCH_ROWS) * (2 + reply.len()));
        }
        held.extend_from_slice(&(row as u16).to_le_bytes());
        held.extend_from_slice(reply);
        self.held_bytes += 2 + reply.len();
        if self.held_bytes > self.memory_bytes { self.spill().map_err(unstorable) } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = self.file.take().map_or_else(tempfile::tempfile, Ok)?;
        for bucket in self.buckets.iter_mut().filter(|bucket| !bucket.held.is_empty()) {
            let (held, start) = (std::mem::take(&mut bucket.held), self.file_bytes);
            file.write_all_at(&held, start)?;
            self.file_bytes += held.len() as u64;
            bucket.spilled.push(start..self.file_bytes);
        }
        (self.file, self.held_bytes) = (Some(file), 0);
        Ok(())
    }

    /// Without labels, the result has the columns of the message `likely`.
    pub fn finish(mut self, ty: &TypeReport, likely: Option<u16>) -> Result<Answers> {
        if self.file.is_some() {
            self.spill().map_err(unstorable)?;
        }
        let kind = self.message.map(|it| it.0).or(likely);
        let message = ty.replies.iter().chain(&ty.handles).find(|message| Some(message.kind) == kind);
        let layout = Layout::of_message(ty, message.ok_or_else(|| invalid("the handler of the labels never replies"))?);
        Ok(Answers { layout, unread: Mutex::new((0, self)) })
    }

    /// Builds a batch, and frees its replies.
    fn take(&mut self, number: usize, layout: &Layout) -> Result<RecordBatch> {
        let Bucket { spilled, mut held } = std::mem::take(&mut self.buckets[number]);
        if let Some(file) = &self.file {
            for place in spilled {
                let start = held.len();
                held.resize(start + (place.end - place.start) as usize, 0);
                file.read_exact_at(&mut held[start..], place.start).map_err(unstorable)?;
            }
        }
        let mut in_order: Vec<&[u8]> = vec![&[]; BATCH_ROWS.min(self.rows - number * BATCH_ROWS)];
        for entry in held.chunks_exact(2 + self.message.map_or(0, |it| it.1)) {
            in_order[usize::from(u16::from_le_bytes([entry[0], entry[1]]))] = &entry[2..];
        }
        let mut builder = BatchBuilder::new(layout, false);
        builder.extend(&in_order).map_err(invalid)?;
        let without_key = Vec::from_iter(1..builder.schema().fields().len());
        builder.finish().project(&without_key).map_err(invalid)
    }
}

/// The reply to every label. There is at least one batch, and each is read once.
#[pyclass(frozen, module = "ringfleet._native")]
pub struct Answers {
    layout: Layout,
    /// With the number of the next batch.
    unread: Mutex<(usize, Replies)>,
}

impl Answers {
    /// Up to so many of the next batches, if there is one.
    pub fn take(&self, count: usize) -> Result<Option<Batches>> {
        let mut unread = lock(&self.unread);
        let numbers = unread.0..unread.1.buckets.len().min(unread.0.saturating_add(count));
        unread.0 = numbers.end;
        let batches = numbers.map(|number| unread.1.take(number, &self.layout)).collect::<Result<Vec<_>>>()?;
        let schema = batches.first().map(RecordBatch::schema);
        Ok(schema.map(|schema| Batches { schema, batches }))
    }
}

#[pymethods]
impl Answers {
    /// The next batch, or None at the end.
    fn read(&self, py: Python<'_>) -> PyResult<Option<Batches>> {
        Ok(py.detach(|| self.take(1))?)
    }
}
