use ringfleet_control::tables::{TableSchema, TableShape};
use ringfleet_control::{Scalar, Shape, TypedField};

use super::{assert_refused, fixture, path, safetensors};
use crate::{Error, ImportOptions, Imported, import_bytes, import_file};

const F32: Shape = Shape::Scalar(Scalar::F32);
const U16: Shape = Shape::Scalar(Scalar::U16);

fn array(element: Shape, len: u16) -> Shape {
    Shape::Array { element: Box::new(element), len }
}

/// A struct of one field.
fn record(bytes: u16, name: &str, shape: Shape) -> Shape {
    Shape::Struct { bytes, fields: vec![TypedField { name: name.to_owned(), offset_bytes: 0, shape }] }
}

fn schema(row_bytes: u32, fields: &[(&str, u16, Shape)]) -> TableSchema {
    let field = |(name, offset_bytes, shape): &(&str, u16, Shape)| TypedField {
        name: (*name).to_owned(),
        offset_bytes: *offset_bytes,
        shape: shape.clone(),
    };
    TableSchema::new("t".to_owned(), 0, TableShape::Rows { row_bytes, fields: fields.iter().map(field).collect() })
}

fn of_values(shape: Shape) -> TableSchema {
    schema(shape.bytes() as u32, &[("value", 0, shape)])
}

/// The type of the rows in the fixtures, and their bytes. safetensors has no text.
fn zones(has_name: bool) -> (TableSchema, Vec<u8>) {
    let fields = [
        ("id", 0, Shape::Scalar(Scalar::U32)),
        ("at", 4, record(4, "x", F32)),
        ("open", 8, Shape::Bool),
        ("grid", 10, array(array(Shape::Scalar(Scalar::I16), 3), 2)),
        ("scale", 22, record(2, "F16 bits", U16)),
        ("name", 24, Shape::String { capacity: 8 }),
    ];
    let mut bytes = Vec::new();
    for (id, x, open, grid, scale, name) in
        [(7_u32, 0.1, 1, -6_i16..0, 0x3e00_u16, "Zürich"), (4_000_000_000, f32::NEG_INFINITY, 0, 0..6, 0xb400, "")]
    {
        let name = if has_name { name } else { "" };
        bytes.extend([&id.to_le_bytes()[..], &x.to_le_bytes(), &[open, 0]].concat());
        bytes.extend(grid.flat_map(i16::to_le_bytes).chain(scale.to_le_bytes()));
        bytes.extend([name.len() as u8, 0].iter().chain(name.as_bytes()));
        bytes.resize(bytes.len().next_multiple_of(36), 0);
    }
    (schema(36, &fields[..5 + usize::from(has_name)]), bytes)
}

fn npy(descr: &str, shape: &str, data: &[u8]) -> Vec<u8> {
    let header = format!("{{'descr': '{descr}', 'fortran_order': False, 'shape': {shape}, }}\n");
    [b"\x93NUMPY\x01\x00", &(header.len() as u16).to_le_bytes()[..], header.as_bytes(), data].concat()
}

fn import(bytes: impl AsRef<[u8]>, schema: &TableSchema) -> Result<Imported, Error> {
    import_bytes(bytes.as_ref(), schema, &ImportOptions::default())
}

#[test]
fn every_format_gives_the_same_rows() {
    let mut files = vec![
        ("zones.npy", true, "no field takes `when`"),
        ("zones.npz", true, ""),
        ("zones-fortran-big-endian.npz", true, "no field takes `phase`"),
        ("zones.safetensors", false, ""),
    ];
    files.extend(cfg!(feature = "parquet").then_some(("zones.parquet", true, "")));
    for (name, has_name, warning) in files {
        let (schema, expected) = zones(has_name);
        let imported = import_file(path(name), &schema, &ImportOptions::default()).unwrap();
        assert_eq!((imported.bytes(), imported.warnings().concat().as_str()), (&expected[..], warning), "{name}");
    }
    let (schema, expected) = zones(true);
    let csv = "ID,at.x,open,grid,scale,name\n7,0.1,yes,\"[[-6,-5,-4],[-3,-2,-1]]\",1.5,Zürich\n\
               4000000000,-inf,no,\"[[0,1,2],[3,4,5]]\",-0.25,\n";
    let lines = r#"{"id":7,"at":{"x":0.1},"open":true,"grid":[[-6,-5,-4],[-3,-2,-1]],"scale":1.5,"name":"Zürich"}
                   {"id":4e9,"at":{"x":"-inf"},"open":false,"grid":[[0,1,2],[3,4,5]],"scale":-0.25,"name":""}"#;
    for text in [csv, lines] {
        assert_eq!(import(text, &schema).unwrap().bytes(), expected);
    }
}

