use std::vec::Vec;

use super::*;

const NAN: u32 = 0x7fc0_0000;

/// One group. Tree 0 gives 1 or 2 by feature 0, and tree 1 gives 10 or 20 by whether feature 1 is category 3 or 33.
fn forest(first_flags: u32, threshold: f32) -> Vec<u32> {
    let mut nodes: Vec<[u32; 2]> = (0..12).map(|leaf| [NAN, leaf]).collect();
    nodes[0] = [threshold.to_bits(), 8 | first_flags];
    nodes[1] = [0, 10 | 1 << FEATURE_SHIFT | CATEGORICAL | NEGATE];
    let values = [0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 1.0, 2.0, 10.0, 20.0].map(f32::to_bits);
    let header = [MAGIC, TREES, 2, 16, IDENTITY, 100_f32.to_bits(), 1_f32.to_bits(), 1, 12, 0, 2 | HAS_CATEGORIES, 0];
    [&header[..], nodes.as_flattened(), &values, &[2, 1 << 3, 1 << 1]].concat()
}

/// `relu(a - b) + 2 * relu(b - a) + 0.5`
fn two_layers() -> Vec<u32> {
    let row = |values: &[f32]| (0..BLOCK).map(|at| values.get(at).map_or(0, |value| value.to_bits())).collect();
    let parts: [Vec<u32>; 9] = [
        [MAGIC, DENSE, 2, 96, IDENTITY, 0, 1_f32.to_bits(), 2].into(),
        [2, 2, RELU, 0].into(),
        row(&[]),
        row(&[1.0, -1.0]),
        row(&[-1.0, 1.0]),
        [2, 1, IDENTITY, 0].into(),
        row(&[0.5]),
        row(&[1.0]),
        row(&[2.0]),
    ];
    parts.concat()
}

#[test]
fn trees_follow_thresholds_categories_and_missing_values() {
    let model = forest(0, 5.0);
    assert_eq!(check(&model, 2), Ok(()));
    let cases = [([4.9, 3.0], 121.0), ([5.0, 4.0], 112.0), ([f32::NAN, 33.5], 121.0), ([6.0, f32::NAN], 122.0)];
    for (features, expected) in cases {
        assert_eq!(score(&model, &features), expected, "{features:?}");
    }
    for outside in [-1.0, 64.0, 1e30, f32::INFINITY] {
        assert_eq!(score(&model, &[0.0, outside]), 111.0, "{outside}");
    }
    assert_eq!([4.0, 6.0].map(|x| score(&forest(NEGATE, -5.0), &[x, 0.0])), [112.0, 111.0]);
}

#[test]
fn a_network_applies_its_layers_in_order() {
    let model = two_layers();
    assert_eq!(check(&model, 2), Ok(()));
    assert_eq!([[3.0, 1.0], [1.0, 3.0]].map(|features| score(&model, &features)), [2.5, 4.5]);
    assert_eq!(score(&model, &[-f32::NAN, 0.0]).to_bits(), NAN);
}

#[test]
fn the_exponential_is_close_to_the_exact_one() {
    for x in (-8700..=8800).map(|hundredths| hundredths as f32 / 100.0) {
        assert!((f64::from(exp(x)) / f64::from(x).exp() - 1.0).abs() < 3e-7, "{x}");
    }
    assert_eq!([f32::NEG_INFINITY, 0.0, f32::INFINITY].map(|x| activate(TANH, x)), [-1.0, 0.0, 1.0]);
}

#[test]
fn a_damaged_model_is_refused_or_stays_in_bounds() {
    let mut accepted = 0;
    for model in [forest(0, 5.0), two_layers()] {
        assert!(check(&model, 3).is_err());
        assert!((0..model.len()).all(|len| check(&model[..len], 2).is_err()));
        for (at, bit) in (0..model.len()).flat_map(|at| (0..32).map(move |bit| (at, bit))) {
            let mut damaged = model.clone();
            damaged[at] ^= 1 << bit;
            if check(&damaged, 2).is_ok() {
                accepted += 1;
                for value in [-1e9, 3.0, 1e9, f32::NAN] {
                    let _ = score(&damaged, &[value, value]);
                }
            }
        }
    }
    assert!(accepted > 1000);
}

#[test]
fn several_outputs_are_scored_one_by_one_and_each_is_checked() {
    let (mut first, second) = (forest(0, 5.0), two_layers());
    first.resize(first.len().next_multiple_of(4), 0);
    let ends = [12, 12 + first.len() as u32, 12 + (first.len() + second.len()) as u32, 0];
    let mut model = [&[MAGIC, SEVERAL, 2, 112, IDENTITY, 0, 0, 2][..], &ends, &first, &second].concat();
    assert_eq!((check(&model, 2), outputs(&model)), (Ok(()), 2));
    let mut found = [9.0; 3];
    scores(&model, &[115.5, 4.0], &mut found);
    assert_eq!(found, [112.0, 112.0, 0.0]);
    model[4] = SOFTMAX;
    scores(&model, &[115.5, 4.0], &mut found);
    assert_eq!(found, [0.5, 0.5, 0.0]);
    scores(&second, &[3.0, 1.0], &mut found);
    assert_eq!(found, [2.5, 0.0, 0.0]);

    for (at, word) in [(3, 16), (4, RELU), (7, 3), (7, 1), (8, 0), (9, ends[1] + 1), (10, ends[2] + 4), (14, 3)] {
        let mut damaged = model.clone();
        damaged[at] = word;
        assert!(check(&damaged, 2).is_err(), "word {at}");
    }
}

#[test]
fn the_signature_of_features_is_a_stored_format() {
    let words = signature([("a", None), ("b", Some(&[][..])), ("c", Some(&["x", "y"][..]))]);
    assert_eq!(words, [0x314e_4652, 0xa4f5_dd65, 0xe750_7877]);
    let model = [&forest(0, 5.0)[..], &words].concat();
    assert_eq!((check(&model, 2), signature_of(&model), signature_of(&two_layers())), (Ok(()), Some(words), None));
}
