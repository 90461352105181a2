//! What differs between the libraries' releases, and what a later one may add. `fixtures/make_newest.py` writes `fixtures/newest/`.

use ringfleet_control::tables::{TableSchema, TableShape};

use super::{assert_refused, fixture, path};
use crate::{Error, ImportedModel, ModelCheck, ModelOptions, import_declared, import_model};

/// Imports a model for a handler that has its own order of cities, and compares it with the library's predictions in the folder's rows.
fn checked(bytes: &[u8], folder: &str, name: &str, outputs: usize) -> Result<ImportedModel, Error> {
    let cities: &[&str] = &["Zürich", "None", "Köln", "Bern", "東京"];
    let features = [("price", None), ("city", Some(cities)), ("port", Some(&[][..]))];
    let schema =
        TableSchema::new("t".to_owned(), 0, TableShape::Model { features: 3 }).declaring(features.into_iter(), outputs);
    let mut check = ModelCheck::file(path(&format!("{folder}/rows.csv")));
    check.predictions = (0..outputs).map(|at| format!("{name} {at}")).collect();
    import_declared(bytes, &schema, &ModelOptions { check: Some(check), ..ModelOptions::default().missing(f32::NAN) })
}

fn edited(name: &str, from: &str, to: &str) -> Vec<u8> {
    let bytes = fixture(name);
    let at = bytes.windows(from.len()).position(|it| it == from.as_bytes()).expect(from);
    [&bytes[..at], to.as_bytes(), &bytes[at + from.len()..]].concat()
}

fn import(bytes: &[u8], features: usize) -> Result<ImportedModel, Error> {
    import_model(bytes, features, &ModelOptions::default())
}

#[test]
fn models_of_the_newest_libraries_give_their_predictions() {
    for (folder, name, outputs) in [
        ("xgboost-3.4", "categories.ubj", 1),
        ("newest", "categories.ubj", 1),
        ("newest", "dart-vectors.json", 2),
        ("newest", "expectile.json", 1),
        ("newest", "rare.json", 1),
        ("newest", "rare-poisson.json", 1),
        ("newest", "rare-tweedie.json", 1),
        ("newest", "rare-cox.json", 1),
        ("newest", "rare-gamma.json", 1),
        ("newest", "raw-classifier.json", 1),
        ("newest", "raw-regressor.json", 1),
        ("newest", "sklearn-sets.json", 1),
        ("newest", "sklearn-hashes.json", 1),
    ] {
        let model = checked(&fixture(&format!("{folder}/{name}")), folder, name, outputs);
        let model = model.unwrap_or_else(|error| panic!("{folder}/{name}: {error}"));
        assert_eq!((model.checked_rows(), model.warnings()), (30, &[][..]), "{folder}/{name}");
    }
}

#[test]
fn the_marker_of_missing_values_spares_categories_since_release_3_5() {
    for (folder, is_spared) in [("xgboost-3.4", false), ("newest", true)] {
        let bytes = fixture(&format!("{folder}/categories.ubj"));
        let score = |marker: f32, row: [f32; 3]| {
            import_model(&bytes, 3, &ModelOptions::default().missing(marker)).unwrap().score(&row)
        };
        for city in [0.0, 1.0, 2.0, 3.0, 4.0] {
            let expected = score(f32::NAN, [7.5, if is_spared { city } else { f32::NAN }, f32::NAN]);
            assert_eq!(score(city, [7.5, city, f32::NAN]), expected, "{folder}: city {city}");
        }
        assert_eq!(score(0.25, [0.25, 1.0, 2.0]), score(f32::NAN, [f32::NAN, 1.0, 2.0]), "{folder}: price");
    }
}

#[test]
fn a_tiny_base_score_of_a_count_is_raised_since_release_3_5() {
    let score = |release| import(&edited("newest/rare-poisson.json", "[3,5,", release), 3).unwrap().score(&[0.0; 3]);
    assert!((score("[3,5,") / score("[3,4,") - 1e-6 / 1e-9).abs() < 0.1);
}

