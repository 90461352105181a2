//! Models of DataFrames, from `fixtures/make_frames.py`: names, categories, markers, warnings and the check.

use ringfleet_control::tables::{TableSchema, TableShape};

use super::{assert_refused, fixture, path};
use crate::{
    Error, ImportOptions, ImportedModel, ModelCheck, ModelOptions, Precision, Rounds, import_bytes, import_declared,
    import_model,
};

const MIXED: [&str; 5] = ["unit price", "plan", "month", "zip", "size"];

fn file(name: &str) -> Vec<u8> {
    fixture(&format!("frames/{name}"))
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

/// Options that compare with the library's predictions on the held-out rows.
fn checking(name: &str) -> ModelOptions {
    let mut check = ModelCheck::file(path("frames/rows.csv"));
    check.predictions = strings(&[name]);
    ModelOptions { check: Some(check), ..ModelOptions::default() }
}

fn checked(
    name: &str,
    features: usize,
    change: impl FnOnce(ModelOptions) -> ModelOptions,
) -> Result<ImportedModel, Error> {
    import_model(&file(name), features, &change(checking(name)))
}

fn plain(name: &str, features: usize) -> ImportedModel {
    import_model(&file(name), features, &ModelOptions::default()).unwrap()
}

fn naming(names: &[&str]) -> impl FnOnce(ModelOptions) -> ModelOptions {
    |options| ModelOptions { features: strings(names), ..options }
}

type Declared<'a> = (&'a str, Option<&'a [&'a str]>);

