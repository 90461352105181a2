use serde_json::json;

use super::*;
use crate::schemas::{Language, Schema};

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn text(it: &str) -> Found {
    Found::Text(it.to_owned())
}

fn column(name: &str) -> Sought {
    Sought::Column(name.to_owned())
}

fn find(schema: &Schema, path: &[usize], sought: &Sought, record: &[u8]) -> Found {
    schema.probe(path, sought).unwrap().find(record).unwrap()
}

#[test]
fn debeziums_envelope_shows_the_same_in_avro_and_json() {
    let read = |name: &str| String::from_utf8(fixture(&format!("debezium/connect.{name}"))).unwrap();
    let (schema, record) = (Schema::parse(Language::Avro, &read("avsc"), &[]).unwrap(), "debezium/connect.avro.bin");
    for (sought, expected) in [
        (column("op"), text("r")),
        (column("source.table"), text("orders")),
        (column("source.txId"), text("742")),
        (column("after"), Found::Record),
        (column("before"), Found::Nothing),
        (column("before.id"), Found::Nothing),
        (column("no.such"), Found::Nothing),
        (Sought::SchemaName, text("connect.public.orders.Envelope")),
    ] {
        assert_eq!(find(&schema, &[], &sought, &fixture(record)), expected, "{sought:?}");
        assert_eq!(JsonProbe::new(&sought).find(&read("json")), Ok(expected), "{sought:?}");
    }
}

#[test]
fn an_avro_union_has_the_name_and_the_fields_of_its_branch() {
    let record =
        |name: &str, field: &str| json!({"type": "record", "name": name, "fields": [{"name": field, "type": "int"}]});
    let union = json!(["null", record("a.Paid", "cents"), record("b.Closed", "code")]).to_string();
    let schema = Schema::parse(Language::Avro, &union, &[]).unwrap();
    for (record, name, cents) in [
        (&[0_u8][..], Found::Nothing, Found::Nothing),
        (&[2, 10], text("a.Paid"), text("5")),
        (&[4, 10], text("b.Closed"), Found::Nothing),
    ] {
        assert_eq!([Sought::SchemaName, column("cents")].map(|it| find(&schema, &[], &it, record)), [name, cents]);
    }
    assert!(schema.probe(&[], &Sought::SchemaName).unwrap().find(&[6]).is_err());
}

#[test]
fn a_list_or_a_map_is_no_record_but_a_record_of_one_list_is() {
    let all = |schema: &Schema, path: &[usize], record: &[u8]| {
        ["list", "map", "record"].map(|name| find(schema, path, &column(name), record))
    };
    let expected = [Found::Other, Found::Other, Found::Record];
    let list = json!({"name": "list", "type": {"type": "array", "items": "int"}});
    let map = json!({"name": "map", "type": {"type": "map", "values": "int"}});
    let record = json!({"name": "record", "type": {"type": "record", "name": "Inner", "fields": [list]}});
    let outer = json!({"type": "record", "name": "Outer", "fields": [list, map, record]}).to_string();
    assert_eq!(all(&Schema::parse(Language::Avro, &outer, &[]).unwrap(), &[], &[0, 0, 0]), expected);
    let file = "syntax = 'proto3'; message Inner { repeated int32 list = 1; }
        message Outer { repeated int32 list = 1; map<string, int32> map = 2; Inner record = 3; }";
    assert_eq!(all(&Schema::parse(Language::Protobuf, file, &[]).unwrap(), &[1], &[26, 0]), expected);
}

#[test]
fn a_protobuf_oneof_has_only_its_last_member_even_if_that_is_empty() {
    let file = "syntax = 'proto3'; package a; message Paid { int32 cents = 1; Kind kind = 2; } message Closed {} enum Kind { NONE = 0; CARD = 1; }
        message Event { oneof it { Paid paid = 1; Closed closed = 2; } Kind kind = 3; }";
    let schema = Schema::parse(Language::Protobuf, file, &[]).unwrap();
    let all = |record: &[u8]| ["paid", "closed", "kind"].map(|name| find(&schema, &[2], &column(name), record));
    assert_eq!(all(&[10, 2, 8, 5, 24, 1]), [Found::Record, Found::Nothing, text("CARD")]);
    // The enum has no value 7, but no route reads that field.
    assert_eq!(all(&[10, 2, 16, 7])[0], Found::Record);
    assert_eq!(all(&[10, 0, 18, 0]), [Found::Nothing, Found::Record, text("NONE")]);
    assert_eq!([1, 2].map(|at| find(&schema, &[at], &Sought::SchemaName, &[])), [text("a.Closed"), text("a.Event")]);
}
