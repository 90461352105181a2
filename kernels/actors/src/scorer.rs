//! `scorer`: scores any model of up to [`FEATURES`] features, so that a program can start without an actor type of its own.

use ringfleet_actor::prelude::*;
use ringfleet_actor::{Model, TypeDescriptor};

/// The features of [`MODEL`]. Python's `Scorer` pads a model and its rows that have fewer.
pub const FEATURES: usize = 64;

/// The model of every set of this type.
pub const MODEL: Model<FEATURES> = Model::new("scorer.model");

/// Scores one row. An ask is answered with [`Scored`].
#[message]
pub struct Score {
    /// In the model's order; NaN for a missing value.
    pub features: [f32; FEATURES],
    /// Any number. It is kept with the score, so that a reader of the state can tell whose score that is.
    pub tag: u64,
}

/// The answer to [`Score`].
#[message]
#[derive(Debug, PartialEq)]
pub struct Scored {
    /// What the model gave.
    pub score: f32,
    /// The model's version.
    pub version: u32,
}

/// The last score of one key.
#[actor(name = "scorer", max_sends = 1)]
#[derive(Default)]
pub struct Scorer {
    tag: u64,
    score: f32,
    version: u32,
}

#[handlers]
impl Scorer {
    fn on_score(&mut self, m: &Score, ctx: &mut Ctx) {
        self.tag = m.tag;
        self.score = ctx.score(MODEL, &m.features);
        self.version = ctx.table_version(MODEL);
        ctx.reply(&Scored { score: self.score, version: self.version })
    }
}

/// The actor type of this module.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![Scorer]
}
