//! The records in `fixtures/debezium` are Debezium's own: `tests/kafka/debezium/Capture.java`.

use super::*;
use crate::JsonEncoder;
use crate::calendar::TimeKind;

const MODES: [&str; 5] = ["adaptive", "connect", "isostring", "nanoseconds", "structured"];
const LONG: Kind = Kind::Number(Scalar::I64);
const DOUBLE: Kind = Kind::Number(Scalar::F64);

fn captured(name: &str) -> String {
    String::from_utf8(fixture(&format!("debezium/{name}"))).unwrap()
}

fn list(element: Kind) -> Kind {
    Kind::Vector { element: Box::new(element), capacity: 2, items_offset: 8 }
}

/// The value that one field takes from a column, or the error.
fn take(field: &str, kind: &Kind, column: &str, read: impl FnOnce(&Encoder) -> Result<Rows, Error>) -> Value {
    let layout = layout(&[(field, kind.clone())]);
    let mut encoder = Encoder::without_key(&layout).unwrap();
    encoder.rename(field, column).unwrap();
    read(&encoder).map_or_else(|error| error.to_string().into(), |rows| decoded(&layout, &rows)[0][1][field].clone())
}

fn binary(schema: &Schema, record: &[u8]) -> impl FnOnce(&Encoder) -> Result<Rows, Error> {
    move |encoder| {
        let mut rows = Rows::new();
        schema.decoder(&[0], encoder)?.decode(encoder, record, &mut rows).map(|()| rows)
    }
}

fn text(record: &str) -> impl FnOnce(&Encoder) -> Result<Rows, Error> {
    move |encoder| {
        let mut rows = Rows::new();
        JsonEncoder::new(encoder.clone()).encode(record, &mut rows).map(|()| rows)
    }
}

/// What a field takes from a column of the captured row, which must be the same in every format.
fn take_captured(mode: &str, field: &str, kind: &Kind, column: &str) -> Value {
    let (json, column) = (captured(&format!("{mode}.json")), format!("after.{column}"));
    let schema = Schema::parse(Language::Avro, &captured(&format!("{mode}.avsc")), &[]).unwrap();
    let value = take(field, kind, &column, binary(&schema, &fixture(&format!("debezium/{mode}.avro.bin"))));
    let file = |encoder: &Encoder| encode_all(encoder, json.as_bytes(), &Options::default());
    let reordered = serde_json::to_string_pretty(&serde_json::from_str::<Value>(&json).unwrap()).unwrap();
    for column in [column.clone(), format!("payload.{column}")] {
        assert_eq!(take(field, kind, &column, text(&json)), value, "{mode}: {column}");
        assert_eq!(take(field, kind, &column, text(&reordered)), value, "{mode}: {column}, indented");
        assert_eq!(take(field, kind, &column, file), value, "{mode}: {column}, in a file");
    }
    value
}

#[test]
fn a_row_of_postgresql_arrives_alike_in_every_mode_and_format() {
    let cases = [
        ("day", "it_s", LONG, json!(1_767_312_000)),
        ("clock", "it_ms", LONG, json!(3_723_456)),
        ("short_clock", "it_us", LONG, json!(3_723_456_000_i64)),
        ("zoned_clock", "it_ms", LONG, json!(82_923_456)),
        ("created", "it_ms", LONG, json!(1_767_225_600_123_i64)),
        ("short_created", "it_us", LONG, json!(-1_750_000)),
        ("short_created", "it_s", DOUBLE, json!(-1.75)),
        ("zoned", "it_us", LONG, json!(1_767_225_600_123_456_i64)),
        ("wait", "it_ms", LONG, json!(2_802_596_500_i64)),
        ("stamps", "it_s", list(LONG), json!([1_767_225_601])),
        ("id", "it", LONG, json!(7)),
        ("price", "it", DOUBLE, json!(-19.99)),
        ("ratio", "it", DOUBLE, json!(0.125)),
        ("prices", "it", list(DOUBLE), json!([0.49, 2.0])),
        ("mask", "it", LONG, json!(0b10_0011_0001)),
    ];
    for (column, field, kind, expected) in cases {
        for mode in MODES {
            assert_eq!(take_captured(mode, field, &kind, column), expected, "{mode}: {column}");
        }
        let numeric = take(field, &kind, &format!("after.{column}"), text(&captured("numeric.json")));
        assert_eq!(numeric, expected, "decimals as numbers: {column}");
    }
}