#[test]
fn a_lone_array_fills_a_table_of_numbers_or_arrays_and_one_row_needs_no_dimension() {
    let data: Vec<u8> = (0..12).collect();
    let matrix = array(array(U16, 3), 2);
    for (shape, schema) in [
        ("(6,)", of_values(U16)),
        ("(2, 3)", of_values(array(U16, 3))),
        ("(6L,)", of_values(array(U16, 6))),
        ("(2, 3)", of_values(matrix.clone())),
        ("(1, 2, 3)", of_values(matrix)),
        ("(6,)", schema(2, &[("only", 0, U16)])),
    ] {
        assert_eq!(import(npy("<u2", shape, &data), &schema).unwrap().bytes(), data, "{shape}");
    }
    assert_eq!(import(safetensors("F32", 1, &[("any", &[2])]), &of_values(F32)).unwrap().bytes(), [1; 8]);
    assert_eq!(import(npy("<u2", "(0,)", &[]), &of_values(U16)).unwrap().warnings(), ["it has no rows"]);
}

#[test]
fn tensors_are_found_under_the_names_that_pytorch_gives_them() {
    let layers = schema(48, &[("layers", 0, array(record(24, "weight", array(array(F32, 3), 2)), 2))]);
    let numbered = |mut file: Vec<u8>| {
        let start = file.len() - 48;
        file[start..].iter_mut().zip(0..).for_each(|(byte, number)| *byte = number);
        file
    };
    let stacked = numbered(safetensors("F32", 0, &[("layers.weight", &[2, 2, 3])]));
    assert_eq!(import(&stacked, &layers).unwrap().bytes(), Vec::from_iter(0..48));
    let apart = numbered(safetensors("F32", 0, &[("layers.1.weight", &[2, 3]), ("Layers_0_weight", &[2, 3])]));
    assert_eq!(import(&apart, &layers).unwrap().bytes(), Vec::from_iter((24..48).chain(0..24)));

    let other = schema(48, &[("w", 0, array(array(array(F32, 3), 2), 2))]);
    assert_refused(import(&stacked, &other), "no array `w`; the arrays are `layers.weight`");
    let options = ImportOptions { columns: vec![("w".into(), "layers.weight".into())], ..ImportOptions::default() };
    assert_eq!(import_bytes(&stacked, &other, &options).unwrap().bytes(), Vec::from_iter(0..48));
}

#[test]
fn a_value_must_fit_exactly_but_for_a_float64_in_an_f32() {
    let half = of_values(record(2, "F16 bits", U16));
    let colour = Shape::Enum { scalar: Scalar::U8, variants: [("Red".to_owned(), 1), ("Blue".to_owned(), 5)].into() };
    let (colour, byte) = (of_values(colour), of_values(Shape::Scalar(Scalar::I8)));
    let float = |value: f64, schema: &TableSchema| import(npy("<f8", "(1,)", &value.to_le_bytes()), schema);
    let int = |value: i64, schema: &TableSchema| import(npy("<i8", "(1,)", &value.to_le_bytes()), schema);
    assert_eq!(float(0.1, &of_values(F32)).unwrap().bytes(), 0.1_f32.to_le_bytes());
    assert_eq!(float(-128.0, &byte).unwrap().bytes(), [0x80]);
    assert_eq!(int(-2, &of_values(Shape::Scalar(Scalar::I128))).unwrap().bytes(), (-2_i128).to_le_bytes());
    assert_eq!(import(npy("|S5", "(1,)", b"Blue\0"), &colour).unwrap().bytes(), [5]);
    assert_refused(float(1e39, &of_values(F32)), "the array of type float64 has 1e39 at [0], which f32 cannot hold");
    assert_refused(float(0.1, &half), "F16 cannot hold exactly; round the array");
    assert_refused(float(0.5, &byte), "i8 cannot hold");
    assert_refused(float(f64::NAN, &byte), "i8 cannot hold");
    assert_refused(int(128, &byte), "i8 cannot hold");
    assert_refused(int(-1, &of_values(U16)), "u16 cannot hold");
    assert_refused(int((1 << 24) + 1, &of_values(F32)), "16777217");
    assert_refused(int(i64::MAX, &of_values(Shape::Scalar(Scalar::F64))), "f64 cannot hold");
    assert_refused(int(2, &of_values(Shape::Bool)), "bool cannot hold");
    assert_refused(int(2, &colour), "cannot hold");
    assert_refused(import(npy("|S3", "(1,)", b"abc"), &of_values(Shape::String { capacity: 2 })), "has `abc`");
}

