//! The files that `table put` reads.

use ringfleet::tables::{Activation, ImportOptions, ModelOptions, TableSchema, TableShape, import_bytes, import_model};
use ringfleet_proto::control::{Scalar, Shape, TypedField};

use crate::{feed, fuzz};

fn fixtures<const N: usize>(names: [&str; N]) -> [Vec<u8>; N] {
    names.map(|name| std::fs::read(format!("{}/../ctl/tables/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap())
}

#[test]
fn models() {
    let seeds = fixtures(["gamma.json", "small.ubj", "forest.txt", "tanh.safetensors"]);
    let options = [ModelOptions::default(), ModelOptions::default().activation(Activation::Tanh)];
    assert!(seeds.iter().all(|seed| options.iter().any(|options| import_model(seed, 7, options).is_ok())));
    fuzz!(|plan| {
        // Few changes leave a file that is still a model.
        let bytes = feed(&seeds, &plan[..plan.len().min(1 + plan.len() % 16)]);
        match import_model(&bytes, 7, &options[usize::from(bytes.get(8) == Some(&b'{'))]) {
            Ok(model) => [0.0, 40.0, -1.0, f32::NAN, f32::MAX].iter().for_each(|value| _ = model.score(&[*value; 7])),
            Err(error) => {
                let text = error.to_string();
                assert!(text.lines().count() == 1 && !text.starts_with("the imported model is invalid"), "{text}");
            }
        }
    });
}

#[test]
fn models_of_frames() {
    let seeds = ["mixed.txt", "dart.json", "sklearn-boosting.json", "forest.onnx"].map(|name| format!("frames/{name}"));
    let seeds = fixtures(seeds.each_ref().map(String::as_str));
    let schema = TableSchema::new("scorer.model".to_owned(), 0, TableShape::Model { features: 64 });
    let mut options = ImportOptions::default();
    options.model = ModelOptions::default().missing(0.0);
    options.model.category_values = true;
    assert!(seeds.iter().all(|seed| import_bytes(seed, &schema, &options).is_ok()));
    fuzz!(|plan| {
        if let Err(error) = import_bytes(&feed(&seeds, &plan[..plan.len().min(1 + plan.len() % 16)]), &schema, &options)
        {
            let text = error.to_string();
            assert!(text.lines().count() == 1 && !text.starts_with("the imported model is invalid"), "{text}");
        }
    });
}

#[test]
fn arrays() {
    let seeds = fixtures(["zones.npy", "zones.npz", "zones-fortran-big-endian.npz", "zones.safetensors"]);
    let field = |name: &str, offset_bytes, shape| TypedField { name: name.to_owned(), offset_bytes, shape };
    let array = |element, len| Shape::Array { element: Box::new(element), len };
    let fields = vec![
        field("at.x", 0, Shape::Scalar(Scalar::F32)),
        field("grid", 4, array(array(Shape::Scalar(Scalar::I16), 3), 2)),
        field("open", 16, Shape::Bool),
    ];
    let schema = TableSchema::new("t".to_owned(), 0, TableShape::Rows { row_bytes: 20, fields });
    let import = |bytes: &[u8]| import_bytes(bytes, &schema, &ImportOptions::default());
    assert!(seeds.iter().all(|seed| import(seed).is_ok()));
    fuzz!(|plan| {
        match import(&feed(&seeds, &plan[..plan.len().min(1 + plan.len() % 16)])) {
            Ok(rows) => assert!(rows.bytes().chunks(20).all(|row| row[16] <= 1 && row[17..] == [0; 3])),
            Err(error) => assert_eq!(error.to_string().lines().count(), 1, "one line: {error}"),
        }
    });
}
