//! Keys and states to record batches.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::builder::{BooleanBuilder, StringBuilder};
use arrow_array::cast::AsArray;
use arrow_array::types as t;
use arrow_array::{ArrayRef, ListArray, MapArray, PrimitiveArray, RecordBatch, StructArray, make_array};
use arrow_buffer::{MutableBuffer, NullBuffer, OffsetBuffer};
use arrow_schema::{Field, FieldRef, Fields, Schema, SchemaRef};
use ringfleet_control::Scalar;

use super::keys::KeyBuilder;
use super::zones::Offsets;
use crate::calendar::TimeKind;
use crate::decode::View;
use crate::error::MessageError;
use crate::floats;
use crate::layout::{Kind, Layout};

/// So many rows stay in the cache from their first column to their last.
const CACHED_ROWS: usize = 128;

/// Collects states or messages into record batches.
///
/// The first column is the key, a `UInt64` or a string, named by [`Layout::key_column`], unless the layout is [keyed](Layout::keyed).
/// Enums and 128-bit integers are strings, narrow floats are `Float32`, and arrays, vectors and sets are lists.
/// A `datetime` is in UTC, and its offset is in a further column after all fields.
#[derive(Debug)]
pub struct BatchBuilder {
    layout: Layout,
    keys: KeyBuilder,
    len: usize,
    columns: Vec<Column>,
    offsets: Vec<Offsets>,
    schema: SchemaRef,
}

impl BatchBuilder {
    /// For rows of this layout, whose keys are numbers or texts.
    #[must_use]
    pub fn new(layout: &Layout, text_keys: bool) -> Self {
        let mut columns = columns_of(layout);
        let (keys, key_fields) = KeyBuilder::new(layout, text_keys);
        let (fields, _) = finish_all(layout, &mut columns);
        let mut offsets = Offsets::of(layout);
        let all = key_fields.into_iter().map(Arc::new).chain(fields.iter().map(marked));
        let schema = Schema::new(all.chain(offsets.iter_mut().map(|it| Arc::new(it.finish().0))).collect::<Fields>());
        Self { layout: layout.clone(), keys, len: 0, columns, offsets, schema: Arc::new(schema) }
    }

    /// The schema of every batch.
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Adds a row. A text key without a `name` spells its hash. Bytes after the last field are ignored.
    pub fn push(&mut self, key: u64, name: Option<&str>, bytes: &[u8]) -> Result<(), MessageError> {
        let bytes = &self.layout.readable(bytes)?;
        self.keys.push(key, name);
        self.len += 1;
        push_all(&self.layout, &mut self.columns, bytes);
        self.offsets.iter_mut().for_each(|offsets| offsets.push(bytes));
        Ok(())
    }

    /// Whether a row of so many bytes has all fields.
    #[must_use]
    pub fn takes(&self, bytes: usize) -> bool {
        self.layout.check(bytes).is_ok()
    }

    /// Adds rows with the key 0, a column at a time. If one is too short, none is added.
    pub fn extend(&mut self, rows: &[&[u8]]) -> Result<(), MessageError> {
        self.layout.check(rows.iter().map(|row| row.len()).min().unwrap_or(usize::MAX))?;
        if !self.layout.summaries.is_empty() {
            return rows.iter().try_for_each(|row| self.push(0, None, row));
        }
        for (field, column) in self.layout.fields.iter().zip(&mut self.columns) {
            if let Column::Numbers(buffer, _) = column {
                buffer.reserve(rows.len() * field.range().len());
            }
        }
        for some in rows.chunks(CACHED_ROWS) {
            for (field, column) in self.layout.fields.iter().zip(&mut self.columns) {
                column.extend(field, some);
            }
            for row in some {
                self.keys.push(0, None);
                self.offsets.iter_mut().for_each(|offsets| offsets.push(row));
            }
        }
        self.len += rows.len();
        Ok(())
    }

    /// The rows since the last batch.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns those rows and starts the next batch.
    pub fn finish(&mut self) -> RecordBatch {
        let mut arrays = self.keys.finish();
        arrays.extend(finish_all(&self.layout, &mut self.columns).1);
        arrays.extend(self.offsets.iter_mut().map(|offsets| offsets.finish().1));
        self.len = 0;
        RecordBatch::try_new(self.schema(), arrays).expect("the schema was made from these columns")
    }
}

