use ringfleet_abi::model::{
    BLOCK, CATEGORICAL, DENSE, FEATURE_SHIFT, GROUP, HAS_CATEGORIES, IDENTITY, MAGIC, NEGATE, SEVERAL, SIGMOID,
    SOFTMAX, TANH, TREES,
};
use ringfleet_seed::Rng;

use super::*;

/// Often equal to another one, or a neighbour that differs in a single byte.
fn number(random: &mut Rng) -> f32 {
    const SPECIAL: [f32; 8] = [0.0, f32::from_bits(1), f32::MIN_POSITIVE, 1.0, 3.0, f32::MAX, f32::INFINITY, f32::NAN];
    let size = match random.below(4) {
        0 => SPECIAL[random.below(8) as usize],
        1 => f32::from_bits(random.draw() as u32),
        _ => f32::from_bits(0x3f7f_7f7f + ((random.below(3) as u32) << (8 * random.below(4)))),
    };
    if random.below(2) == 0 { size } else { -size }
}

fn small(random: &mut Rng) -> u32 {
    (random.below(2001) as f32 / 3000.0 - 0.3).to_bits()
}

/// Any links that are valid, so paths share nodes, end early and have cycles.
fn forest(random: &mut Rng, features: usize, groups: &[u32]) -> Vec<u32> {
    let nodes = groups.len() * GROUP + 600;
    let steps = groups.iter().map(|steps| (steps & !HAS_CATEGORIES).max(1) * GROUP as u32).sum();
    let mut words = vec![MAGIC, TREES, features as u32, steps, IDENTITY, small(random), 1_f32.to_bits()];
    words.extend([groups.len() as u32, nodes as u32, 0]);
    words.extend(groups.iter().chain(&[0]).take(groups.len().next_multiple_of(2)));
    for _ in 0..nodes {
        let link = (random.below(features as u64) as u32) << FEATURE_SHIFT | (random.draw() as u32 & NEGATE);
        let child = random.below(nodes as u64 - 1) as u32;
        words.extend(match random.below(20) {
            0 => [0, link | child | CATEGORICAL],
            1 => [f32::NAN.to_bits(), link | (nodes as u32 - 1)],
            _ => [number(random).to_bits(), link | child],
        });
    }
    words.extend((0..nodes).map(|_| small(random)));
    words.extend([1, 0b1001]);
    words
}

fn network(random: &mut Rng, features: usize) -> Vec<u32> {
    let mut words = vec![MAGIC, DENSE, features as u32, 0, SIGMOID, 0, 1_f32.to_bits(), 3];
    for (inputs, outputs) in [(features, 40_usize), (40, 7), (7, 1)] {
        let weights = (inputs + 1) * outputs.next_multiple_of(BLOCK);
        words.extend([inputs as u32, outputs as u32, random.below(u64::from(TANH) + 1) as u32, 0]);
        words.extend((0..weights).map(|_| small(random)));
        words[3] += weights as u32;
    }
    words
}

#[track_caller]
fn assert_same_bits(words: &[u32], features: usize, mut value: impl FnMut() -> f32) {
    assert_eq!(model::check(words, features), Ok(()));
    let scorer = Scorer::new(words);
    for _ in 0..40 {
        let features = Vec::from_iter((0..features).map(|_| value()));
        let (mut found, mut expected) = ([0.0; 3], [0.0; 3]);
        model::scores_with(words, &mut found, |output, part| scorer.score(output, part, &features));
        model::scores(words, &features, &mut expected);
        assert_eq!(found.map(f32::to_bits), expected.map(f32::to_bits), "{features:?}");
    }
}

#[test]
fn forests_of_any_shape_have_the_bits_of_the_portable_scorer() {
    let mut random = Rng::seeded();
    for features in [1, 8, 9, 40, 128, 1024].repeat(6) {
        let steps = |random: &mut Rng| random.below(10) as u32 | if random.below(6) == 0 { HAS_CATEGORIES } else { 0 };
        let groups = Vec::from_iter((0..random.below(14)).map(|_| steps(&mut random)));
        let words = forest(&mut random, features, &groups);
        assert_same_bits(&words, features, || number(&mut random));
    }
}

#[test]
fn networks_and_several_outputs_have_the_bits_of_the_portable_scorer() {
    let mut random = Rng::seeded();
    for _ in 0..8 {
        let parts = [forest(&mut random, 5, &[6; 5]), network(&mut random, 5), forest(&mut random, 5, &[7, 4])];
        let steps = parts.iter().map(|part| part[3]).sum();
        let mut words = vec![MAGIC, SEVERAL, 5, steps, SOFTMAX, 0, 0, 3, 12, 0, 0, 0];
        for (at, part) in parts.iter().enumerate() {
            words.extend(part);
            words.resize(words.len().next_multiple_of(4), 0);
            words[9 + at] = words.len() as u32;
        }
        assert_same_bits(&words, 5, || f32::from_bits(small(&mut random)));
        assert_same_bits(&parts[1], 5, || number(&mut random));
    }
}

#[cfg(target_arch = "x86_64")]
#[test]
fn a_forest_gets_blocks_unless_it_is_shallow_categorical_or_has_too_many_columns() {
    let has_blocks = |features, groups: &[u32]| {
        let words = forest(&mut Rng::seeded(), features, groups);
        trees::Trees::new(&model::Forest::of(&words).expect("trees")).is_some()
    };
    assert!(has_blocks(128, &[9; 12]) && has_blocks(3, &[3, 4]));
    assert!(!has_blocks(1024, &[9; 12]) && !has_blocks(3, &[3, 6 | HAS_CATEGORIES]));
}
