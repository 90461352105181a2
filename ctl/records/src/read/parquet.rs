//! Parquet, one record batch at a time. Only the wanted columns are decoded.

use std::fs::File;

use ::parquet::arrow::ProjectionMask;
use ::parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use arrow_array::RecordBatchReader;

use super::{Column, Place, Table};
use crate::arrow::{Binding, Cursor};
use crate::cell::Cell;
use crate::error::{Error, ErrorKind};
use crate::rows::Row;

const BATCH_ROWS: usize = 8192;

pub(super) struct Parquet {
    batches: ParquetRecordBatchReader,
    binding: Binding,
    cursor: Cursor,
    row: u64,
    rows: u64,
}

fn corrupt(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Format, error)
}

impl Parquet {
    pub fn open(file: File, wanted: &[Column]) -> Result<Self, Error> {
        let builder = ParquetRecordBatchReaderBuilder::try_new(file);
        let builder = builder.map_err(|error| corrupt(error).at("it is truncated or not Parquet"))?;
        let rows = u64::try_from(builder.metadata().file_metadata().num_rows()).unwrap_or(0);
        let mask = ProjectionMask::roots(builder.parquet_schema(), Binding::new(builder.schema(), wanted)?.roots());
        let batches = builder.with_projection(mask).with_batch_size(BATCH_ROWS).build().map_err(corrupt)?;
        let binding = Binding::new(&batches.schema(), wanted)?;
        Ok(Self { batches, binding, cursor: Cursor::default(), row: 0, rows })
    }
}

impl Row for Parquet {
    fn cell(&self, column: usize) -> Result<Cell<'_>, Error> {
        self.cursor.cell(column)
    }
}

impl Table for Parquet {
    fn advance(&mut self) -> Result<bool, Error> {
        self.row += 1;
        while !self.cursor.advance() {
            let Some(batch) = self.batches.next() else { return Ok(false) };
            self.cursor = self.binding.cursor(&batch.map_err(corrupt)?)?;
        }
        Ok(true)
    }

    fn place(&self) -> Place {
        Place::Row(self.row)
    }

    fn is_buffered(&self) -> bool {
        true
    }

    fn fraction(&self) -> Option<f64> {
        Some((self.row as f64 / self.rows.max(1) as f64).min(1.0))
    }
}
