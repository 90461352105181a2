//! A value that enters in any way, and is exported in any format, comes back unchanged.

use std::path::Path;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::batch::Item;

const ROWS: usize = 300;

fn record() -> Layout {
    layout(&[
        ("text", Kind::Text { capacity: 32 }),
        ("double", Kind::Number(Scalar::F64)),
        ("single", Kind::Number(Scalar::F32)),
        ("wide", Kind::Number(Scalar::I128)),
        ("at_us", Kind::Number(Scalar::I64)),
    ])
}

/// A row as a user would write it, and its bytes, which are made without the code under test.
struct Sample {
    key: u64,
    text: String,
    /// The other fields.
    numbers: [String; 4],
    bytes: Vec<u8>,
}

impl Sample {
    fn new(random: &mut SmallRng) -> Self {
        let pieces = ["a", "é", "東", "\"", ",", ";", "\t", "\n", "\r", " ", "=", "'", "0", "1.5", "NA", "\\"];
        let text: String =
            (0..random.random_range(0..8)).map(|_| pieces[random.random_range(0..pieces.len())]).collect();
        let double = if random.random() { random.random_range(0.0..1000.0) } else { f64::from_bits(random.random()) };
        let (double, single) = (if double.is_nan() { f64::NAN } else { double }, f32::from_bits(random.random()));
        let single = if single.is_nan() { f32::NAN } else { single };
        let wide = random.random::<i128>() >> random.random_range(0..128_u32);
        let at_us = random.random_range(-60_000_000_000_000_000..250_000_000_000_000_000_i64);
        let offset = jiff::tz::Offset::from_seconds(random.random_range(-48..=48) * 900).unwrap();
        let time = jiff::Timestamp::from_microsecond(at_us).unwrap().display_with_offset(offset);
        let mut bytes = [&(text.len() as u16).to_le_bytes(), text.as_bytes()].concat();
        bytes.resize(34, 0);
        bytes.extend(
            [&double.to_le_bytes()[..], &single.to_le_bytes(), &wide.to_le_bytes(), &at_us.to_le_bytes()].concat(),
        );
        let numbers = [format!("{double:?}"), format!("{single:?}"), wide.to_string(), format!("\"{time}\"")];
        Self { key: random.random::<u64>() >> random.random_range(0..64_u32), text, numbers, bytes }
    }

    fn members(&self) -> String {
        let [double, single, wide, at_us] = self.numbers.clone().map(|number| number.replace("inf", "Infinity"));
        format!(
            r#""text": {}, "double": {double}, "single": {single}, "wide": {wide}, "at_us": {at_us}"#,
            json!(self.text)
        )
    }

    fn csv(&self) -> String {
        format!("{},\"{}\",{}\n", self.key, self.text.replace('"', "\"\""), self.numbers.join(","))
    }
}

fn pairs(rows: &Rows) -> Vec<(u64, Vec<u8>)> {
    rows.iter().map(|(key, bytes)| (key, bytes.to_vec())).collect()
}

