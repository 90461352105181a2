//! Models with several outputs: a whole model of one output for each.
//!
//! The header has the kind [`SEVERAL`], the steps of all parts, [`IDENTITY`] or [`SOFTMAX`], and their count. Then follow the position of
//! each part and that of their end. A part begins at a multiple of four words.

use super::{HEADER_WORDS, IDENTITY, OUTPUTS_MAX, SEVERAL, SOFTMAX, canonical, ensure, exp, score};

/// How many outputs a checked model has.
#[must_use]
#[inline]
pub fn outputs(words: &[u32]) -> usize {
    if words[1] == SEVERAL { words[7] as usize } else { 1 }
}

/// Scores one feature vector with a model of any kind. What follows its outputs in `scores` becomes zero.
///
/// # Panics
/// It may if [`check`](super::check) has not accepted the model for this many features, or if `scores` is too short.
pub fn scores(words: &[u32], features: &[f32], scores: &mut [f32]) {
    scores_with(words, scores, |_, part| score(part, features));
}

/// As [`scores`]. `score` gets the position and the model of each output.
///
/// # Panics
/// As there.
pub fn scores_with(words: &[u32], scores: &mut [f32], score: impl Fn(usize, &[u32]) -> f32) {
    let (scores, rest) = scores.split_at_mut(outputs(words));
    rest.fill(0.0);
    if words[1] != SEVERAL {
        scores[0] = score(0, words);
        return;
    }
    for (at, output) in scores.iter_mut().enumerate() {
        *output = score(at, part(words, at).expect("a checked model"));
    }
    if words[4] == SOFTMAX {
        let most = scores.iter().fold(scores[0], |most, &it| if it > most { it } else { most });
        scores.iter_mut().for_each(|it| *it = exp(*it - most));
        let sum = scores.iter().fold(0.0, |sum, it| sum + it);
        scores.iter_mut().for_each(|it| *it = canonical(*it / sum));
    }
}

/// The model of one output. That of a model with only one is the model itself.
#[must_use]
#[inline]
pub fn part(words: &[u32], at: usize) -> Option<&[u32]> {
    if words.get(1) != Some(&SEVERAL) {
        return Some(words);
    }
    let &[start, end] = words.get(HEADER_WORDS + at..)?.first_chunk()?;
    words.get(start as usize..end as usize).filter(|_| start.is_multiple_of(4))
}

/// Returns the steps.
pub(super) fn check(words: &[u32], activation: u32, count: usize, features: usize) -> Result<u64, &'static str> {
    ensure([IDENTITY, SOFTMAX].contains(&activation), "its activation is unknown")?;
    ensure((2..=OUTPUTS_MAX).contains(&count), "it has too few or too many outputs")?;
    let mut steps = 0;
    for at in 0..count {
        let part = part(words, at).ok_or("an output is cut short")?;
        ensure(part.get(1) != Some(&SEVERAL), "an output has outputs of its own")?;
        super::check(part, features)?;
        steps += u64::from(part[3]);
    }
    Ok(steps)
}
