//! Models that handlers score with: their encoding, its validation, and the portable scorer.
//!
//! A model is a list of little-endian 32-bit words. `kernels/ir/src/cuda/model.cuh` scores it on a GPU with the same `f32` operations in
//! the same order, so the results have the same bits.
//!
//! | Words | Content |
//! |---|---|
//! | 0 to 7 | [`MAGIC`], [`TREES`], [`DENSE`] or [`SEVERAL`], features, steps, the output's activation, base, scale, count |
//!
//! The score is `activation(scale * (base + sum))`, where `sum` adds the trees' leaves in order or is the network's output.
//!
//! **Trees** come in `count` groups of [`GROUP`], which are walked together for a fixed number of steps and without branches.
//!
//! | Words | Content |
//! |---|---|
//! | 2 | The number of nodes, and 0 |
//! | `count`, rounded up to an even number | Each group's steps, with [`HAS_CATEGORIES`] if it needs that |
//! | 2 for each node | Threshold and link. The roots of group `g` are nodes `8 * g` to `8 * g + 7` |
//! | 1 for each node | Its value as a leaf |
//! | The rest | Sets of categories: the number of words, then a bit for each category |
//!
//! A link holds a child in its low 20 bits, and a feature in the next 10. A step goes to `child + 1` if the feature is at least the
//! threshold, and else to `child`; so does a NaN. With [`NEGATE`] the feature is negated first, which lets an importer send missing values
//! either way. A leaf is its own child and has a NaN threshold. With [`CATEGORICAL`] the threshold is the position of a set, the step goes
//! to `child + 1` if the feature is a category in that set, and [`NEGATE`] sends a NaN there too.
//!
//! **Dense networks** have `count` layers. Each begins with its inputs, outputs, activation and 0. For each [`BLOCK`] of outputs follow
//! their biases, and then their weights for each input. The last block is padded with zeroes, and the last layer has one output.

mod outputs;
mod signature;

pub use self::outputs::{outputs, part, scores, scores_with};
pub use self::signature::{signature, signature_of};

/// The first word: `RFM1`.
pub const MAGIC: u32 = u32::from_le_bytes(*b"RFM1");
/// The kind of an ensemble of decision trees.
pub const TREES: u32 = 1;
/// The kind of a dense network.
pub const DENSE: u32 = 2;
/// The kind of a model with several outputs, which is a model of another kind for each.
pub const SEVERAL: u32 = 3;
/// Words before the part that depends on the kind.
pub const HEADER_WORDS: usize = 8;

/// The most features of a model.
pub const FEATURES_MAX: usize = 1 << 10;
/// The most outputs of a model.
pub const OUTPUTS_MAX: usize = 256;
/// The most steps that all `ctx.score` calls of one invocation take (C9). A step visits a node or multiplies by a weight.
pub const STEPS_MAX: u32 = 1 << 17;

/// Trees that are walked together.
pub const GROUP: usize = 8;
/// The most nodes of all trees.
pub const NODES_MAX: usize = 1 << FEATURE_SHIFT;
/// Where a link's feature begins.
pub const FEATURE_SHIFT: u32 = 20;
/// The flag of a link that tests a set of categories.
pub const CATEGORICAL: u32 = 1 << 30;
/// The flag of a link that negates its feature.
pub const NEGATE: u32 = 1 << 31;
/// The flag of a group with a [`CATEGORICAL`] link.
pub const HAS_CATEGORIES: u32 = 1 << 31;
/// Categories are below this. A fraction is cut off, and any other value is in no set.
pub const CATEGORIES_MAX: u32 = 1 << 24;

/// Outputs of a layer that are computed together.
pub const BLOCK: usize = 16;
/// The most outputs of a layer.
pub const WIDTH_MAX: usize = 256;