#[derive(Debug)]
enum Column {
    /// Little-endian numbers, as in the rows, and the function that types them.
    Numbers(MutableBuffer, fn(MutableBuffer) -> ArrayRef),
    Bool(BooleanBuilder),
    Text(StringBuilder),
    List {
        lengths: Vec<usize>,
        items: Box<Column>,
        /// Whether the items are the entries of a dict whose keys are never null.
        is_map: bool,
    },
    /// With whether each row has a value.
    Optional(Vec<bool>, Box<Column>),
    Struct {
        layout: Layout,
        len: usize,
        members: Vec<Column>,
    },
}

fn columns_of(layout: &Layout) -> Vec<Column> {
    layout.fields.iter().map(|field| Column::new(&field.kind)).collect()
}

fn push_all(layout: &Layout, columns: &mut [Column], bytes: &[u8]) {
    for (field, column) in layout.fields.iter().zip(columns) {
        column.push(&field.kind, &bytes[field.range()]);
    }
}

fn finish_all(layout: &Layout, columns: &mut [Column]) -> (Fields, Vec<ArrayRef>) {
    let arrays: Vec<ArrayRef> = columns.iter_mut().map(Column::finish).collect();
    let describe = |(field, array): (&crate::layout::Field, &ArrayRef)| {
        Field::new(&field.name, array.data_type().clone(), is_optional(&field.kind))
    };
    (layout.fields.iter().zip(&arrays).map(describe).collect(), arrays)
}

/// Marks the column of an optional field, for Python's `to_pandas`. Other columns are nullable too, such as all those of replies.
fn marked(field: &FieldRef) -> FieldRef {
    if !field.is_nullable() {
        return field.clone();
    }
    Arc::new(Field::clone(field).with_metadata(HashMap::from([("ringfleet.optional".to_owned(), "true".to_owned())])))
}

fn is_optional(kind: &Kind) -> bool {
    matches!(kind, Kind::Optional { .. })
}

fn numbers<T: t::ArrowPrimitiveType>() -> Column {
    Column::Numbers(MutableBuffer::new(0), |bytes| Arc::new(PrimitiveArray::<T>::new(bytes.into(), None)))
}

impl Column {
    fn new(kind: &Kind) -> Self {
        match kind {
            Kind::Number(Scalar::U8) => numbers::<t::UInt8Type>(),
            Kind::Number(Scalar::U16) => numbers::<t::UInt16Type>(),
            Kind::Number(Scalar::U32) => numbers::<t::UInt32Type>(),
            Kind::Number(Scalar::U64) => numbers::<t::UInt64Type>(),
            Kind::Number(Scalar::I8) => numbers::<t::Int8Type>(),
            Kind::Number(Scalar::I16) => numbers::<t::Int16Type>(),
            Kind::Number(Scalar::I32) => numbers::<t::Int32Type>(),
            Kind::Number(Scalar::I64) => numbers::<t::Int64Type>(),
            Kind::Number(Scalar::F32) | Kind::Narrow(_) => numbers::<t::Float32Type>(),
            Kind::Number(Scalar::F64) => numbers::<t::Float64Type>(),
            Kind::Number(Scalar::U128 | Scalar::I128) | Kind::Enum { .. } | Kind::Text { .. } => {
                Self::Text(StringBuilder::new())
            }
            Kind::Bool => Self::Bool(BooleanBuilder::new()),
            Kind::Array { element, .. } | Kind::Vector { element, .. } => {
                Self::List { lengths: Vec::new(), items: Box::new(Self::new(element)), is_map: false }
            }
            Kind::Set(vector) => Self::new(vector),
            Kind::Dict(vector) => {
                let mut list = Self::new(vector);
                if let Self::List { is_map, .. } = &mut list {
                    *is_map = !vector.parts().flat_map(Kind::parts).next().is_some_and(is_optional);
                }
                list
            }
            Kind::Optional { value, .. } => Self::Optional(Vec::new(), Box::new(Self::new(value))),
            Kind::Time(TimeKind::DateTime) => Self::Numbers(MutableBuffer::new(0), |bytes| {
                Arc::new(PrimitiveArray::<t::TimestampMicrosecondType>::new(bytes.into(), None).with_timezone("UTC"))
            }),
            Kind::Time(TimeKind::Date) => numbers::<t::Date32Type>(),
            Kind::Time(TimeKind::Duration) => numbers::<t::DurationMicrosecondType>(),
            Kind::Struct(layout) | Kind::Tuple(layout) => {
                Self::Struct { layout: layout.clone(), len: 0, members: columns_of(layout) }
            }
        }
    }

