use super::{assert_refused, fixture, safetensors};
use crate::{Activation, Error, ImportedModel, ModelOptions, import_model};

const FEATURES: usize = 7;

fn import(bytes: &[u8]) -> Result<ImportedModel, Error> {
    import_model(bytes, FEATURES, &ModelOptions::default())
}

/// The rows of a fixture on which the model differs from the library by more than rounding.
fn differences(model: &ImportedModel, name: &str) -> Vec<String> {
    let bytes = fixture(&format!("{name}.f32"));
    let numbers: Vec<f32> = bytes.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect();
    assert!(!numbers.is_empty());
    let difference = |row: &[f32]| {
        let (ours, theirs) = (model.score(&row[..FEATURES]), row[FEATURES]);
        let is_close = (ours - theirs).abs() <= 4e-6 * theirs.abs().max(1.0);
        (!is_close).then(|| format!("{name}: {ours} for {row:?}"))
    };
    numbers.chunks(FEATURES + 1).filter_map(difference).collect()
}

fn assert_predicts(names: &str, extension: &str) {
    for name in names.split(' ').map(|name| format!("{name}.{extension}")) {
        let model = import(&fixture(&name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(differences(&model, &name), [""; 0]);
    }
}

fn edited(name: &str, from: &str, to: &str) -> Vec<u8> {
    let text = String::from_utf8(fixture(name)).unwrap();
    assert!(text.contains(from), "{from}");
    text.replacen(from, to, 1).into_bytes()
}

/// A LightGBM tree with a chain of equal splits of feature 0. Each left leaf is 1, and the right leaf at the end is 2.
fn chain(splits: usize, kind: u8, threshold: f64) -> Result<ImportedModel, Error> {
    let leaves = splits + 1;
    let list = |item: &dyn Fn(usize) -> String| (1..=splits).map(item).collect::<Vec<_>>().join(" ");
    let text = format!(
        "tree\nnum_class=1\nmax_feature_idx=0\nTree=0\nnum_leaves={leaves}\nnum_cat=0\nsplit_feature={}\nthreshold={}\n\
         decision_type={}\nleft_child={}\nright_child={}\nleaf_value={} 2\nend of trees",
        list(&|_| "0".to_owned()),
        list(&|_| threshold.to_string()),
        list(&|_| kind.to_string()),
        list(&|at| format!("-{at}")),
        list(&|at| if at < splits { at.to_string() } else { format!("-{}", at + 1) }),
        list(&|_| "1".to_owned()),
    );
    import_model(text.as_bytes(), 1, &ModelOptions::default())
}

#[test]
fn xgboost_models_predict_as_xgboost_does() {
    assert_predicts("logistic one-hot-forest logitraw pairwise poisson gamma tweedie absoluteerror cox aft", "json");
    assert_predicts("regression small", "ubj");
    let model = import(&fixture("logistic.json")).unwrap();
    assert_eq!((model.description(), model.steps()), ("XGBoost binary:logistic, 9 trees of depth up to 4", 64));
    assert_eq!(model.feature_names()[5..], ["carrier", "dest"]);
}

#[test]
fn after_early_stopping_only_a_wrapper_ends_at_the_best_round() {
    assert_predicts("stopped-wrapper stopped-booster", "json");
    let all_rounds = import(&fixture("stopped-booster.json")).unwrap();
    assert!(all_rounds.description().ends_with("including rounds after the best"));
    assert!(!differences(&all_rounds, "stopped-wrapper.json").is_empty(), "contrast");
}

#[test]
fn lightgbm_models_predict_as_lightgbm_does() {
    assert_predicts(
        "binary zero-is-missing nothing-missing forest dart one-leaf cross-entropy poisson tweedie quantile",
        "txt",
    );
    let saved_on_windows =
        format!("\u{feff}{}", String::from_utf8(fixture("binary.txt")).unwrap().replace('\n', "\r\n"));
    assert_eq!(differences(&import(saved_on_windows.as_bytes()).unwrap(), "binary.txt"), [""; 0]);
}

#[test]
fn every_kind_of_numeric_lightgbm_split_follows_its_rule_at_every_edge() {
    let zero = f64::from(1e-35_f32);
    let thresholds = [f64::NEG_INFINITY, -1e300, -2.5, -0.1, -zero, 0.0, zero, 0.1, 2.5, 1e300, f64::INFINITY];
    let around = |at: &f64| [(*at as f32).next_down(), *at as f32, (*at as f32).next_up()];
    let values: Vec<f32> = thresholds.iter().flat_map(around).chain([f32::NAN, -f32::NAN, -0.0]).collect();
    for (kind, threshold) in [0, 2, 4, 6, 8, 10].into_iter().flat_map(|kind| thresholds.map(|at| (kind, at))) {
        let model = chain(2, kind, threshold).unwrap();
        for &value in &values {
            let is_zero = f64::from(value).abs() <= zero || value.is_nan() && kind < 8;
            let is_missing = if kind >= 8 { value.is_nan() } else { kind >= 4 && is_zero };
            let number = if is_zero { 0.0 } else { value.into() };
            let goes_left = if is_missing { kind & 2 != 0 } else { number <= threshold };
            assert_eq!(model.score(&[value]), if goes_left { 1.0 } else { 2.0 }, "{kind}, {threshold:e}, {value:e}");
        }
    }
}

#[test]
fn dense_networks_predict_as_scikit_learn_does() {
    let options = ModelOptions::default().activation(Activation::Relu).output(Activation::Sigmoid);
    let model = import_model(&fixture("relu.safetensors"), FEATURES, &options).unwrap();
    assert_eq!(differences(&model, "relu.safetensors"), [""; 0]);
    assert_eq!(model.description(), "dense network 7-20-17-1 (`net.2`, `net.9`, `net.10`), relu, output sigmoid");
    let options = ModelOptions::default().activation("Tanh".parse().unwrap());
    let model = import_model(&fixture("tanh.safetensors"), FEATURES, &options).unwrap();
    assert_eq!(differences(&model, "tanh.safetensors"), [""; 0]);

    let without_bias = import(&safetensors("F32", 0x40, &[("weight", &[1, 7])])).unwrap();
    assert_eq!(without_bias.score(&[0.0, 0.0, 0.0, 2.0, 0.0, 0.0, 0.0]), 2.0 * f32::from_bits(0x4040_4040));
}

#[test]
fn unsupported_tree_models_are_refused_by_name() {
    for (name, words) in [
        ("multiclass.json", "it has 3 classes or outputs, but the table takes 1"),
        ("multiclass.txt", "it has 3 classes or outputs, but the table takes 1"),
        ("two-outputs.json", "it has 2 classes or outputs"),
        ("linear.json", "booster `gblinear`"),
        ("hinge.json", "objective `binary:hinge`"),
        ("linear.txt", "linear trees"),
        ("sqrt.txt", "objective `regression sqrt`"),
    ] {
        assert_refused(import(&fixture(name)), words);
    }
    for (bytes, words) in
        [(&b"\x80\x04\x95"[..], "pickle"), (b"[{}]", "dump_model"), (b"a,b\n", "not a model"), (b"", "empty")]
    {
        assert_refused(import(bytes), words);
    }
    for name in ["logistic.json", "binary.txt"] {
        assert_refused(import_model(&fixture(name), 8, &ModelOptions::default()), "`dest`), but the table takes 8");
        let options = ModelOptions::default().output(Activation::Exp);
        assert_refused(import_model(&fixture(name), FEATURES, &options), "takes no activation or output");
    }
    assert_refused(chain(8193, 4, 1.0), "a score takes 131088 steps, and a handler may take 131072");
}

#[test]
fn unsupported_networks_are_refused_by_name() {
    let network = |tensors: &[(&str, &[usize])]| import(&safetensors("F32", 0, tensors));
    assert_refused(network(&[("conv.weight", &[4, 1, 3])]), "convolutions are not supported; `conv.weight`");
    assert_refused(network(&[("a.weight", &[1, 7]), ("norm.weight", &[7])]), "normalisation layers");
    assert_refused(network(&[("lstm.weight_ih_l0", &[4, 7])]), "`lstm.weight_ih_l0` is not the `weight` or `bias`");
    assert_refused(network(&[("a.weight", &[3, 7])]), "it has 3 classes or outputs");
    assert_refused(network(&[("a.weight", &[257, 7]), ("b.weight", &[1, 257])]), "1 to 256 outputs");
    assert_refused(network(&[("a.weight", &[1, 6])]), "it has 6 features, but the table takes 7");
    assert_refused(network(&[("a.weight", &[1, 7]), ("a.bias", &[2])]), "`a.bias` has shape [2]");
    assert_refused(network(&[("a.weight", &[1, 7]), ("b.bias", &[1])]), "`b.bias` has no weight");
    assert_refused(
        network(&[("input.weight", &[4, 7]), ("head.weight", &[1, 4])]),
        "order of their names: `head`, `input`",
    );
    assert_refused(import(&fixture("relu.safetensors")), "which activation");
    assert_refused(import(&safetensors("I32", 0, &[("weight", &[1, 7])])), "quantised");
    assert_refused(import(&safetensors("F32", 0xff, &[("weight", &[1, 7])])), "not a finite f32");
    assert_refused("gelu".parse::<Activation>(), "`gelu` is not supported");
}

#[test]
fn damaged_models_are_refused() {
    for name in ["logistic.json", "regression.ubj", "zero-is-missing.txt", "relu.safetensors"] {
        let bytes = fixture(name);
        let options = name
            .starts_with("relu")
            .then_some(Activation::Relu)
            .into_iter()
            .fold(ModelOptions::default(), ModelOptions::activation);
        assert!(import_model(&bytes, FEATURES, &options).is_ok());
        for end in (0..bytes.len() - 1).rev().skip(1).step_by(bytes.len() / 12) {
            assert!(import_model(&bytes[..end], FEATURES, &options).is_err(), "{name} up to {end}");
        }
    }
    assert_refused(
        import(&edited("gamma.json", "\"left_children\":[1,", "\"left_children\":[0,")),
        "its own descendant",
    );
    assert_refused(
        import(&edited("gamma.json", "\"left_children\":[1,", "\"left_children\":[99,")),
        "node 99 is missing",
    );
    assert_refused(import(&edited("poisson.txt", "tree_sizes=", "tree_sizes=1 ")), "it lists 2 trees, but has 1");
    assert_refused(import(&b"{i\x01a".repeat(100)), "nested too deeply");
}
