//! Python's values: how they are recognised, and their way through every format.

use ringfleet_control::{Shape, TypedField};

use super::*;

const LONG: Shape = Shape::Scalar(Scalar::I64);
const WORD: Shape = Shape::String { capacity: 6 };

/// A struct whose fields all begin at multiples of `align`, or right after a smaller one.
fn record(align: u16, members: &[(&str, Shape)]) -> Shape {
    let (mut fields, mut end) = (Vec::new(), 0_u16);
    for (name, shape) in members {
        let offset_bytes = end.next_multiple_of(align.min(shape.bytes() as u16));
        end = offset_bytes + shape.bytes() as u16;
        fields.push(TypedField { name: (*name).to_owned(), offset_bytes, shape: shape.clone() });
    }
    Shape::Struct { bytes: end.next_multiple_of(align), fields }
}

fn optional(align: u16, value: Shape) -> Shape {
    record(align, &[("some", value), ("is_some", Shape::Bool)])
}

fn list(element: Shape) -> Shape {
    Shape::Vector { element: Box::new(element), capacity: 2, items_offset: 8 }
}

fn dict(key: Shape, value: Shape) -> Shape {
    record(8, &[("dict_entries", list(record(8, &[("key", key), ("value", value)])))])
}

fn layout_of(members: &[(&str, Shape)]) -> Layout {
    let Shape::Struct { bytes, fields } = record(8, members) else { unreachable!() };
    Layout::of_row(&fields, bytes.into(), &Default::default())
}

/// A layout with every kind of value, and rows of it as JSON. Their times are in UTC, since Avro and Protobuf keep no offset.
pub(crate) fn samples() -> (Layout, [Value; 2]) {
    let at = record(8, &[("utc_us", LONG), ("offset_s", Shape::Scalar(Scalar::I32)), ("is_naive", Shape::Bool)]);
    let side = Shape::Enum { scalar: Scalar::U8, variants: [("Buy".to_owned(), 0), ("Sell".to_owned(), 1)].into() };
    let layout = layout_of(&[
        ("tip", optional(8, Shape::Scalar(Scalar::F64))),
        ("note", optional(1, WORD)),
        ("outer", record(8, &[("n", LONG), ("at", optional(8, at.clone()))])),
        ("day", record(4, &[("date_days", Shape::Scalar(Scalar::I32))])),
        ("stay", record(8, &[("timedelta_us", LONG)])),
        ("pair", record(8, &[("tuple_0", LONG), ("tuple_1", optional(8, LONG))])),
        ("place", optional(8, record(8, &[("lat", LONG), ("at", at.clone())]))),
        ("place_id", LONG),
        ("tags", record(8, &[("set_members", list(LONG))])),
        ("seen", dict(side, at)),
        ("odd", dict(optional(8, LONG), WORD)),
        ("gaps", list(optional(8, LONG))),
        ("recent", optional(8, list(LONG))),
    ]);
    let (early, late) = ("1969-12-31T23:59:59.999999+00:00", "2026-03-14T09:15:00+00:00");
    let full = json!({
        "tip": 0.0, "note": "", "outer.n": 1, "outer.at": early, "day": "1969-07-20", "stay": "-PT25H0.000001S", "pair": [1, 0],
        "place": { "lat": 5, "at": late }, "place_id": 2, "tags": [-1, 3], "gaps": [null, 0], "recent": [],
        "seen": [{ "key": "Sell", "value": late }, { "key": "Buy", "value": early }], "odd": [{ "key": null, "value": "a,b" }],
    });
    let empty = json!({
        "tip": null, "note": null, "outer.n": 0, "outer.at": null, "day": "1970-01-01", "stay": "PT0S", "pair": [0, null],
        "place": null, "place_id": 0, "tags": [], "gaps": [], "recent": null, "seen": [], "odd": [],
    });
    (layout, [full, empty])
}

#[test]
fn values_keep_their_nulls_offsets_and_order_through_every_file() {
    let (layout, [full, empty]) = samples();
    let mut zoned = full.clone();
    zoned["outer.at"] = "0001-01-01T00:00:00-03:30:15".into();
    zoned["place"]["at"] = "9999-12-31T23:59:59.999999".into();
    zoned["seen"][1]["value"] = "2026-03-14T09:15:00+05:45".into();
    let mut rows = Rows::new();
    for value in [full, empty, zoned] {
        rows.push(7, &layout.encode(&value).unwrap());
        assert_eq!(layout.decode(rows.row(rows.len() - 1).1).unwrap(), value);
    }
    let encoder = Encoder::new(&layout, "key", &keys()).unwrap();
    for format in formats() {
        let back = encode_all(&encoder, &written(format, &layout, &rows), &Options::default()).unwrap();
        assert_eq!(decoded(&layout, &back), decoded(&layout, &rows), "{format:?}");
        assert_eq!(back.payloads(), rows.payloads(), "{format:?}");
    }
}

#[test]
fn equal_sets_have_equal_bytes() {
    let layout = layout_of(&[("tags", record(8, &[("set_members", list(LONG))]))]);
    let bytes = layout.encode(&json!({ "tags": [10, -2, "10"] })).unwrap();
    assert_eq!(bytes, [2_i64, -2, 10].map(i64::to_le_bytes).concat());
}

#[test]
fn the_fields_of_an_optional_record_are_not_taken_for_its_absence() {
    let layout = layout_of(&[("place", optional(8, record(8, &[("lat", LONG)])))]);
    let encoder = Encoder::new(&layout, "id", &keys()).unwrap();
    let error = encode_all(&encoder, b"id,place.lat\n1,5\n", &Options::default()).unwrap_err();
    assert!(error.to_string().ends_with("no column `place`, but there is `place.lat`"), "{error}");
}

#[test]
fn any_bytes_decode_and_a_struct_with_other_names_stays_flat() {
    let (layout, _) = samples();
    for byte in [0x01, 0x7f, 0x80, 0xff] {
        let mut rows = Rows::new();
        rows.push(1, &vec![byte; layout.bytes()]);
        assert!(formats().all(|format| !written(format, &layout, &rows).is_empty()));
    }
    let flat =
        layout_of(&[("wait", record(8, &[("duration_us", LONG)])), ("b", record(8, &[("is_some", Shape::Bool)]))]);
    assert_eq!(flat.decode(&[0; 16]).unwrap(), json!({ "wait.duration_us": 0, "b.is_some": false }));
}