    fn extend(&mut self, field: &crate::layout::Field, rows: &[&[u8]]) {
        let start = field.range().start;
        match (self, &field.kind) {
            (Self::Numbers(buffer, _), Kind::Number(Scalar::U64 | Scalar::I64 | Scalar::F64)) => {
                let word = |row: &[u8]| row[start..].first_chunk().map_or(0, |bytes| u64::from_ne_bytes(*bytes));
                buffer.extend(rows.iter().copied().map(word));
            }
            (Self::Numbers(buffer, _), Kind::Number(Scalar::U8)) => buffer.extend(rows.iter().map(|row| row[start])),
            (other, kind) => rows.iter().for_each(|row| other.push(kind, &row[field.range()])),
        }
    }

    fn push(&mut self, kind: &Kind, bytes: &[u8]) {
        match self {
            Self::Numbers(buffer, _) => match kind {
                Kind::Narrow(format) => buffer.push(floats::value(format, bytes)),
                Kind::Time(TimeKind::DateTime) => buffer.extend_from_slice(&bytes[..8]),
                _ => buffer.extend_from_slice(bytes),
            },
            Self::Bool(values) => values.append_value(bytes[0] != 0),
            Self::Text(values) => values.append_value(kind.view(bytes).to_plain()),
            Self::Optional(present, values) => {
                let value = kind.required();
                present.push(bytes[value.bytes()] != 0);
                values.push(value, &bytes[..value.bytes()]);
            }
            Self::List { lengths, items, .. } => {
                if let View::List(list) | View::Set(list) | View::Dict(list) = kind.view(bytes) {
                    lengths.push(list.iter().len());
                    list.iter().for_each(|bytes| items.push(list.element, bytes));
                }
            }
            Self::Struct { layout, len, members } => {
                *len += 1;
                push_all(layout, members, bytes);
            }
        }
    }

    fn finish(&mut self) -> ArrayRef {
        match self {
            Self::Numbers(buffer, typed) => typed(std::mem::replace(buffer, MutableBuffer::new(0))),
            Self::Bool(values) => Arc::new(values.finish()),
            Self::Text(values) => Arc::new(values.finish()),
            Self::Optional(present, values) => {
                let nulls = Some(NullBuffer::from(std::mem::take(present)));
                let array = values.finish().to_data().into_builder().nulls(nulls).build();
                make_array(array.expect("each row was pushed to both"))
            }
            Self::List { lengths, items, is_map } => {
                let (has_nulls, offsets) =
                    (matches!(**items, Self::Optional(..)), OffsetBuffer::from_lengths(lengths.drain(..)));
                let items = items.finish();
                if *is_map {
                    let entry = Arc::new(Field::new("entries", items.data_type().clone(), false));
                    return Arc::new(MapArray::new(entry, offsets, items.as_struct().clone(), None, false));
                }
                Arc::new(ListArray::new(
                    Arc::new(Field::new_list_field(items.data_type().clone(), has_nulls)),
                    offsets,
                    items,
                    None,
                ))
            }
            Self::Struct { layout, len, members } => {
                let (fields, arrays) = finish_all(layout, members);
                let array = StructArray::try_new_with_length(fields, arrays, None, std::mem::take(len));
                Arc::new(array.expect("each row was pushed to every member"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_control::FieldReport;

    use super::*;

    #[test]
    fn rows_that_are_added_together_give_the_batch_of_single_rows() {
        let field =
            |name: &str, scalar, count, offset_bytes| FieldReport { name: name.into(), scalar, count, offset_bytes };
        let fields = [field("a", Scalar::I64, 0, 0), field("b", Scalar::U32, 0, 8), field("c", Scalar::U16, 2, 12)];
        let [mut together, mut single] = [(); 2].map(|()| BatchBuilder::new(&Layout::of_fields(&fields, 16), false));
        let bytes = Vec::from_iter(0..51_u8);
        let rows = Vec::from_iter(bytes.chunks(17));
        assert!(together.extend(&[rows[0], &bytes[..15]]).is_err());
        together.extend(&rows).unwrap();
        rows.iter().for_each(|row| single.push(0, None, row).unwrap());
        assert_eq!(together.finish(), single.finish());
    }
}