#[test]
fn every_entrance_gives_the_same_bytes_and_every_export_gives_them_back() {
    let mut random = SmallRng::seed_from_u64(1);
    let samples: Vec<Sample> = (0..ROWS).map(|_| Sample::new(&mut random)).collect();
    let (record, mut rows) = (record(), Rows::new());
    samples.iter().for_each(|sample| rows.push(sample.key, &sample.bytes));
    let check = |way: &str, got: Vec<(u64, Vec<u8>)>| {
        assert_eq!(got.len(), ROWS, "{way}");
        for (got, sample) in got.into_iter().zip(&samples) {
            assert_eq!(got, (sample.key, sample.bytes.clone()), "{way}: {}", sample.members());
        }
    };
    let encoder = Encoder::new(&record, "key", &keys()).unwrap();
    let load = |file: &[u8], verbatim| {
        pairs(&encode_all(&encoder, file, &Options { verbatim, ..Options::default() }).unwrap())
    };

    let tell = |it: &Sample| {
        (keys().parse(&it.key.to_string()).unwrap(), record.encode_text(&format!("{{{}}}", it.members())).unwrap())
    };
    check("a single message", samples.iter().map(tell).collect());
    let items: Vec<_> =
        samples.iter().map(|it| format!(r#"{{"key": {}, "fields": {{{}}}}}"#, it.key, it.members())).collect();
    let items = Item::parse_all(&format!("[{}]", items.join(","))).unwrap();
    let encoded = items.into_iter().map(|item| item.encode(&keys(), &record).unwrap());
    check("a batch", encoded.map(|(key, payload)| (key.hash, payload)).collect());
    let lines: Vec<_> = samples.iter().map(|it| format!(r#"{{"key": {}, {}}}"#, it.key, it.members())).collect();
    check("JSON Lines", load(lines.join("\n").as_bytes(), false));
    let csv: String = samples.iter().map(Sample::csv).collect();
    check("CSV", load(format!("key,text,double,single,wide,at_us\n{csv}").as_bytes(), true));
    // Python passes values, not text.
    let as_value = |it: &Sample| (it.key, record.encode(&record.decode(&it.bytes).unwrap()).unwrap());
    check("a value", samples.iter().map(as_value).collect());
    #[cfg(feature = "arrow")]
    {
        let (mut builder, mut back) = (crate::arrow::BatchBuilder::new(&record, false), Rows::new());
        rows.iter().for_each(|(key, bytes)| builder.push(key, None, bytes).unwrap());
        let mut encoder = crate::arrow::BatchEncoder::new(&record, &builder.schema(), "key", &keys()).unwrap();
        encoder.encode(&builder.finish(), &mut back).unwrap();
        check("a table", pairs(&back));
    }
    let parquet = cfg!(feature = "parquet").then_some(["a.parquet", "a.parquet.zst"]);
    for name in ["a.csv", "a.tsv", "a.csv.zst", "a.jsonl.gz"].into_iter().chain(parquet.into_iter().flatten()) {
        check(name, load(&written_with(crate::write::plan(Path::new(name), None).unwrap(), &record, &rows), false));
    }
}

#[test]
fn an_export_names_the_same_actors_whatever_the_syntax_of_their_keys() {
    let record = layout(&[("n", Kind::Number(Scalar::U8))]);
    let (mut random, mut rows) = (SmallRng::seed_from_u64(2), Rows::new());
    let drawn = (0..ROWS).map(|_| random.random::<u64>() >> random.random_range(0..64_u32));
    drawn.chain([0, 65, 9_999, 10_000, u64::MAX]).for_each(|key| rows.push(key, &[1]));
    for ty in ringfleet_actors::types() {
        let encoder = Encoder::new(&record, "key", &Keys::new(KeyForm::Auto, ty.name)).unwrap();
        let load = |file: Vec<u8>| encode_all(&encoder, &file, &Options::default()).map(|rows| pairs(&rows));
        let options = crate::write::Options { key_syntax: crate::KeySyntax::of_type(ty.name), ..Default::default() };
        for format in formats() {
            assert_eq!(load(written_with((format, options), &record, &rows)).unwrap(), pairs(&rows), "{}", ty.name);
        }
        if ty.name == "flights.aircraft" {
            let released = load(written(Format::Csv, &record, &rows)).unwrap_err().to_string();
            assert!(released.ends_with("(pass --key-form u64 or --key-form text)"), "{released}");
        }
    }
}

#[test]
fn an_export_gives_back_every_text_key_or_is_refused() {
    let record = layout(&[("n", Kind::Number(Scalar::U8))]);
    let keys = keys().typed(ringfleet_control::KeyType::Text);
    let encoder = Encoder::new(&record, "key", &keys).unwrap();
    for text in ["\u{feff}a", " a", "007", "1e3", "=1", "'=1", "'", "\"", "a\nb", "#a", "```", "key", "NA", " "] {
        for format in formats() {
            let file = tempfile::NamedTempFile::new().unwrap();
            let options = crate::write::Options { text_keys: true, ..Default::default() };
            let mut writer = Writer::new(format, &record, Box::new(file.reopen().unwrap()), options).unwrap();
            writer.push_named(1, Some(text), &[1]).unwrap();
            writer.finish().unwrap();
            let loaded = encode_all(&encoder, &std::fs::read(file.path()).unwrap(), &Options::default());
            let texts = loaded.ok().map(|rows| rows.texts().collect::<String>());
            assert_eq!(texts.as_deref(), Some(text).filter(|text| !["NA", " "].contains(text)), "{format:?}");
        }
    }
}

#[test]
fn a_field_of_the_state_that_is_called_key_does_not_name_the_actors() {
    let state = layout(&[("key", Kind::Number(Scalar::U8)), ("n", Kind::Number(Scalar::U8))]);
    let message = layout(&[("n", Kind::Number(Scalar::U8))]).loading(&state);
    let (encoder, mut rows) = (Encoder::new(&message, &message.loaded_key_column(), &keys()).unwrap(), Rows::new());
    rows.push(7, &[1, 2]);
    for file in formats().map(|format| written(format, &state, &rows)).chain([b"key,n\n7,2\n".to_vec()]) {
        assert_eq!(pairs(&encode_all(&encoder, &file, &Options::default()).unwrap()), [(7, vec![2])]);
    }
}
