//! Record keys of several columns in Avro and Protobuf. Their bytes are written by hand, from the formats' specifications.

use ringfleet_control::{KeyColumn, KeyPart, KeyType};

use super::*;

const AVRO: &str = r#"{"type": "record", "name": "Key", "fields": [
    {"name": "DAY", "type": {"type": "int", "logicalType": "date"}}, {"name": "unused", "type": "int"},
    {"name": "shop", "type": "long"}, {"name": "site", "type": ["null", "string"]}]}"#;
const PROTOBUF: &str = "syntax = 'proto3';
    message Key { string DAY = 1; int32 unused = 2; sint64 shop = 3; optional string site = 4; }";

fn declared(columns: &[(&str, KeyPart)]) -> Keys {
    let columns: Arc<[KeyColumn]> = columns.iter().map(|(name, part)| KeyColumn::new(name, *part)).collect();
    Keys::new(KeyForm::Auto, "t").typed(KeyType::of_columns(&columns).unwrap()).with_columns(columns)
}

fn visits() -> Keys {
    declared(&[("site", KeyPart::Text), ("shop", KeyPart::Integer), ("day", KeyPart::Date)])
}

fn read(keys: &Keys, language: Language, record: &[u8]) -> Result<Key, String> {
    let schema = Schema::parse(language, if language == Language::Avro { AVRO } else { PROTOBUF }, &[]).unwrap();
    let decoder = schema.key_decoder(&schema.path_of(None).unwrap(), keys);
    decoder.and_then(|decoder| decoder.key(keys, record)).map_err(|error| error.to_string())
}

#[test]
fn a_record_key_has_its_columns_by_name_and_reaches_the_actor_of_its_text() {
    for (language, record, text) in [
        (Language::Avro, &b"\x02\x00\x0d\x02\x06a,b"[..], r"a\,b,-7,1970-01-02"),
        (Language::Protobuf, b"\x0a\x0a1970-01-02\x10\x05\x18\x0d\x22\x03a,b", r"a\,b,-7,1970-01-02"),
        // Protobuf leaves a zero out.
        (Language::Protobuf, b"\x22\x01a\x0a\x0a1970-01-02", "a,0,1970-01-02"),
    ] {
        let key = read(&visits(), language, record).unwrap();
        assert_eq!((key.text.as_deref(), Ok(key.hash)), (Some(text), visits().parse(text)), "{language:?}");
    }
}

#[test]
fn a_record_key_with_a_null_or_without_a_column_is_refused_by_name() {
    let others = declared(&[("site", KeyPart::Text), ("till", KeyPart::Integer)]);
    for (language, null_site) in
        [(Language::Avro, &b"\x02\x00\x0d\x00"[..]), (Language::Protobuf, b"\x0a\x0a1970-01-02")]
    {
        for (keys, cause) in [
            (visits(), "`site`"),
            (others.clone(), "no column `till`"),
            (Keys::new(KeyForm::Auto, "t"), "a key needs one field"),
        ] {
            let error = read(&keys, language, null_site).unwrap_err();
            assert!(error.contains(cause), "{language:?}: {error}");
        }
    }
}
