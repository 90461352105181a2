//! Parquet as databases, Spark and pandas write it.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::{self as a, ArrayRef, RecordBatch};
use arrow_schema::Schema;
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::data_type::{DataType, FixedLenByteArrayType, Int96, Int96Type};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use super::*;

/// A file with the column `v`, which has this Arrow metadata, and with these notes in its footer.
fn file_with(values: ArrayRef, metadata: &[(&str, &str)], notes: Vec<KeyValue>) -> Vec<u8> {
    let metadata: HashMap<String, String> =
        metadata.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    let field = arrow_schema::Field::new("v", values.data_type().clone(), true).with_metadata(metadata);
    let ids: ArrayRef = Arc::new(a::UInt8Array::from(vec![1; values.len()]));
    let schema = Schema::new(vec![arrow_schema::Field::new("id", ids.data_type().clone(), false), field]);
    let batch = RecordBatch::try_new(Arc::new(schema), vec![ids, values]).unwrap();
    let properties = WriterProperties::builder().set_compression(Compression::BROTLI(Default::default()));
    let properties = properties.set_key_value_metadata(Some(notes)).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties)).unwrap();
    writer.write(&batch).unwrap();
    writer.into_inner().unwrap()
}

fn file(values: impl a::Array + 'static) -> Vec<u8> {
    file_with(Arc::new(values), &[], Vec::new())
}