#[test]
fn wrong_shapes_types_and_files_are_refused_with_what_was_expected() {
    let pair = schema(16, &[("a", 0, F32), ("b", 4, array(F32, 3))]);
    let tensors = |tensors: &[(&str, &[usize])]| import(safetensors("F32", 0, tensors), &pair);
    assert_refused(
        tensors(&[("a", &[2]), ("b", &[3, 2])]),
        "has shape [3, 2], but field `b` needs [rows, 3], or [3] for one row",
    );
    assert_refused(tensors(&[("a", &[2]), ("b", &[3])]), "the number of rows is 2 in array `a`, but 1 in array `b`");
    assert_refused(tensors(&[("a", &[2]), ("c", &[2, 3])]), "no array `b`; the arrays are `a`, `c`");
    assert_refused(tensors(&[("a", &[]), ("B", &[3]), ("b_", &[3])]), "both match `b`");
    assert_refused(import(npy("<f4", "(1, 4)", &[0; 16]), &pair), "a lone array cannot fill `a`, `b`");
    for (file, words) in [
        (npy("<c8", "(1,)", &[0; 8]), "of type complex, which cannot fill field `value` of type f32"),
        (npy("<V2", "(1,)", &[0; 2]), "save narrow floats as safetensors"),
        (npy("<U1", "(1,)", &[0; 4]), "of type text"),
        (npy("<f4", "(9999999999,)", &[0; 4]), "needs 39999999996 bytes, but has 4"),
        (npy("<f4", "(9999999999, 9999999999, 0)", &[]), "impossible shape"),
        (safetensors("F8_E8M0", 0, &[("a", &[1])]), "of type F8_E8M0"),
        (fixture("objects.npy"), "pickled Python objects"),
    ] {
        assert_refused(import(file, &of_values(F32)), words);
    }
    for name in ["zones.npy", "zones.npz", "zones-fortran-big-endian.npz", "zones.safetensors"] {
        let bytes = fixture(name);
        assert!(import(&bytes[..bytes.len() / 2], &zones(false).0).is_err(), "half of {name}");
    }
    let empty = tempfile::NamedTempFile::with_suffix(".jsonl").unwrap();
    assert_refused(import_file(&empty, &pair, &ImportOptions::default()), "it is empty");
    let mut flipped = fixture("zones.npz");
    let at = flipped.windows(8).position(|it| it == 7_u64.to_le_bytes()).unwrap();
    flipped[at] = 6;
    assert_refused(import(flipped, &zones(true).0), "array `id` is corrupt");
}

#[test]
fn a_blank_line_does_not_silently_move_the_rows_after_it() {
    let (single, pair) = (of_values(U16), schema(4, &[("a", 0, U16), ("b", 2, U16)]));
    assert_eq!(import("value\r\n1\r\n2\r\n\r\n", &single).unwrap().bytes(), [1, 0, 2, 0]);
    assert_refused(import("value\n1\n\n2\n", &single), "line 3 is blank, which may be a missing value");
    assert_refused(import("value\n1\n\"\"\n", &single), "line 3, column `value`: an empty value is not u16");
    let options = ImportOptions { defaults: vec![("value".into(), "9".into())], ..ImportOptions::default() };
    assert_eq!(import_bytes(b"value\n\"\"\n1\n", &single, &options).unwrap().bytes(), [9, 0, 1, 0]);
    let warnings = |text: &str| import(text, &pair).unwrap().warnings().concat();
    assert_eq!(warnings("a,b,note\r\n1,2,\"x\r\ny\"\r\n3,4,\r\n"), "");
    assert!(warnings("a,b\n1,2\n,\n3,4\n").starts_with("line 3 is blank"));
}

#[test]
fn a_declared_default_fills_what_is_absent_unless_readers_disagree_on_it() {
    let mut schema = schema(8, &[("id", 0, F32), ("at", 4, record(4, "x", F32))]);
    schema.defaults.insert("at.x".to_owned(), 0.5_f32.to_le_bytes().to_vec());
    let row = |x: f32| [7_f32.to_le_bytes(), x.to_le_bytes()].concat();
    let mut ids = safetensors("F32", 0, &[("id", &[1])]);
    ids.truncate(ids.len() - 4);
    ids.extend(7_f32.to_le_bytes());
    let files: [&[u8]; 4] = [b"id,at.x\n7,\n", b"id,other\n7,1\n", br#"{"id":7,"at":{"x":null}}"#, &ids];
    for file in files {
        assert_eq!(import(file, &schema).unwrap().bytes(), row(0.5));
    }
    assert_eq!(import(&ids, &schema).unwrap().warnings(), ["no array `at.x`, so every row gets its default"]);
    let renamed = ImportOptions { columns: vec![("at.x".to_owned(), "east".to_owned())], ..ImportOptions::default() };
    assert!(import_bytes(&ids, &schema, &renamed).unwrap_err().to_string().contains("no array `east`"));

    schema.defaults.insert("at.x".to_owned(), Vec::new());
    for (file, cause) in files.into_iter().zip(["different defaults"; 3].into_iter().chain(["no array `at.x`"])) {
        let error = import(file, &schema).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(import("id,at.x\n7,2\n", &schema).unwrap().bytes(), row(2.0));
}
