//! The files that `load` and the demos read.

use std::io::Cursor;

use ringfleet_proto::control::{FieldReport, Scalar, Shape, TypeReport};
use ringfleet_records::read::{Input, Options, Reader};
use ringfleet_records::whole::{Consent, Packer, Unpacker};
use ringfleet_records::write::{self, Writer};
use ringfleet_records::{Encoder, Error, Format, JsonEncoder, KeyForm, Keys, Layout, Loader, Rows};

use crate::{feed, fuzz};

fn layout() -> Layout {
    let field =
        |name: &str, scalar, count, offset_bytes| FieldReport { name: name.into(), scalar, count, offset_bytes };
    Layout::of_state(&TypeReport {
        state_bytes: 32,
        state: vec![field("at_ms", Scalar::I64, 0, 0), field("x", Scalar::U8, 2, 8), field("name", Scalar::U8, 22, 10)],
        shapes: [("name".to_owned(), Shape::String { capacity: 20 })].into(),
        ..TypeReport::default()
    })
}

/// The rows up to the end or the first error that is not of one row.
fn read(file: Vec<u8>, options: &Options) -> Rows {
    let encoder = Encoder::new(&layout(), "key", &Keys::new(KeyForm::Auto, "t")).unwrap();
    let mut rows = Rows::new();
    let mut read = || -> Result<(), Error> {
        let mut reader = Reader::open(Input::from_reader(Cursor::new(file.clone())), encoder.columns(), options)?;
        loop {
            match reader.advance().and_then(|more| more.then(|| encoder.encode(&reader, &mut rows)).transpose()) {
                Ok(None) => return Ok(()),
                Err(error) if !error.is_of_row() => return Err(error),
                Err(error) => assert_eq!(error.to_string().lines().count(), 1, "one line: {error}"),
                Ok(Some(())) => {}
            }
        }
    };
    if let Err(error) = read() {
        assert_eq!(error.to_string().lines().count(), 1, "one line: {error}");
    }
    rows
}

#[test]
fn rows_of_text_files() {
    let seeds = [
        "key,at_ms,x,name\n1,2.0e1,\"[1,2]\",'=a\r\n\nb,2024-03-01T10:00:00+01:00,\"[0,255]\",\" \"\"\n\"\n",
        "\u{feff}Title\r\rKey; At MS; X; Name;\r7; 1.234; [3,4]; \"é\";\r",
        "{\"key\":1,\"at_ms\":-1e3,\"x\":[1,2.0],\"name\":\"\\\"1.5\"}\n{\"KEY\":\"k\",\"at_ms\":NaN}",
    ];
    let seeds = seeds.map(|seed| seed.as_bytes().to_vec());
    let copy = tempfile::NamedTempFile::new().unwrap();
    let path = copy.path();
    fuzz!(|plan| {
        let bytes = feed(&seeds, plan);
        let decimal_mark = bytes.len().is_multiple_of(2).then_some(',');
        let rows = read(bytes, &Options { decimal_mark, ..Options::default() });
        if rows.is_empty() {
            return;
        }
        let file = Box::new(std::fs::File::create(path).unwrap());
        let mut writer = Writer::new(Format::Csv, &layout(), file, write::Options::default()).unwrap();
        rows.iter().for_each(|(key, bytes)| writer.push(key, bytes).unwrap());
        writer.finish().unwrap();
        assert!(read(std::fs::read(path).unwrap(), &Options::default()).iter().eq(rows.iter()));
    });
}

/// A file that is cut into pieces must be read as it is from front to back.
#[test]
fn pieces_of_text_files() {
    let seeds = [
        "key,x,name,at_ms\n1,,a,1\n2,,b,-2\r\nk,,5\",3\n\n4,\"[1,2]\",\"\"\"\n\",4\r5,, c ,5\n6,,d,6\nkey,x,name,at_ms\n7,,e,7\n8,,f,8\n",
        &"{\"key\":1,\"at_ms\":2,\"name\":\"\"}\r\n".repeat(6),
    ];
    let (seeds, file) = (seeds.map(|seed| seed.as_bytes().to_vec()), tempfile::NamedTempFile::new().unwrap());
    let paths = [file.path().to_owned()];
    let load = |options| {
        let mut encoder = Encoder::new(&layout(), "key", &Keys::new(KeyForm::Auto, "t")).unwrap();
        encoder.set_default("x", "[0,0]").unwrap();
        let (mut loader, mut rows) = (Loader::new(&paths, encoder, options).unwrap(), Rows::new());
        let end = std::iter::repeat_with(|| loader.fill(&mut rows, 1)).find(|more| *more != Ok(true));
        (Vec::from_iter(rows.iter().map(|(key, bytes)| (key, bytes.to_vec()))), end, loader.take_warnings().len())
    };
    fuzz!(|plan| {
        let bytes = feed(&seeds, plan);
        std::fs::write(&paths[0], &bytes).unwrap();
        let in_pieces = Options { threads: 2, piece_bytes: 12 + bytes.len() % 37, ..Options::default() };
        assert_eq!(load(in_pieces), load(Options::default()));
    });
}

#[test]
fn rows_of_whole_exports() {
    let state = vec![FieldReport { name: "total".into(), scalar: Scalar::U64, count: 0, offset_bytes: 0 }];
    let ty = TypeReport { state_bytes: 8, state, ..TypeReport::default() };
    let packer = || Packer::new(&ty, Vec::new(), false);
    let layout = packer().layout().clone();
    let seeds = [layout.decode(packer().pack(&[7; 8], None)).unwrap().to_string().into_bytes()];
    fuzz!(|plan| {
        let fields = serde_json::from_slice::<serde_json::Value>(&feed(&seeds, plan)).ok();
        let Some(row) = fields.and_then(|fields| layout.encode(&fields).ok()) else { return };
        match Unpacker::new(&ty, packer(), true, Consent::default()).unwrap().unpack(&row) {
            Ok(unpacked) => assert_eq!(unpacked, (&[7; 8][..], None), "an edit has passed the checksum"),
            Err(refusal) => assert_eq!(refusal.to_string().lines().count(), 1, "one line: {refusal}"),
        }
    });
}

/// A record of a stream must be read as a line of a file is.
#[test]
fn single_json_records() {
    let seeds = [
        r#"{"key":1,"at_ms":-1e3,"x":[1,2.0],"name":"\"1.5"}"#,
        r#"{"name":"é","more":{"a":NaN},"x":"[3,4]","at_ms":9007199254740993,"key":18446744073709551615}"#,
    ];
    let seeds = seeds.map(|seed| seed.as_bytes().to_vec());
    let encoder = JsonEncoder::new(Encoder::new(&layout(), "key", &Keys::new(KeyForm::Auto, "t")).unwrap());
    let encode = |bytes: &[u8]| {
        let mut rows = Rows::new();
        let outcome = encoder.clone().encode(str::from_utf8(bytes).ok()?, &mut rows);
        assert_eq!(rows.len(), usize::from(outcome.is_ok()));
        outcome.ok().map(|()| rows)
    };
    assert!(seeds.iter().all(|seed| encode(seed).is_some()));
    fuzz!(|plan| {
        let bytes = feed(&seeds, plan);
        // In a file, a line ends the record, and these bytes suggest another encoding.
        if let Some(rows) = encode(&bytes).filter(|_| !bytes.iter().any(u8::is_ascii_control)) {
            let options = Options { format: Some(Format::JsonLines), ..Options::default() };
            assert!(read(bytes, &options).iter().eq(rows.iter()));
        }
    });
}
