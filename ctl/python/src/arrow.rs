//! The Arrow PyCapsule interface, which PyArrow, pandas, Polars and DuckDB share. Buffers are not copied.

use std::ffi::{CStr, c_long, c_ulong};

use arrow_array::ffi_stream::{FFI_ArrowArrayStream, RecordBatchStreamReader};
use arrow_array::{RecordBatch, RecordBatchIterator, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::PyCapsule;

use crate::error::Kind;
use crate::exit::OpenStream;

const STREAM: &CStr = c"arrow_array_stream";
const EXITING: &str = "the program is exiting";

/// Takes the stream out of the result of `__arrow_c_stream__`.
#[allow(unsafe_code)]
pub fn import(capsule: &Bound<'_, PyCapsule>) -> PyResult<Stream> {
    let open = OpenStream::admit().ok_or_else(|| Kind::Invalid.because(EXITING))?;
    let stream = capsule.pointer_checked(Some(STREAM))?.cast::<FFI_ArrowArrayStream>();
    // SAFETY: the interface reserves this name for a capsule that owns an `ArrowArrayStream`, and `capsule` keeps it alive.
    // `from_raw` leaves a released stream behind, so the capsule's destructor does not release it again.
    let reader = unsafe { RecordBatchStreamReader::from_raw(stream.as_ptr()) };
    let reader = reader.map_err(|error| Kind::Invalid.because(format!("reading the table: {error}")))?;
    Ok(Stream { reader, open })
}

/// A program's stream. Reading or dropping it, or dropping one of its batches, may attach the thread: drop the batches first.
pub struct Stream {
    reader: RecordBatchStreamReader,
    /// It is dropped after the reader.
    open: OpenStream,
}

impl Iterator for Stream {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        let refusal = || Some(Err(ArrowError::ExternalError(EXITING.into())));
        self.open.read(|| self.reader.next()).unwrap_or_else(refusal)
    }
}

impl RecordBatchReader for Stream {
    fn schema(&self) -> SchemaRef {
        self.reader.schema()
    }
}

/// A thread that calls a stream's producer, by Python's number for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ReadingThread(c_ulong);

#[allow(unsafe_code)]
impl ReadingThread {
    pub fn current() -> Self {
        // SAFETY: it only returns the calling thread's number, and needs no attachment.
        Self(unsafe { ffi::PyThread_get_thread_ident() })
    }

    /// Raises `SystemExit` in the producer, if that runs Python.
    pub fn interrupt(self, _: Python<'_>) {
        // SAFETY: the calling thread is attached, and the exception's type is static.
        unsafe { ffi::PyThreadState_SetAsyncExc(self.0 as c_long, ffi::PyExc_SystemExit) };
    }
}

#[pyclass(frozen, module = "ringfleet._native")]
pub struct Batches {
    pub schema: SchemaRef,
    pub batches: Vec<RecordBatch>,
}

#[pymethods]
impl Batches {
    fn __len__(&self) -> usize {
        self.batches.iter().map(RecordBatch::num_rows).sum()
    }

    fn columns(&self) -> Vec<String> {
        self.schema.fields().iter().map(|field| field.name().clone()).collect()
    }

    fn stream<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        let reader = RecordBatchIterator::new(self.batches.clone().into_iter().map(Ok), self.schema.clone());
        PyCapsule::new_with_value(py, FFI_ArrowArrayStream::new(Box::new(reader)), STREAM)
    }
}
