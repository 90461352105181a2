//! Avro and Protobuf records of a Kafka topic, and Avro files.

use std::io::Cursor;

use ringfleet_proto::control::{FieldReport, Scalar};
use ringfleet_records::read::{Column, Input, Options, Reader};
use ringfleet_records::schemas::{Language, Schema};
use ringfleet_records::{Encoder, Error, KeyForm, Keys, Layout, Rows};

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