fn declaring(features: &[Declared<'_>], outputs: usize) -> TableSchema {
    let shape = TableShape::Model { features: features.len() as u32 };
    TableSchema::new("t".to_owned(), 0, shape).declaring(features.iter().copied(), outputs)
}

fn named(names: &[&str]) -> TableSchema {
    declaring(&names.iter().map(|name| (*name, None)).collect::<Vec<_>>(), 1)
}

#[track_caller]
fn assert_warns(model: &ImportedModel, words: &str) {
    assert!(model.warnings().iter().any(|warning| warning.contains(words)), "{:?} lack `{words}`", model.warnings());
}

#[test]
fn models_of_frames_give_their_librarys_predictions_by_codes_and_by_values() {
    for name in ["mixed.ubj", "mixed.txt", "dart.json", "sklearn-boosting.json"] {
        for category_values in [false, true] {
            let model = checked(name, 5, |options| ModelOptions { category_values, ..options });
            assert_eq!(model.unwrap_or_else(|error| panic!("{name}: {error}")).checked_rows(), 40);
        }
    }
    assert_eq!(checked("sklearn-forest.json", 2, |options| options).unwrap().warnings(), [""; 0]);
    assert_eq!(checked("forest.onnx", 2, naming(&["unit price", "age"])).unwrap().warnings(), [""; 0]);
    assert_refused(import_model(&file("mixed.ubj"), 5, &checking("mixed.txt")), "40 of 40 rows, first in line 2");
    assert_refused(checked("forest.onnx", 2, |options| options), "no column `0`, `1`");
    assert_refused(import_model(&file("marker.json"), 1, &checking("is_web")), "column `is_web`");
}

#[test]
fn a_tolerance_replaces_the_default() {
    let within = |difference| {
        let check = checking("mixed.txt").check.map(|check| check.tolerance(difference));
        import_model(&file("mixed.ubj"), 5, &ModelOptions { check, ..ModelOptions::default() })
    };
    assert!(within(10.0).is_ok());
    assert_refused(within(0.1), "it differs");
    assert_refused(within(f64::NAN), "the tolerance");
}

#[test]
fn a_category_is_its_code_unless_values_are_asked_for_and_the_code_of_a_null_is_missing() {
    for name in ["mixed.ubj", "mixed.txt"] {
        let by_code = plain(name, 5);
        assert_warns(
            &by_code,
            "pass `zip` as a code: 0 = `-5`, 1 = `20`, 2 = `99999`; set the option `category-values`",
        );
        assert_eq!(by_code.codes()[3], ("size".to_owned(), strings(&["small", "large"])));
        let options = ModelOptions { category_values: true, ..ModelOptions::default() };
        let by_value = import_model(&file(name), 5, &options).unwrap();
        let mut distinct = std::collections::BTreeSet::new();
        for (price, month) in
            [-9.0, 0.0, 9.0].into_iter().flat_map(|price| (0..12_u8).map(move |month| (price, f32::from(month))))
        {
            for (code, zip) in [(0.0, -5.0), (1.0, 20.0), (2.0, 99_999.0), (f32::NAN, 21.0), (-1.0, f32::NAN)] {
                let score = by_code.score(&[price, 1.0, month, code, 0.0]);
                assert_eq!(by_value.score(&[price, 1.0, month + 1.0, zip, 0.0]), score);
                distinct.insert(score.to_bits());
            }
            assert_eq!(
                by_code.score(&[price, -1.0, month, 0.0, -1.0]),
                by_code.score(&[price, f32::NAN, month, 0.0, f32::NAN])
            );
        }
        assert!(distinct.len() > 9, "{name}");
    }
}

#[test]
fn categories_that_the_file_does_not_tell_are_warned_of_and_can_be_given() {
    assert_warns(&plain("cities.json", 1), "does not tell the categories of `city`");
    let giving = |names: &[&str]| {
        let categories = vec![("city".to_owned(), strings(names))];
        checked("cities.json", 1, |options| ModelOptions { categories, ..options })
    };
    assert!(giving(&["Bern", "Genève", "Zürich"]).is_ok());
    assert_refused(giving(&["Genève", "Bern", "Zürich"]), "not those of training");

    // The ordered category could now be either of two columns with the values 0 and 1.
    let text = String::from_utf8(file("mixed.txt")).unwrap().replace("max_feature_idx=4", "max_feature_idx=5");
    let text = text.replace(" size\n", " size flag\n").replace(" [0:1]\n", " [0:1] [0:1]\n");
    let model = import_model(text.as_bytes(), 6, &ModelOptions::default()).unwrap();
    assert_warns(&model, "which features 1 of its lists of categories belong to");
    assert_eq!(model.codes().len(), 3);
}

#[test]
fn the_check_names_the_option_that_a_model_needs() {
    assert_refused(checked("marker.json", 1, |options| options), "agree with the option `missing` set to -999");
    assert!(
        checked("marker.json", 1, |options| options.missing(-999.0))
            .unwrap()
            .description()
            .ends_with("-999 is missing")
    );

    assert_warns(&plain("sparse.json", 1), "sparse matrix");
    assert_refused(checked("sparse.json", 1, naming(&["is_web"])), "`missing` set to 0");
    assert_eq!(
        checked("sparse.json", 1, |options| naming(&["is_web"])(options.missing(0.0))).unwrap().warnings(),
        [""; 0]
    );

    assert_warns(&plain("mixed.ubj", 5), "does not say what marked them");
    assert_warns(&checked("mixed.ubj", 5, |options| options).unwrap(), "does not say what marked them");
    assert!(
        !checked("mixed.ubj", 5, |options| options.missing(f32::NAN)).unwrap().warnings().concat().contains("marked")
    );
}

#[test]
fn thresholds_that_f32_cannot_follow_are_warned_of() {
    assert_warns(&plain("days.txt", 1), "`f32` cannot resolve the thresholds of `day`");
    assert_refused(
        checked("days.txt", 1, |options| options),
        "`day` is 20260303, which `f32` rounds across a threshold",
    );

    assert_warns(&plain("rates.txt", 1), "right on a threshold of `rate`");
    assert_refused(checked("rates.txt", 1, |options| options), "`precision` set to f64");
    let model = checked("rates.txt", 1, |options| ModelOptions { precision: Some(Precision::F64), ..options }).unwrap();
    assert_eq!(model.warnings(), [""; 0]);
    assert_ne!(model.score(&[0.15]), model.score(&[0.15_f32.next_up()]));
    assert_eq!(import_model(&fixture("binary.txt"), 7, &ModelOptions::default()).unwrap().warnings(), [""; 0]);
}

#[test]
fn the_rounds_after_early_stopping_can_be_chosen() {
    let import =
        |name: &str, rounds| import_model(&fixture(name), 7, &ModelOptions { rounds, ..ModelOptions::default() });
    let [wrapper, booster] = ["stopped-wrapper.json", "stopped-booster.json"].map(|name| import(name, None).unwrap());
    assert_warns(&booster, "set the option `rounds`");
    let best = import("stopped-booster.json", Some(Rounds::Best)).unwrap();
    assert!(best.bytes() == wrapper.bytes() && !best.warnings().concat().contains("rounds"));
    assert_eq!(import("stopped-wrapper.json", Some(Rounds::All)).unwrap().bytes(), booster.bytes());
    assert_refused(import("gamma.json", Some(Rounds::Best)), "not stopped early");
    assert_refused(import("binary.txt", Some(Rounds::Best)), "only a file of XGBoost");
}

#[test]
fn a_marker_goes_where_nan_goes_and_nothing_else_changes() {
    for (name, marker) in
        [("logistic.json", 0.0), ("logistic.json", 3.0), ("binary.txt", -5.0), ("regression.ubj", f32::INFINITY)]
    {
        let [own, marked] =
            [f32::NAN, marker].map(|it| import_model(&fixture(name), 7, &ModelOptions::default().missing(it)).unwrap());
        let rows = fixture(&format!("{name}.f32"));
        for (at, row) in rows.chunks(32).map(bytemuck::pod_read_unaligned::<[f32; 8]>).enumerate() {
            let mut row = row[..7].to_vec();
            row[at % 7] = [marker, marker.next_up(), marker.next_down(), -marker][at % 4];
            let unmarked: Vec<f32> = row.iter().map(|it| if *it == marker { f32::NAN } else { *it }).collect();
            assert_eq!(marked.score(&row), own.score(&unmarked), "{name}: {row:?}");
        }
    }
}

#[test]
fn features_are_put_in_the_handlers_order_and_other_names_are_refused() {
    let target = named(&["size", "zip", "unused", "month", "plan", "Unit_Price"]);
    for name in ["mixed.ubj", "mixed.txt"] {
        let model = import_declared(&file(name), &target, &checking(name)).unwrap();
        assert_eq!(model.score(&[1.0, 2.0, 7.0, 5.0, 0.0, 3.5]), plain(name, 5).score(&[3.5, 0.0, 5.0, 2.0, 1.0]));
        assert_eq!(model.feature_names()[0], "size");
    }
    let import = |name: &str, names: &[&str], given: &[&str]| {
        import_declared(&file(name), &named(names), &naming(given)(ModelOptions::default()))
    };
    assert_refused(import("mixed.ubj", &MIXED[..4], &[]), "it needs `size`, but the handler passes `unit price`");
    assert_refused(import("days.txt", &["date"], &[]), "it needs `day`");
    assert!(import("days.txt", &["date"], &["date"]).is_ok());
    assert_warns(&import("days.txt", &["-day"], &[]).unwrap(), "its `day` is taken for the handler's `-day`");
    assert_refused(
        import("sklearn-forest.json", &MIXED, &["age", "plan"]),
        "`age` is given as feature 0, but is feature 1",
    );
    assert_warns(&import("forest.onnx", &["a", "b"], &[]).unwrap(), "taken to be `a`, `b`");

    let dense = |given: &[&str]| {
        let options = naming(given)(ModelOptions::default().activation(crate::Activation::Tanh));
        import_declared(&fixture("tanh.safetensors"), &named(&["a", "b", "c", "d", "e", "f", "g"]), &options)
    };
    let (straight, turned) = (dense(&[]).unwrap(), dense(&["g", "a", "b", "c", "d", "e", "f"]).unwrap());
    let score = straight.score(&[1.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0]);
    assert_eq!(turned.score(&[0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 1.0]), score);
    assert_ne!(turned.score(&[1.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0]), score);
}

#[test]
fn only_the_built_in_scorer_takes_a_model_with_fewer_features() {
    let import = |table: &str| {
        let schema = TableSchema::new(table.to_owned(), 0, TableShape::Model { features: 64 });
        import_bytes(
            &file("mixed.txt"),
            &schema,
            &ImportOptions { model: checking("mixed.txt"), ..ImportOptions::default() },
        )
    };
    assert!(import("scorer.model").unwrap().warnings().concat().contains("as a code"));
    assert_refused(import("cards.risk"), "but the table takes 64");
}

#[test]
fn damaged_onnx_and_other_operators_are_refused() {
    let bytes = file("forest.onnx");
    // The last bytes list the versions of operators.
    for end in (0..bytes.len() - 60).step_by(7) {
        assert!(import_model(&bytes[..end], 2, &ModelOptions::default()).is_err(), "up to {end}");
    }
    let at = bytes.windows(4).position(|word| word == b"NONE").unwrap();
    let edited = [&bytes[..at], b"WHAT", &bytes[at + 4..]].concat();
    assert_refused(import_model(&edited, 2, &ModelOptions::default()), "transform `WHAT`");
}

#[test]
fn a_handler_passes_categories_as_it_declares() {
    let mut features: [Declared<'_>; 5] = MIXED.map(|name| (name, None));
    features[1].1 = Some(&["pro", "team", "NA", "free"]);
    features[2].1 = Some(&[]);
    features[3].1 = Some(&["99999", "20.0", "-5"]);
    features[4].1 = Some(&["large", "small"]);
    for name in ["mixed.ubj", "mixed.txt", "sklearn-boosting.json"] {
        let model = import_declared(&file(name), &declaring(&features, 1), &checking(name).missing(f32::NAN)).unwrap();
        assert_eq!(model.warnings(), ["it was trained without `team` of `plan`, which will count as missing"]);
        assert_eq!(
            ringfleet_abi::model::signature_of(bytemuck::cast_slice(model.bytes())),
            Some(ringfleet_abi::model::signature(features))
        );
    }
    let model = import_declared(&file("mixed.ubj"), &declaring(&features, 1), &ModelOptions::default()).unwrap();
    for (position, code) in [(0.0, 2.0), (1.0, f32::NAN), (2.0, 0.0), (3.0, 1.0)] {
        assert_eq!(
            model.score(&[4.0, position, 3.0, 0.0, 1.0]),
            plain("mixed.ubj", 5).score(&[4.0, code, 2.0, 2.0, 0.0])
        );
    }
    let with_plan = |plan: &[&str]| {
        let mut features: [Declared<'_>; 5] = features;
        features[1].1 = Some(plan);
        import_declared(&file("mixed.ubj"), &declaring(&features, 1), &ModelOptions::default())
    };
    assert_refused(with_plan(&[]), "passes `plan` as a number, but its categories are `NA`");
    assert_refused(with_plan(&["a"]), "but the handler's are `a`");
}

#[test]
fn models_of_several_classes_give_their_librarys_probabilities() {
    let numbers = ["unit price", "age"];
    let models = [
        ("classes.json", &MIXED[..]),
        ("classes.txt", &MIXED[..4]),
        ("vectors.json", &numbers[..]),
        ("classes.onnx", &numbers[..]),
    ];
    for (name, names) in models {
        let import = |order: [u8; 3], outputs| {
            let mut check = ModelCheck::file(path("frames/rows.csv"));
            check.predictions = order.map(|at| format!("{name} {at}")).into();
            let schema = declaring(&names.iter().map(|name| (*name, None)).collect::<Vec<_>>(), outputs);
            import_declared(&file(name), &schema, &ModelOptions { check: Some(check), ..ModelOptions::default() })
        };
        assert_eq!(import([0, 1, 2], 3).unwrap_or_else(|error| panic!("{name}: {error}")).checked_rows(), 40);
        assert_refused(import([0, 2, 1], 3), "it differs");
        assert_refused(import([0, 1, 2], 4), "it has 3 classes or outputs, but the table takes 4");
    }
}

#[test]
fn a_dense_network_has_an_output_for_each_row_of_its_last_layer() {
    let mut bytes = super::safetensors("F32", 0, &[("weight", &[2, 2])]);
    let end = bytes.len() - 16;
    bytes[end..].copy_from_slice(bytemuck::cast_slice(&[1.0_f32, 2.0, 3.0, 5.0]));
    let import = |options| import_declared(&bytes, &declaring(&[("a", None), ("b", None)], 2), &options);
    assert_eq!(import(ModelOptions::default()).unwrap().scores(&[1.0, 10.0]), [21.0, 53.0]);
    let softmax = import(ModelOptions::default().output(crate::Activation::Softmax)).unwrap();
    assert_eq!(softmax.scores(&[3.0, -2.0]), [0.5, 0.5]);
    assert_refused(import(ModelOptions::default().activation(crate::Activation::Softmax)), "only follow the last");
}

#[test]
fn a_check_that_fails_on_an_unknown_category_names_it() {
    let rows = tempfile::NamedTempFile::with_suffix(".csv").unwrap();
    std::fs::write(&rows, "unit price,plan,month,zip,size,prediction\n5.75,por,4,,small,99\n").unwrap();
    let options = ModelOptions { check: Some(ModelCheck::file(rows.path())), ..ModelOptions::default() };
    assert_refused(import_model(&file("mixed.ubj"), 5, &options), "`plan` is `por`, which is no known category");
}
