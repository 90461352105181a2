//! Files that are parsed in pieces give what they give from front to back.

use std::path::Path;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::Loader;

/// The rows with their numbers and the texts of their keys, and the errors between them; then the warnings.
fn load(path: &Path, encoder: &Encoder, options: Options) -> (Vec<String>, Vec<String>) {
    let mut loader = Loader::new(&[path.to_owned()], encoder.clone(), options).unwrap();
    let (mut found, mut rows) = (Vec::new(), Rows::new());
    loop {
        rows.clear();
        let has_more = loader.fill(&mut rows, 3);
        let first = loader.place_of_last(rows.len());
        assert!(rows.len() <= 3);
        found.extend((0..rows.len()).map(|at| format!("{} {:?} {:?}", first.plus(at), rows.row(at), rows.text(at))));
        found.extend(has_more.as_ref().err().map(Error::to_string));
        if !has_more.unwrap_or_else(|error| error.is_of_row()) {
            return (found, loader.take_warnings());
        }
    }
}

/// Returns what was read.
fn assert_same(file: &[u8], encoder: &Encoder, options: &Options, sizes: &[usize]) -> (Vec<String>, Vec<String>) {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    std::fs::write(&path, file).unwrap();
    let serial = load(&path, encoder, options.clone());
    for (at, &piece_bytes) in sizes.iter().enumerate() {
        let in_pieces = load(&path, encoder, Options { threads: 1 + at, piece_bytes, ..options.clone() });
        assert_eq!(in_pieces, serial, "pieces of {piece_bytes} bytes of {:?}", String::from_utf8_lossy(file));
    }
    serial
}

fn sale_encoder() -> Encoder {
    Encoder::new(&sale(), "id", &keys()).unwrap()
}

#[test]
fn csv_with_any_quirk_gives_the_same_rows_errors_and_warnings() {
    let quirks = [
        "",
        " ",
        ",,,",
        "```",
        "id,name,unit_price,count",
        "\u{feff}id,name,unit_price,count",
        "\u{feff}7,a,1,1",
        "7,a,1",
        "7,a,1,1,",
        "7,a,1,1,x",
        ",a,1,1",
        "k,a,1,1",
        "7, a , 1 , 1 ",
        "7,'=a,NA,+1",
        "7,a,nan,1.0",
        "7,a,1e999,1",
        "7,a,-0,2147483648",
        "7,a,1.000,1.000",
        "7,é,.5,-0",
        "7,5\" disk,1,1",
        "7,\"a\nb\",1,1",
        "7,\"\"\"\r\n\"\"\",1,\"1\"",
        "7, \"a\",1,1",
        "\"7\",\"\",1,1",
        "7,\"a,,\n,,\",1,1",
        "7,\"\n\n\n\n\n\n\n\n\n\n\n\n\",1,1",
    ];
    let mut random = SmallRng::seed_from_u64(0);
    for round in 0..60 {
        let mut text = HEADER.to_owned();
        for row in 0..60 {
            match random.random_range(0..200) {
                0 => text += ["7,\"open,1,1", "7,\"a\"b,1,1"].choose(&mut random).unwrap(),
                1..40 => text += quirks.choose(&mut random).unwrap(),
                _ => text += &format!("{row},n{row},{}.25,-{row}", row * 7),
            }
            text += ["\n", "\r\n", "\r"][if round % 4 == 3 { row % 3 } else { round % 4 }];
        }
        let mut encoder =
            Encoder::new(&sale(), "id", &Keys::new([KeyForm::Auto, KeyForm::Text][round % 2], "t")).unwrap();
        if round % 3 == 0 {
            encoder.set_default("unit_price", "9").unwrap();
        }
        let decimal_mark = (round % 7 == 0).then_some(',');
        let options = Options { no_quotes: round % 5 == 0, decimal_mark, ..Options::default() };
        let text = if round % 11 == 0 { text.replace(',', ";") } else { text };
        assert_same(text.as_bytes(), &encoder, &options, &[17, 40, 150]);
    }
}

