//! Avro and Protobuf records of a Kafka topic, Avro's schemas and files, and the JSON of Kafka Connect.

use std::io::Cursor;

use ringfleet_proto::control::{FieldReport, Scalar};
use ringfleet_records::read::{Column, Input, Options, Reader};
use ringfleet_records::schemas::{JsonProbe, Language, Schema, Sought, json_key};
use ringfleet_records::{Encoder, Error, JsonEncoder, KeyForm, Keys, Layout, Rows};

use crate::{feed, fuzz};

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/../ctl/records/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// With `scores`, Protobuf takes the library's decoder, which must agree with ours on the other fields.
fn records(language: Language, source: &str, extension: &str) -> (Vec<Vec<u8>>, impl Fn(&[u8]) + use<>) {
    let text = |name| String::from_utf8(fixture(&format!("{name}.{source}"))).unwrap();
    let schema = Schema::parse(language, &text("sale"), &[("place.proto".into(), text("place"))]).unwrap();
    let fields = [
        ("at_ms", Scalar::I128, 0, 0),
        ("price", Scalar::F64, 0, 16),
        ("place.floor", Scalar::I64, 0, 24),
        ("scores", Scalar::F32, 2, 32),
    ];
    let fields = fields.map(|(name, scalar, count, offset_bytes)| FieldReport {
        name: name.into(),
        scalar,
        count,
        offset_bytes,
    });
    let decoders = [3, 4].map(|count| {
        let mut encoder =
            Encoder::new(&Layout::of_fields(&fields[..count], 40), "shop_id", &Keys::new(KeyForm::Auto, "t")).unwrap();
        encoder.set_default("place.floor", "9").unwrap();
        (schema.decoder(&[1], &encoder).unwrap(), encoder)
    });
    let decode = move |bytes: &[u8]| {
        decoders.each_ref().map(|(decoder, encoder)| {
            let mut rows = Rows::new();
            let outcome = decoder.decode(encoder, bytes, &mut rows);
            assert_eq!(rows.len(), usize::from(outcome.is_ok()));
            rows.iter().next().map(|(key, payload)| (key, payload[..32].to_vec()))
        })
    };
    let seeds = vec![fixture(&format!("sale-0.{extension}.bin"))];
    assert!(decode(&seeds[0]).iter().all(Option::is_some));
    let check = move |bytes: &[u8]| {
        let [plain, whole] = decode(bytes);
        assert!(whole.is_none() || plain == whole, "{plain:?} {whole:?}");
    };
    (seeds, check)
}

#[test]
fn avro_records() {
    let (seeds, check) = records(Language::Avro, "avsc", "avro");
    let check = std::panic::AssertUnwindSafe(check);
    fuzz!(|plan| check(&feed(&seeds, plan)));
}

#[test]
fn protobuf_records() {
    let (seeds, check) = records(Language::Protobuf, "proto", "proto");
    let check = std::panic::AssertUnwindSafe(check);
    fuzz!(|plan| check(&feed(&seeds, plan)));
}

#[test]
fn avro_files() {
    let seeds = ["null", "deflate", "snappy"].map(|codec| fixture(&format!("sales-{codec}.avro")));
    let columns = ["unused", "units", "place.within", "order"].map(Column::optional);
    let read = |file: Vec<u8>| -> Result<usize, Error> {
        let (mut reader, mut rows) =
            (Reader::open(Input::from_reader(Cursor::new(file)), &columns, &Options::default())?, 0);
        while rows < 1000 && reader.advance()? {
            rows += (0..columns.len()).try_for_each(|at| reader.text(at).map(drop)).map(|()| 1)?;
        }
        Ok(rows)
    };
    assert_eq!(read(seeds[0].clone()), Ok(2));
    fuzz!(|plan| drop(read(feed(&seeds, plan))));
}

/// Takes the times and decimals of Debezium's row.
fn order_encoder() -> Encoder {
    let columns = ["day", "zoned_clock", "created", "wait", "price", "ratio", "mask"];
    let field = |(at, column): (u16, &str)| FieldReport {
        name: format!("{column}_ms"),
        scalar: Scalar::F64,
        count: 0,
        offset_bytes: 8 * at,
    };
    let layout = Layout::of_fields(&Vec::from_iter((0..).zip(columns).map(field)), 56);
    let mut encoder = Encoder::new(&layout, "after.id", &Keys::new(KeyForm::Auto, "t")).unwrap();
    columns.iter().for_each(|it| encoder.rename(&format!("{it}_ms"), &format!("after.{it}")).unwrap());
    encoder
}

fn sought() -> [Sought; 3] {
    [Sought::SchemaName, Sought::Column("after".into()), Sought::Column("source.table".into())]
}

const MODES: [&str; 3] = ["adaptive", "isostring", "structured"];

#[test]
fn avro_schemas() {
    let [seeds, records] = ["avsc", "avro.bin"].map(|end| MODES.map(|mode| fixture(&format!("debezium/{mode}.{end}"))));
    let encoder = order_encoder();
    let read = |text: &[u8]| -> Result<usize, Error> {
        let schema = Schema::parse(Language::Avro, &String::from_utf8_lossy(text), &[])?;
        for sought in sought() {
            _ = schema.probe(&[], &sought).and_then(|probe| probe.find(&records[0]));
        }
        let decoder = schema.decoder(&[], &encoder)?;
        Ok(records.iter().filter(|record| decoder.decode(&encoder, record, &mut Rows::new()).is_ok()).count())
    };
    assert!(seeds.iter().all(|seed| read(seed) == Ok(1)));
    fuzz!(|plan| drop(read(&feed(&seeds, plan))));
}

#[test]
fn json_of_connect() {
    let (mut seeds, encoder) = (MODES.map(|mode| fixture(&format!("debezium/{mode}.json"))).to_vec(), order_encoder());
    let read = |bytes: &[u8]| {
        let (text, mut rows) = (String::from_utf8_lossy(bytes), Rows::new());
        let outcome = JsonEncoder::new(encoder.clone()).encode(&text, &mut rows);
        assert_eq!(rows.len(), usize::from(outcome.is_ok()));
        for sought in sought() {
            _ = JsonProbe::new(&sought).find(&text);
        }
        outcome.is_ok() || json_key(&Keys::new(KeyForm::Auto, "t"), &text).is_ok()
    };
    seeds.push(fixture("debezium/key.json"));
    assert!(seeds.iter().all(|seed| read(seed)));
    fuzz!(|plan| _ = read(&feed(&seeds, plan)));
}
