//! `scorer`: scores any model of up to [`FEATURES`] features, so that a program can start without an actor type of its own.

use ringfleet_actor::prelude::*;
use ringfleet_actor::{Model, MultiModel, TypeDescriptor};

/// The features of [`MODEL`]. A model that has fewer takes the first ones.
pub const FEATURES: usize = 64;

/// The model of every set of this type.
pub const MODEL: Model<FEATURES> = Model::new("scorer.model");

/// The most outputs of that model.
pub const OUTPUTS: usize = 32;

const ALL: MultiModel<FEATURES, OUTPUTS> = MODEL.with_outputs();

/// Scores one row, and keeps the first output. An ask is answered with [`Scored`].
#[message]
pub struct Score {
    /// In the model's order; NaN for a missing value.
    pub features: [f32; FEATURES],
    /// Any number. It is kept with the score, so that a reader of the state can tell whose score that is.
    pub tag: u64,
}

/// As [`Score`], for one of several outputs.
#[message]
pub struct ScoreOutput {
    /// In the model's order; NaN for a missing value.
    pub features: [f32; FEATURES],
    /// As [`Score::tag`].
    pub tag: u64,
    /// Its position, below [`OUTPUTS`].
    pub output: u64,
}

/// Asks for all outputs, as [`AllScored`].
#[message]
pub struct ScoreAll {
    /// In the model's order; NaN for a missing value.
    pub features: [f32; FEATURES],
}

/// The answer to [`ScoreAll`].
#[message]
#[derive(Debug, PartialEq)]
pub struct AllScored {
    /// The model's outputs, and then zeros.
    pub scores: [f32; OUTPUTS],
    /// The model's version.
    pub version: u32,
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
        let scores = ctx.scores(ALL, &m.features);
        self.tag = m.tag;
        self.score = scores[0];
        self.version = ctx.table_version(ALL);
        ctx.reply(&Scored { score: self.score, version: self.version })
    }

    fn on_score_output(&mut self, m: &ScoreOutput, ctx: &mut Ctx) {
        let scores = ctx.scores(ALL, &m.features);
        self.tag = m.tag;
        self.score = scores[m.output as usize];
        self.version = ctx.table_version(ALL);
        ctx.reply(&Scored { score: self.score, version: self.version })
    }

    fn on_score_all(&mut self, m: &ScoreAll, ctx: &mut Ctx) {
        let (scores, version) = (ctx.scores(ALL, &m.features), ctx.table_version(ALL));
        ctx.reply(&AllScored { scores, version })
    }
}

/// The actor type of this module.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![Scorer]
}