#[test]
fn outputs_that_depend_on_each_other_are_refused() {
    assert_refused(import(&fixture("newest/quantiles.json"), 3), "sorts several quantiles");
    assert_refused(import(&fixture("newest/expectiles.json"), 3), "derives several expectiles");
    let unsorted = edited("two-outputs.json", "reg:squarederror", "reg:quantileerror");
    assert_eq!(crate::describe_model(&unsorted).unwrap()["outputs"], 2, "release 3.2 does not sort");
}

#[test]
fn a_raw_logit_starts_from_a_probability_before_release_1_3_1() {
    let score = |release: &str| {
        let mut document: serde_json::Value =
            serde_json::from_slice(&edited("logitraw.json", "[3,2,0]", release)).unwrap();
        document["learner"]["learner_model_param"]["base_score"] = "5E-1".into();
        import(document.to_string().as_bytes(), 7).unwrap().score(&[0.0; 7])
    };
    assert!((score("[1,3,1]") - score("[1,3,0]") - 0.5).abs() < 1e-6);
}

#[test]
fn a_later_release_is_warned_of_until_rows_have_checked_it() {
    for (name, from, to, words) in [
        ("expectile.json", "\"version\":[3,5,", "\"version\":[3,99,", "it is from XGBoost 3.99"),
        ("sklearn-sets.json", "\"release\": [1,", "\"release\": [9,", "it is from scikit-learn 9.10"),
    ] {
        let later = edited(&format!("newest/{name}"), from, to);
        assert!(import(&later, 3).unwrap().warnings().concat().contains(words), "{name}");
        assert_eq!(checked(&later, "newest", name, 1).unwrap().warnings(), [""; 0]);
    }
}

#[test]
fn unknown_splits_objectives_and_members_are_refused_by_name() {
    for (name, from, to, words) in [
        ("gamma.json", "\"split_type\":[", "\"split_type\":[2,", "node 0 has the unknown split type 2"),
        ("gamma.json", "reg:gamma", "reg:beta", "objective `reg:beta`"),
        ("multiclass.json", "multi:soft", "multi:softer_", "objective `multi:softer_"),
        ("gamma.json", "\"learner\"", "\"calibration\":1,\"learner\"", "member `calibration`"),
        ("gamma.json", "\"base_score\"", "\"scale\":2,\"base_score\"", "member `scale`"),
        ("gamma.json", "\"parents\"", "\"slopes\":[],\"parents\"", "member `slopes`"),
        ("frames/dart.json", "\"tree_info\"", "\"bias\":1,\"tree_info\"", "member `bias`"),
        ("tweedie.json", "\"tweedie_variance_power\"", "\"link\"", "member `link`"),
        ("frames/dart.json", "\"type\":", "\"type\":9", "categories have the unknown type 9"),
        ("frames/sklearn-forest.json", "\"left\"", "\"slopes\":[],\"left\"", "member `slopes`"),
        ("frames/forest.onnx", "nodes_hitrates", "nodes_gradient", "attribute `nodes_gradient`"),
        ("binary.txt", "version=v4", "version=v5", "version `v5`"),
        ("binary.txt", "label_index", "offset", "line `offset`"),
        ("binary.txt", "shrinkage", "slope", "tree 0: its line `slope`"),
        ("binary.txt", "sigmoid:", "probit sigmoid:", "objective `binary probit"),
        ("multiclass.txt", "num_class:3", "num_class:3 ordinal", "objective `multiclass num_class:3 ordinal`"),
        ("binary.txt", "num_tree_per_iteration=1", "num_tree_per_iteration=2", "`num_tree_per_iteration`"),
        ("frames/days.txt", "decision_type=2", "decision_type=17", "unknown decision type 17"),
        ("frames/days.txt", "decision_type=2", "decision_type=12", "unknown decision type 12"),
    ] {
        assert_refused(crate::describe_model(&edited(name, from, to)), words);
    }
}
