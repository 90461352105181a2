//! Scores a model with AVX2 where the processor has it, with the bits of `ringfleet_abi::model::score`.
#![allow(unsafe_code, reason = "calls code for instructions that the processor has been found to have")]

#[cfg(test)]
mod tests;
#[cfg(target_arch = "x86_64")]
mod trees;

use ringfleet_abi::model;

/// What is derived from one version of a model.
pub(crate) struct Scorer {
    /// For each output. Empty without AVX2.
    #[cfg(target_arch = "x86_64")]
    trees: Vec<Option<trees::Trees>>,
}

#[cfg(target_arch = "x86_64")]
impl Scorer {
    /// For a checked model.
    pub(crate) fn new(words: &[u32]) -> Self {
        let outputs = if crate::isa::has_avx2() { model::outputs(words) } else { 0 };
        let trees = |output| trees::Trees::new(&model::Forest::of(model::part(words, output)?)?);
        Self { trees: (0..outputs).map(trees).collect() }
    }

    /// `words` is the model of this output.
    #[inline]
    pub(crate) fn score(&self, output: usize, words: &[u32], features: &[f32]) -> f32 {
        if crate::isa::has_avx2() {
            // SAFETY: the processor has the features.
            unsafe { self.score_with_avx2(output, words, features) }
        } else {
            model::score(words, features)
        }
    }

    #[target_feature(enable = "avx2,fma")]
    fn score_with_avx2(&self, output: usize, words: &[u32], features: &[f32]) -> f32 {
        model::score_with(words, features, |forest, base| match self.trees.get(output) {
            Some(Some(trees)) => trees.sum(forest, base, features),
            _ => forest.sum(base, features),
        })
    }
}

#[cfg(not(target_arch = "x86_64"))]
impl Scorer {
    pub(crate) fn new(_: &[u32]) -> Self {
        Self {}
    }

    #[inline]
    pub(crate) fn score(&self, _: usize, words: &[u32], features: &[f32]) -> f32 {
        model::score(words, features)
    }
}