/// A file without Arrow's schema, with an `id` of 1 and then this column.
fn plain_file<T: DataType>(column: &str, values: &[T::T]) -> Vec<u8> {
    let schema = parse_message_type(&format!("message m {{ required int32 id; {column} }}")).unwrap();
    let mut writer = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Default::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut ids = group.next_column().unwrap().unwrap();
    ids.typed::<parquet::data_type::Int32Type>().write_batch(&vec![1; values.len()], None, None).unwrap();
    ids.close().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<T>().write_batch(values, None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.into_inner().unwrap()
}

fn keys_of(file: &[u8], column: &str) -> Result<Vec<u64>, Error> {
    let rows = encode_all(&Encoder::new(&layout(&[]), column, &keys())?, file, &Options::default())?;
    Ok(rows.iter().map(|(key, _)| key).collect())
}

/// The values of `column` in a field of this name and type.
fn values_of(file: &[u8], column: &str, field: &str, kind: Kind) -> Result<Value, Error> {
    let layout = layout(&[(field, kind)]);
    let mut encoder = Encoder::new(&layout, "id", &keys())?;
    encoder.rename(field, column)?;
    let rows = encode_all(&encoder, file, &Options::default())?;
    Ok(rows.iter().map(|(_, bytes)| layout.decode(bytes).unwrap()[field].clone()).collect())
}

#[test]
fn a_decimal_is_its_number() {
    let decimals = |values: &[i128], scale| {
        file(a::Decimal128Array::from(values.to_vec()).with_precision_and_scale(38, scale).unwrap())
    };
    assert_eq!(keys_of(&decimals(&[31_000_000_000, 0], 9), "v"), Ok(vec![31, 0]));
    assert!(keys_of(&decimals(&[315], 1), "v").unwrap_err().to_string().contains("`31.5` is not an exact integer"));
    let prices = decimals(&[1999, -5], 2);
    assert_eq!(values_of(&prices, "v", "x", Kind::Text { capacity: 8 }), Ok(json!(["19.99", "-0.05"])));
    assert_eq!(values_of(&prices, "v", "x", Kind::Number(Scalar::F64)), Ok(json!([19.99, -0.05])));
    let wide = a::Decimal256Array::from(vec![arrow_buffer::i256::from_i128(3100)]).with_precision_and_scale(76, 2);
    assert_eq!(keys_of(&file(wide.unwrap()), "v"), Ok(vec![31]));
}

#[test]
fn uuids_and_binary_text_are_the_keys_of_their_text() {
    let uuid = 0x0123_4567_89ab_4def_8000_0000_0000_00ff_u128.to_be_bytes().to_vec();
    let uuids = plain_file::<FixedLenByteArrayType>("required fixed_len_byte_array(16) v (UUID);", &[uuid.into()]);
    assert_eq!(keys_of(&uuids, "v"), Ok(vec![keys().parse("01234567-89ab-4def-8000-0000000000ff").unwrap()]));
    let card = b"4000123412341234".to_vec();
    let cards = plain_file::<FixedLenByteArrayType>("required fixed_len_byte_array(16) v;", &[card.into()]);
    assert_eq!(keys_of(&cards, "v"), Ok(vec![4_000_123_412_341_234]));
    let binary = |bytes: &[u8]| file(a::BinaryArray::from_vec(vec![bytes]));
    assert_eq!(values_of(&binary("Zoë".as_bytes()), "v", "x", Kind::Text { capacity: 8 }), Ok(json!(["Zoë"])));
    for bytes in [b"\xff\xfe", b"\x07\0"] {
        assert_eq!(
            keys_of(&binary(bytes), "v").unwrap_err().to_string(),
            "row 1, column `v`: binary data is not a key"
        );
    }
}

#[test]
fn int96_times_neither_wrap_nor_lose_their_nanoseconds() {
    const JULIAN_1970: i64 = 2_440_588;
    let days = [2_932_896, -719_162, 20_000];
    let times = days.map(|day: i64| Int96::from(vec![123_456_789, 0, (JULIAN_1970 + day) as u32]));
    for (schema, column) in [("required int96 v;", "v"), ("required group g { required int96 v; }", "g.v")] {
        let file = plain_file::<Int96Type>(schema, &times);
        let ms = values_of(&file, column, "at_ms", Kind::Number(Scalar::I64));
        assert_eq!(ms, Ok(json!(days.map(|day| day * 86_400_000 + 123))));
        assert!(values_of(&file, column, "at_ns", Kind::Number(Scalar::I64)).is_err());
        let ns = values_of(&file, column, "at_ns", Kind::Number(Scalar::I128)).unwrap();
        assert_eq!(ns[2], 1_728_000_000_123_456_789_i64);
    }
}

#[test]
fn a_pandas_period_is_its_start() {
    let start = |frequency: &str, count: i64| {
        let frequency = json!({ "freq": frequency }).to_string();
        let metadata = [("ARROW:extension:name", "pandas.period"), ("ARROW:extension:metadata", frequency.as_str())];
        let file = file_with(Arc::new(a::Int64Array::from(vec![count])), &metadata, Vec::new());
        values_of(&file, "v", "at_s", Kind::Number(Scalar::I64))
    };
    for (frequency, count) in [("Y-DEC", 55), ("Q-DEC", 220), ("M", 660), ("D", 20_089), ("h", 482_136)] {
        assert_eq!(start(frequency, count), Ok(json!([1_735_689_600])), "{frequency}");
    }
    assert_eq!(start("M", -1), Ok(json!([-31 * 86_400])));
    assert!(start("W-SUN", 1).unwrap_err().to_string().contains("to_timestamp()"));
}

#[test]
fn a_pandas_index_that_is_only_a_note_gets_advice() {
    let note = json!({ "index_columns": [{ "kind": "range", "name": "user", "start": 1, "stop": 2, "step": 1 }] });
    let file =
        file_with(Arc::new(a::Int8Array::from(vec![1])), &[], vec![KeyValue::new("pandas".into(), note.to_string())]);
    assert!(keys_of(&file, "user").unwrap_err().to_string().contains("reset_index()"));
    assert_eq!(keys_of(&file, "other").unwrap_err().kind(), ErrorKind::MissingColumn);
}

#[test]
fn the_row_groups_count_when_the_footer_disagrees() {
    let file = plain_file::<parquet::data_type::Int32Type>("required int32 v;", &[4, 5, 6]);
    // In Thrift: the 64-bit `num_rows` as a zigzag number, then the list of one row group.
    let count = file.windows(4).position(|bytes| bytes == [0x16, 6, 0x19, 0x1c]).unwrap() + 1;
    let with_count = |rows: u8| [&file[..count], &[rows * 2], &file[count + 1..]].concat();
    assert_eq!(keys_of(&with_count(0), "v"), Ok(vec![4, 5, 6]));
    assert_eq!(keys_of(&with_count(9), "v").unwrap_err().to_string(), "its footer counts 9 rows, but its row groups 3");
}
