//! An actor whose message and state have narrow floats of every format.

use ringfleet_actor::floats::{BF16, F4E2M1, F6E2M3, F6E3M2, F8E4M3, F8E5M2, F16};
use ringfleet_actor::prelude::*;

/// Replaces the state.
#[message]
pub struct Embed {
    scale: F16,
    bias: BF16,
    vector: [F8E4M3; 2],
    recent: BoundedVec<F8E5M2, 3>,
    wide: F6E3M2,
    fine: F6E2M3,
    tiny: F4E2M1,
}

/// The reply to an [`Embed`].
#[message]
pub struct Score {
    /// `vector[0] * scale + bias`
    score: F16,
}

/// Has the fields of an [`Embed`].
#[actor(name = "test.embedding")]
#[derive(Default)]
pub struct Embedding {
    scale: F16,
    bias: BF16,
    vector: [F8E4M3; 2],
    recent: BoundedVec<F8E5M2, 3>,
    wide: F6E3M2,
    fine: F6E2M3,
    tiny: F4E2M1,
}

#[handlers]
impl Embedding {
    fn on_embed(&mut self, m: &Embed, ctx: &mut Ctx) {
        self.scale = m.scale;
        self.bias = m.bias;
        self.vector = m.vector;
        self.recent = m.recent;
        self.wide = m.wide;
        self.fine = m.fine;
        self.tiny = m.tiny;
        ctx.reply(&Score { score: F16::from_f32(m.vector[0].to_f32() * m.scale.to_f32() + m.bias.to_f32()) })
    }
}