/// The activation that changes nothing.
pub const IDENTITY: u32 = 0;
/// `1 / (1 + exp(-x))`
pub const SIGMOID: u32 = 1;
/// `exp(x)`
pub const EXP: u32 = 2;
/// `max(x, 0)`
pub const RELU: u32 = 3;
/// The hyperbolic tangent.
pub const TANH: u32 = 4;
/// `exp(x)` divided by its sum over all outputs. Only [`SEVERAL`] has it.
pub const SOFTMAX: u32 = 5;

/// The bits of a link's child.
pub const CHILD_MASK: u32 = (1 << FEATURE_SHIFT) - 1;

/// Checks that [`score`] reads nothing outside `words` and the features, and takes the steps that the header says.
///
/// # Errors
/// What is wrong with the model.
pub fn check(words: &[u32], features: usize) -> Result<(), &'static str> {
    let Some((&[magic, kind, own_features, steps, activation, _, _, count], body)) = words.split_first_chunk() else {
        return Err("it is shorter than a model's header");
    };
    ensure(magic == MAGIC, "it does not begin like a model")?;
    ensure(own_features as usize == features && features <= FEATURES_MAX, "it has another number of features")?;
    ensure(activation <= TANH || kind == SEVERAL, "its activation is unknown")?;
    let counted = match kind {
        TREES => Forest::split(body, count as usize).ok_or("its trees are cut short")?.check(features)?,
        DENSE => check_layers(body, count, features)?,
        SEVERAL => outputs::check(words, activation, count as usize, features)?,
        _ => return Err("its kind is unknown"),
    };
    ensure(counted == u64::from(steps), "its header has the wrong number of steps")?;
    ensure(steps <= STEPS_MAX, "it takes more steps than a handler may")
}

/// The steps that scoring takes; `None` without a model.
#[must_use]
#[inline]
pub fn steps(words: &[u32]) -> Option<u32> {
    words.get(3).copied()
}

/// Scores one feature vector.
///
/// # Panics
/// It may if [`check`] has not accepted the model for this many features, or if it has several [`outputs()`].
#[must_use]
pub fn score(words: &[u32], features: &[f32]) -> f32 {
    score_with(words, features, |forest, base| forest.sum(base, features))
}

/// As [`score`], with another way to add the leaves of trees to their base. It is compiled for the instruction set of its caller.
///
/// # Panics
/// As there.
#[must_use]
#[inline(always)]
pub fn score_with(words: &[u32], features: &[f32], sum: impl FnOnce(&Forest<'_>, f32) -> f32) -> f32 {
    let (&[_, kind, _, _, activation, base, scale, count], body) = words.split_first_chunk().expect("a checked model");
    let base = f32::from_bits(base);
    let margin = match kind {
        TREES => sum(&Forest::split(body, count as usize).expect("a checked model"), base),
        _ => base + network(body, count, features),
    };
    canonical(activate(activation, f32::from_bits(scale) * margin))
}

#[inline]
fn canonical(score: f32) -> f32 {
    if score.is_nan() { f32::from_bits(0x7fc0_0000) } else { score }
}

fn ensure(holds: bool, problem: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(problem) }
}

/// The trees of a model.
#[derive(Debug)]
pub struct Forest<'a> {
    /// Each group's steps, with [`HAS_CATEGORIES`].
    pub groups: &'a [u32],
    /// Each node's threshold and link.
    pub nodes: &'a [[u32; 2]],
    /// Each node's value as a leaf.
    pub values: &'a [u32],
    sets: &'a [u32],
}

impl<'a> Forest<'a> {
    /// Those of a checked model, if it is of the kind [`TREES`].
    #[must_use]
    pub fn of(words: &'a [u32]) -> Option<Self> {
        let (&[_, kind, .., count], body) = words.split_first_chunk::<HEADER_WORDS>()?;
        if kind == TREES { Self::split(body, count as usize) } else { None }
    }

    #[inline]
    fn split(body: &'a [u32], count: usize) -> Option<Self> {
        let (&[node_count, _], rest) = body.split_first_chunk()?;
        let (groups, rest) = rest.split_at_checked(count.next_multiple_of(2))?;
        let (nodes, rest) = rest.split_at_checked(2 * node_count as usize)?;
        let (values, sets) = rest.split_at_checked(node_count as usize)?;
        Some(Self { groups: &groups[..count], nodes: nodes.as_chunks().0, values, sets })
    }