#[test]
fn a_field_without_a_unit_takes_a_time_as_it_is_written() {
    assert_eq!(take_captured("adaptive", "it", &LONG, "created"), 1_767_225_600_123_456_i64);
    assert_eq!(take_captured("adaptive", "it", &LONG, "day"), 20_455);
    assert_eq!(take_captured("adaptive", "it_ms", &Kind::Text { capacity: 16 }, "zoned_clock"), "23:02:03.456Z");
    assert_eq!(take_captured("structured", "it", &LONG, "zoned_clock.offsetSeconds"), 7200);
}

#[test]
fn a_time_that_is_null_or_infinite_is_refused() {
    let structured = captured("structured.json");
    let infinite = structured.replace(r#""specialValue":null"#, r#""specialValue":"POSITIVE_INFINITY""#);
    for (record, column) in [(&structured, "after.absent"), (&structured, "before.day"), (&infinite, "after.day")] {
        let error = take("it_ms", &LONG, column, text(record));
        assert!(error.as_str().is_some_and(|it| it.starts_with(&format!("member `{column}`"))), "{error}");
    }
}

#[test]
fn a_key_of_connect_is_its_one_column() {
    let keys = Keys::new(KeyForm::Auto, "t");
    assert_eq!(json_key(&keys, &captured("key.json")).unwrap().hash, 7);
    assert!(json_key(&keys, r#"{"id": 7, "shop": 8}"#).is_err());
    let (encoder, mut rows) = (Encoder::new(&layout(&[]), "after.id", &keys).unwrap(), Rows::new());
    JsonEncoder::new(encoder).encode(&captured("adaptive.json"), &mut rows).unwrap();
    assert_eq!(rows.row(0).0, 7);
}

#[test]
fn each_json_record_is_read_by_its_own_schema() {
    let record = |name: &str, value: &str| {
        let at = json!({ "field": "at_ms", "type": "int64", "name": format!("io.debezium.time.{name}") });
        let fields = json!([at, { "field": "payload", "type": "int64" }]);
        format!(r#"{{"schema":{{"type":"struct","fields":{fields}}},"payload":{{"at_ms":{value},"payload":1}}}}"#)
    };
    let layout = layout(&[("at_ms", LONG), ("payload", LONG)]);
    let (mut encoder, mut rows) = (JsonEncoder::new(Encoder::without_key(&layout).unwrap()), Rows::new());
    for text in [
        record("MicroTimestamp", "5000"),
        r#"{"payload": 1, "at_ms": 5, "schema": {}}"#.to_owned(),
        record("NanoTimestamp", "5000000"),
        record("MicroDuration", "5.0E3"),
    ] {
        encoder.encode(&text, &mut rows).unwrap();
    }
    assert_eq!(decoded(&layout, &rows), json!(vec![json!([0, { "at_ms": 5, "payload": 1 }]); 4]));
    assert_eq!(take("it", &LONG, "id", text(r#"{"schema": null, "payload": {"id": 5}}"#)), 5);
}

#[test]
fn types_convert_inside_a_list_of_records() {
    let kind = list(Kind::Struct(layout(&[("at_ms", LONG), ("price", DOUBLE)])));
    let (time, decimal) = ("io.debezium.time.MicroTimestamp", "org.apache.kafka.connect.data.Decimal");
    // Avro's own decimal has no negative scale.
    let avro = json!({ "type": "array", "items": { "type": "record", "name": "R", "fields": [
        { "name": "at_ms", "type": { "type": "long", "connect.name": time } },
        { "name": "price", "type": { "type": "bytes", "connect.name": decimal, "connect.parameters": { "scale": "-2" } } },
    ] } });
    let schema = Schema::parse(Language::Avro, &avro.to_string(), &[]).unwrap();
    let expected = json!([{ "at_ms": 3, "price": 4900.0 }]);
    assert_eq!(take("it", &kind, "value", binary(&schema, b"\x02\xf0\x2e\x021\0")), expected);
    let items = json!({ "fields": [
        { "field": "at_ms", "name": time }, { "field": "price", "name": decimal, "parameters": { "scale": "-2" } },
    ] });
    let schema = json!({ "fields": [{ "field": "it", "items": items }] });
    let record = json!({ "schema": schema, "payload": { "it": [{ "at_ms": 3000, "price": "MQ==" }] } }).to_string();
    assert_eq!(take("it", &kind, "it", text(&record)), expected);
    assert_eq!(take("it_us", &LONG, "it.0.at_ms", text(&record)), 3000);
}

#[test]
fn a_sink_writes_connects_types_in_their_units() {
    let field =
        |name: &str, ty: &str, kind: &str| json!({ "name": name, "type": { "type": ty, "connect.name": kind } });
    let fields = [
        field("at_ms", "long", "io.debezium.time.MicroTimestamp"),
        field("zoned_ms", "string", "io.debezium.time.ZonedTimestamp"),
    ];
    let avro = json!({ "type": "record", "name": "R", "fields": fields }).to_string();
    let schema = Schema::parse(Language::Avro, &avro, &[]).unwrap();
    let record = write(&schema, &json!({ "at_ms": 3, "zoned_ms": 1500 }), &[]).unwrap();
    assert_eq!(record, b"\xf0\x2e\x2c1970-01-01T00:00:01.5Z");
}

#[test]
fn avro_names_and_defaults_are_not_checked() {
    let place = r#"{"type": "record", "name": "1st place", "namespace": "my-db", "fields": [
        {"name": "side", "type": {"type": "enum", "name": "Side", "symbols": ["sell-short", "é"], "default": "none"}}]}"#;
    let order = r#"{"type": "record", "name": "my-db.public.order$", "doc": 1, "fields": [
        {"name": "note", "type": "string", "default": null},
        {"name": "unit-price", "type": ["int", "null"], "default": "x"},
        {"name": "at", "type": ["null", "my-db.1st place"], "default": {}}]}"#;
    // A reference may be a union, and two may define the same type.
    let imports = [("a".to_owned(), format!("[{place}]")), ("b".to_owned(), place.to_owned())];
    let (schema, record) = (Schema::parse(Language::Avro, order, &imports).unwrap(), b"\x02a\0\x0e\x02\0");
    assert_eq!(take("it", &LONG, "unit_price", binary(&schema, record)), 7);
    assert_eq!(take("it", &Kind::Text { capacity: 10 }, "at.side", binary(&schema, record)), "sell-short");
    let fields = json!({ "note": "a", "unit_price": 7, "at.side": "SellShort" });
    assert_eq!(write(&schema, &fields, &[]).unwrap(), record);

    for (text, cause) in [
        (order, "it has no type `my-db.1st place`"),
        (r#"{"type": "fixed", "name": "F", "size": -1}"#, "has no valid `size`"),
        (r#"["null", ["int"]]"#, "a union is a branch of a union"),
    ] {
        let error = Schema::parse(Language::Avro, text, &[]).unwrap_err().to_string();
        assert!(error.ends_with(cause), "{error}");
    }
}

#[test]
fn every_file_that_a_registry_has_built_in_is_imported() {
    let google = "CalendarPeriod:calendar_period Color:color Date:date DateTime:datetime DayOfWeek:dayofweek Decimal:decimal \
        Expr:expr Fraction:fraction Interval:interval LatLng:latlng Money:money Month:month PhoneNumber:phone_number \
        PostalAddress:postal_address Quaternion:quaternion TimeOfDay:timeofday";
    let google = google.split(' ').map(|it| format!("google.type.{}", it.replace(':', ":google/type/")));
    let confluent = ["confluent.type.Variant:confluent/type/variant", "confluent.Rule:confluent/meta"];
    for (ty, file) in
        Vec::from_iter(google.chain(confluent.map(str::to_owned))).iter().filter_map(|it| it.split_once(':'))
    {
        let text = format!("syntax = 'proto3'; import '{file}.proto'; message R {{ {ty} unread = 1; int64 id = 2; }}");
        let schema = Schema::parse(Language::Protobuf, &text, &[]).unwrap();
        assert_eq!(take("it", &LONG, "id", binary(&schema, b"\x10\x07")), 7, "{ty}");
    }
}

/// Confluent's converter is not to be had, so this schema follows its source.
#[test]
fn protobuf_of_connects_converter_has_options_without_their_import_and_debeziums_records() {
    let text = r#"syntax = "proto3"; package shop.public.orders; import "google/type/datetime.proto";
        message Envelope {
            Value after = 2;
            message Value {
                int32 small = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int16" }] }];
                VariableScaleDecimal ratio = 2; StructuredDate day = 3; google.type.DateTime at = 4;
                message VariableScaleDecimal { int32 scale = 1; bytes value = 2; }
                message StructuredDate { int32 year = 1; int32 month = 2; int32 day = 3; string specialValue = 4; }
            }
        }"#;
    let schema = Schema::parse(Language::Protobuf, text, &[]).unwrap();
    let read = |field, kind: &Kind, column, after: &[u8]| {
        take(field, kind, column, binary(&schema, &[&[0x12, after.len() as u8][..], after].concat()))
    };
    assert_eq!(read("it", &LONG, "after.small", b"\x08\x07"), 7);
    assert_eq!(read("it", &DOUBLE, "after.ratio", b"\x12\x05\x08\x03\x12\x01\x7d"), 0.125);
    assert_eq!(read("it_s", &LONG, "after.day", b"\x1a\x07\x08\xb2\x0f\x10\x01\x18\x02"), 86_400);
    // Two o'clock on 2 January 1970, a minute ahead of UTC and then in a named zone.
    assert_eq!(
        read("it_s", &LONG, "after.at", b"\x22\x0d\x08\xb2\x0f\x10\x01\x18\x02\x20\x02\x42\x02\x08\x3c"),
        93_540
    );
    let named = read("it_s", &LONG, "after.at", b"\x22\x10\x08\xb2\x0f\x10\x01\x18\x02\x20\x02\x4a\x05\x0a\x03CET");
    assert!(named.as_str().is_some_and(|it| it.contains("named zone")), "{named}");
}

#[test]
fn a_path_counts_the_messages_of_the_text() {
    let encoder = Encoder::without_key(&layout(&[("id", LONG)])).unwrap();
    let parse = |map: &str| {
        let text = format!("syntax = 'proto3'; package p; message A {{ {map} message B {{ int64 id = 1; }} }}");
        Schema::parse(Language::Protobuf, &text, &[]).unwrap()
    };
    let short = parse("map<string, string> m = 1;");
    assert_eq!(short.path_of(Some("B")), Ok(vec![0, 0]));
    assert!(short.decoder(&[0, 0], &encoder).is_ok() && short.decoder(&[0, 1], &encoder).is_ok());
    let spelt =
        parse("repeated MEntry m = 1; message MEntry { option map_entry = true; string key = 1; string value = 2; }");
    assert_eq!(spelt.path_of(Some("B")), Ok(vec![0, 1]));
    assert!(spelt.decoder(&[0, 0], &encoder).is_err() && spelt.decoder(&[0, 1], &encoder).is_ok());
}

#[test]
fn a_column_without_a_zone_gives_a_naive_datetime_in_every_mode_and_format() {
    let [datetime, date, duration] = [TimeKind::DateTime, TimeKind::Date, TimeKind::Duration].map(Kind::Time);
    let optional = Kind::Optional { value: Box::new(datetime.clone()), bytes: 24 };
    for (column, kind, expected) in [
        ("short_created", &datetime, json!("1969-12-31T23:59:58.250000")),
        ("stamps", &list(datetime.clone()), json!(["2026-01-01T00:00:01"])),
        ("zoned", &datetime, json!("2026-01-01T00:00:00.123456+00:00")),
        ("day", &datetime, json!("2026-01-02T00:00:00")),
        ("day", &date, json!("2026-01-02")),
        ("short_clock", &duration, json!("PT1H2M3.456S")),
        ("wait", &duration, json!("PT778H29M56.5S")),
        ("absent", &optional, Value::Null),
    ] {
        for mode in MODES {
            assert_eq!(take_captured(mode, "it", kind, column), expected, "{mode}: {column}");
        }
    }
}

/// A record of Connect's JSON converter, whose one field `it` has this schema and value.
fn converted(record: &str, mut field: Value, value: &Value) -> String {
    field["field"] = "it".into();
    json!({ "schema": { "type": "struct", "name": record, "fields": [field] }, "payload": { "it": value } }).to_string()
}

#[test]
fn connects_own_types_keep_their_meaning_also_inside_maps_and_records() {
    let (word, datetime) = (Kind::Text { capacity: 8 }, Kind::Time(TimeKind::DateTime));
    let pair = |key: &Kind, value: &Kind| Kind::Struct(layout(&[("key", key.clone()), ("value", value.clone())]));
    let dict = |key, value| Kind::Dict(Box::new(list(pair(key, value))));
    let (bytes, instant) = (json!({ "type": "bytes" }), json!({ "name": "org.apache.kafka.connect.data.Timestamp" }));
    let decimal =
        json!({ "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": { "scale": "2" } });
    let map = |keys: &Value, values: &Value| json!({ "type": "map", "keys": keys, "values": values });
    let member = json!({ "field": "at", "name": "io.debezium.time.MicroTimestamp" });
    let zoned = json!({ "name": "io.debezium.time.ZonedTimestamp" });
    for (schema, value, kind, expected) in [
        (bytes.clone(), json!("YWJj"), word.clone(), json!("abc")),
        (json!({ "type": "string" }), json!("YWJj"), word.clone(), json!("YWJj")),
        (json!({ "type": "array", "items": bytes }), json!(["YWJj"]), list(word.clone()), json!(["abc"])),
        (instant.clone(), json!(1000), datetime.clone(), json!("1970-01-01T00:00:01+00:00")),
        (zoned, json!("2026-03-14T09:15:00+05:30"), datetime.clone(), json!("2026-03-14T09:15:00+05:30")),
        (
            map(&json!({}), &decimal),
            json!({ "a": "MQ==" }),
            dict(&word, &DOUBLE),
            json!([{ "key": "a", "value": 0.49 }]),
        ),
        (
            map(&bytes, &instant),
            json!([["YWJj", 1000]]),
            dict(&word, &datetime),
            json!([{ "key": "abc", "value": "1970-01-01T00:00:01+00:00" }]),
        ),
        (
            json!({ "type": "array", "items": { "fields": [member] } }),
            json!([{ "at": 5 }]),
            list(Kind::Struct(layout(&[("at", datetime.clone())]))),
            json!([{ "at": "1970-01-01T00:00:00.000005" }]),
        ),
    ] {
        assert_eq!(take("it", &kind, "it", text(&converted("orders", schema, &value))), expected, "{value}");
    }
    let refusal = take("it", &word, "it", text(&converted("orders", bytes.clone(), &json!("/wA="))));
    assert!(refusal.as_str().is_some_and(|it| it.contains("binary data")), "{refusal}");
    let keys = Keys::new(KeyForm::Auto, "t");
    assert_eq!(json_key(&keys, &converted("orders", bytes, &json!("YWJj"))).unwrap(), keys.read("abc").unwrap());
}
