//! Small pseudo-random models in the encoding of [`ringfleet_abi::model`].

use ringfleet_abi::hash::mix64;
use ringfleet_abi::model::{BLOCK, DENSE, FEATURE_SHIFT, GROUP, IDENTITY, MAGIC, NEGATE, RELU, SIGMOID, TANH, TREES};
use ringfleet_probes::clerk::FEATURES;

/// A number from -1 to 1.
pub(crate) fn number(seed: u64) -> f32 {
    (mix64(seed) >> 40) as f32 / (1 << 23) as f32 - 1.0
}

/// Two groups of complete trees, numbered level by level.
pub(crate) fn forest(seed: u64) -> Vec<u32> {
    const DEPTH: u32 = 4;
    let roots = 2 * GROUP as u32;
    let (inner, nodes) = (roots * ((1 << DEPTH) - 1), roots * ((2 << DEPTH) - 1));
    let draw = |node: u32| mix64(seed ^ u64::from(node));
    let mut words = vec![MAGIC, TREES, FEATURES as u32, roots * DEPTH, SIGMOID, 0, 0.5_f32.to_bits(), 2];
    words.extend([nodes, 0, DEPTH, DEPTH]);
    for node in 0..inner {
        let (feature, negate) = (draw(node) as u32 % FEATURES as u32, (draw(node) >> 32) as u32 & NEGATE);
        words.extend([number(draw(node)).to_bits(), (roots + 2 * node) | feature << FEATURE_SHIFT | negate]);
    }
    words.extend((inner..nodes).flat_map(|leaf| [f32::NAN.to_bits(), leaf]));
    words.extend((0..nodes).map(|node| number(!draw(node)).to_bits()));
    words
}

/// A dense network of three layers.
pub(crate) fn network(seed: u64) -> Vec<u32> {
    let (mut body, mut steps) = (Vec::new(), 0);
    for (inputs, outputs, activation) in [(FEATURES, 20, RELU), (20, 5, TANH), (5, 1, IDENTITY)] {
        let weights = usize::next_multiple_of(outputs, BLOCK) * (inputs + 1);
        body.extend([inputs as u32, outputs as u32, activation, 0]);
        body.extend((steps..steps + weights).map(|at| (number(seed ^ at as u64) / 2.0).to_bits()));
        steps += weights;
    }
    [vec![MAGIC, DENSE, FEATURES as u32, steps as u32, SIGMOID, 0, 1_f32.to_bits(), 3], body].concat()
}