    /// Returns the steps. A group without [`HAS_CATEGORIES`] reads every link as a threshold, which is within bounds too.
    fn check(&self, features: usize) -> Result<u64, &'static str> {
        ensure(
            (self.groups.len() * GROUP..=NODES_MAX).contains(&self.nodes.len()),
            "it has too few or too many nodes",
        )?;
        for &[threshold, link] in self.nodes {
            let is_leaf = link & CATEGORICAL == 0 && f32::from_bits(threshold).is_nan();
            let last_child = (link & CHILD_MASK) as usize + usize::from(!is_leaf);
            ensure(last_child < self.nodes.len(), "a node's child is missing")?;
            ensure(feature_of(link) < features, "a node tests an unknown feature")?;
            ensure(link & CATEGORICAL == 0 || self.set(threshold).is_some(), "a set of categories is missing")?;
        }
        // A group of leaves takes a step for each tree too.
        Ok(self.groups.iter().map(|group| u64::from(group & !HAS_CATEGORIES).max(1) * GROUP as u64).sum())
    }

    fn set(&self, position: u32) -> Option<&'a [u32]> {
        let (&words, rest) = self.sets.get(position as usize..)?.split_first()?;
        rest.get(..words as usize)
    }

    /// Adds the leaves of all trees to `base`, in order.
    #[must_use]
    pub fn sum(&self, base: f32, features: &[f32]) -> f32 {
        let add = |sum, (index, &steps)| self.add_leaves(sum, roots(index), steps, features);
        self.groups.iter().enumerate().fold(base, add)
    }

    /// Takes `steps` from each of these nodes, and adds the values there to `sum`. The steps may have [`HAS_CATEGORIES`].
    #[must_use]
    #[inline(always)]
    pub fn add_leaves(&self, sum: f32, mut at: [usize; GROUP], steps: u32, features: &[f32]) -> f32 {
        if steps & HAS_CATEGORIES == 0 {
            for _ in 0..steps {
                at.iter_mut().for_each(|at| *at = threshold_step(self.nodes[*at], features));
            }
        } else {
            for _ in 0..steps & !HAS_CATEGORIES {
                at.iter_mut().for_each(|at| *at = self.step(self.nodes[*at], features));
            }
        }
        at.iter().fold(sum, |sum, &leaf| sum + f32::from_bits(self.values[leaf]))
    }

    #[inline(always)]
    fn step(&self, [position, link]: [u32; 2], features: &[f32]) -> usize {
        if link & CATEGORICAL == 0 {
            return threshold_step([position, link], features);
        }
        let value = features[feature_of(link)];
        let is_in_set = if (0.0..CATEGORIES_MAX as f32).contains(&value) {
            let category = value as usize;
            self.set(position)
                .and_then(|set| set.get(category / 32))
                .is_some_and(|word| word >> (category % 32) & 1 != 0)
        } else {
            value.is_nan() && link & NEGATE != 0
        };
        (link & CHILD_MASK) as usize + usize::from(is_in_set)
    }
}

/// The roots of a group's trees.
#[must_use]
#[inline(always)]
pub fn roots(group: usize) -> [usize; GROUP] {
    core::array::from_fn(|tree| group * GROUP + tree)
}

/// The feature that a link tests.
#[must_use]
#[inline(always)]
pub fn feature_of(link: u32) -> usize {
    (link >> FEATURE_SHIFT) as usize % FEATURES_MAX
}

#[inline(always)]
fn threshold_step([threshold, link]: [u32; 2], features: &[f32]) -> usize {
    let value = f32::from_bits(features[feature_of(link)].to_bits() ^ (link & NEGATE));
    (link & CHILD_MASK) as usize + usize::from(value >= f32::from_bits(threshold))
}