#[test]
fn an_error_names_its_line_behind_quoted_line_breaks_and_ten_warnings_are_kept() {
    let text = format!("{HEADER}{}1,a,1,x\n{}", "1,\"a,,\n,,\",1,1\r\n".repeat(50), "1,a,1,1\n".repeat(50));
    let (found, warnings) = assert_same(text.as_bytes(), &sale_encoder(), &Options::default(), &[40, 100]);
    assert!(found.len() == 101 && found[50].starts_with("line 102, column `count`"), "{found:?}");
    assert!(warnings.len() == 10 && warnings[9].starts_with("lines 20 to 21"), "{warnings:?}");
}

#[test]
fn pieces_are_cut_from_every_format_and_plain_lines_need_no_csv_reader() {
    let (encoder, mut rows) = (Encoder::new(&sale(), "key", &keys()).unwrap(), Rows::new());
    let row = sale().encode(&json!({ "name": "a", "unit_price": 0.5, "count": 2 })).unwrap();
    (0..20_000).for_each(|key| rows.push(key, &row));
    for format in formats() {
        let (file, options) = (written(format, &sale(), &rows), Options { piece_bytes: 30_000, ..Options::default() });
        assert_eq!(assert_same(&file, &encoder, &options, &[30_000]).0.len(), 20_000);
        let copy = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&copy, &file).unwrap();
        let mut reader = Reader::open_file(copy.path(), encoder.columns(), &options).unwrap();
        assert_eq!(reader.advance(), Ok(true));
        let (mut piece, mut plain) = (reader.cut().unwrap(), Rows::new());
        piece.encode_plain_lines(&encoder, &mut plain, usize::MAX);
        assert_eq!(piece.advance(), Ok(format != Format::Csv), "{format:?}");
        let mut pipe = Reader::open(Input::from_reader(Cursor::new(file)), encoder.columns(), &options).unwrap();
        assert!(pipe.advance() == Ok(true) && pipe.cut().is_none(), "the rows of a pipe would wait for a whole piece");
    }
}

#[test]
fn json_lines_keep_their_numbers_and_a_column_that_only_a_piece_has_is_not_missed() {
    let mut encoder = sale_encoder();
    encoder.set_default("count", "9").unwrap();
    let sparse = "{\"id\":1,\"name\":\"a\",\"unit_price\":2}\r\n\n".repeat(30);
    for (middle, warnings) in [("{\"id\":2,\"name\":\"b\",\"unit_price\":2,\"count\":1}\n", 0), ("{\"id\":\n", 1)] {
        let text = format!("{sparse}{middle}{sparse}");
        let found = assert_same(text.as_bytes(), &encoder, &Options::default(), &[38, 39, 200]);
        assert_eq!((found.0.len(), found.1.len()), (61, warnings), "{found:?}");
    }
}

#[test]
fn the_rows_before_the_end_of_truncated_data_come_before_its_error() {
    let text: String = (0..30_000).map(|row| format!("{row},a,1,{row}\n")).collect();
    let file = gzip(&format!("{HEADER}{text}"));
    let (found, _) = assert_same(&file[..file.len() - 9], &sale_encoder(), &Options::default(), &[100_000]);
    assert!(found.len() > 29_000 && found[found.len() - 1].ends_with("the gzip data is truncated"));
}

#[test]
fn a_piece_takes_columns_from_folders_and_may_outgrow_its_bound() {
    let wide = layout(&[("day", Kind::Number(Scalar::U8)), ("note", Kind::Text { capacity: 60_000 })]);
    let text: String = (0..130).map(|row| format!("{row},n\n")).collect();
    let folder = tempfile::tempdir().unwrap();
    for (name, header, row_end) in [("day=5/rows", "id,note\n", "\n"), ("rows", "id,note,day\n", ",5\n")] {
        let (path, mut rows) = (folder.path().join(name), Rows::new());
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, header.to_owned() + &text.replace('\n', row_end)).unwrap();
        let options = Options { threads: 2, piece_bytes: 200, ..Options::default() };
        let mut loader = Loader::new(&[path], Encoder::new(&wide, "id", &keys()).unwrap(), options).unwrap();
        while loader.fill(&mut rows, 1).unwrap() {}
        assert!(rows.iter().map(|(key, bytes)| (key, bytes[0])).eq((0..130).map(|key| (key, 5))));
    }
}