struct Layer<'a> {
    inputs: usize,
    outputs: usize,
    activation: u32,
    /// For each block, a row of biases and a row of weights for each input.
    rows: &'a [[u32; BLOCK]],
}

impl<'a> Layer<'a> {
    /// The first layer, and the words after it.
    #[inline]
    fn split(words: &'a [u32]) -> Option<(Self, &'a [u32])> {
        let (&[inputs, outputs, activation, _], rest) = words.split_first_chunk()?;
        let (inputs, outputs) = (inputs as usize, outputs as usize);
        let (rows, rest) = rest.split_at_checked(outputs.next_multiple_of(BLOCK).checked_mul(inputs + 1)?)?;
        Some((Self { inputs, outputs, activation, rows: rows.as_chunks().0 }, rest))
    }

    #[inline(always)]
    fn apply(&self, inputs: &[f32], outputs: &mut [f32; WIDTH_MAX]) {
        for (rows, outputs) in self.rows.chunks_exact(self.inputs + 1).zip(outputs.as_chunks_mut::<BLOCK>().0) {
            let mut sums = rows[0].map(f32::from_bits);
            for (weights, input) in rows[1..].iter().zip(inputs) {
                sums.iter_mut().zip(weights).for_each(|(sum, &weight)| *sum += f32::from_bits(weight) * input);
            }
            *outputs = sums;
        }
        outputs[..self.outputs].iter_mut().for_each(|output| *output = activate(self.activation, *output));
    }
}

/// Returns the steps.
fn check_layers(mut words: &[u32], count: u32, features: usize) -> Result<u64, &'static str> {
    let (mut width, mut steps) = (features, 0);
    for _ in 0..count {
        let (layer, rest) = Layer::split(words).ok_or("its layers are cut short")?;
        ensure(layer.inputs == width, "a layer's inputs are not the outputs before it")?;
        ensure((1..=WIDTH_MAX).contains(&layer.outputs), "a layer has no outputs, or too many")?;
        ensure(layer.activation <= TANH, "a layer's activation is unknown")?;
        (words, width, steps) = (rest, layer.outputs, steps + (layer.rows.len() * BLOCK) as u64);
    }
    ensure(count > 0 && width == 1, "its last layer does not have one output")?;
    Ok(steps)
}

#[inline(always)]
fn network(mut words: &[u32], count: u32, features: &[f32]) -> f32 {
    let (mut inputs, mut outputs) = (&mut [0.0; WIDTH_MAX], &mut [0.0; WIDTH_MAX]);
    for index in 0..count {
        let (layer, rest) = Layer::split(words).expect("a checked model");
        layer.apply(if index == 0 { features } else { &inputs[..] }, outputs);
        (words, inputs, outputs) = (rest, outputs, inputs);
    }
    inputs[0]
}

#[inline(always)]
fn activate(activation: u32, x: f32) -> f32 {
    match activation {
        SIGMOID => 1.0 / (1.0 + exp(-x)),
        EXP => exp(x),
        RELU if x < 0.0 => 0.0,
        TANH => 1.0 - 2.0 / (exp(2.0 * x) + 1.0),
        _ => x,
    }
}

/// Range reduction by ln 2 and a Taylor polynomial, with a relative error below 3e-7. Arguments count as at least -87 and at most 88.
#[inline]
fn exp(x: f32) -> f32 {
    // Adding this rounds to an integer, which is then in the low bits.
    const ROUNDER: f32 = 12_582_912.0;
    let x = x.clamp(-87.0, 88.0);
    let rounded = x * core::f32::consts::LOG2_E + ROUNDER;
    let power = rounded - ROUNDER;
    let rest = x - power * (355.0 / 512.0) + power * 2.121_944_4e-4;
    let factorials = [720.0, 120.0, 24.0, 6.0, 2.0, 1.0, 1.0];
    let series = factorials.iter().fold(1.0 / 5040.0, |sum, factorial| sum * rest + 1.0 / factorial);
    series * f32::from_bits(rounded.to_bits().wrapping_add(127) << 23)
}

#[cfg(test)]
mod tests;
