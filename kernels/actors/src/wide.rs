//! `swarm`: a wide actor whose time goes into one long parallel loop. `bench device` measures work stealing with it.

use ringfleet_actor::prelude::*;
use ringfleet_actor::{TypeDescriptor, types};

/// Of one actor.
pub const PARTICLES: usize = 4096;

/// Moves every particle, once or several times.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Stir {
    /// Of each particle, for each time; at most 8,000.
    pub steps: u32,
    /// How many more times.
    pub ttl: u32,
}

/// Is answered with [`Stirred`].
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct StirredAsked {}

/// What has become of a swarm.
#[message]
#[derive(Debug, PartialEq)]
pub struct Stirred {
    /// How often it was stirred.
    pub times: u32,
    /// Of all positions.
    pub sum: f32,
}

/// Particles on the logistic map, which is chaotic: a step that is lost or made twice changes the sum.
#[actor(name = "swarm", width = block, max_sends = 1)]
pub struct Swarm {
    times: u32,
    sum: f32,
    positions: [f32; PARTICLES],
}

#[handlers]
impl Swarm {
    fn on_stir(&mut self, m: &Stir, ctx: &mut Ctx) {
        let is_new = self.times == 0;
        let steps = m.steps;
        let mut sum = 0.0_f32;
        for i in par(0..PARTICLES) {
            let mut x = if is_new { (i as f32 + 0.5) / 8192.0 } else { self.positions[i] };
            for _step in 0..steps {
                x = 3.9 * x * (1.0 - x);
            }
            self.positions[i] = x;
            sum += x;
        }
        self.times += 1;
        self.sum = sum;
        if m.ttl > 0 {
            ctx.tell(Swarm::at(ctx.key()), &Stir { steps, ttl: m.ttl - 1 })
        }
    }

    fn on_stirred_asked(&mut self, _m: &StirredAsked, ctx: &mut Ctx) {
        ctx.reply(&Stirred { times: self.times, sum: self.sum })
    }
}

/// The types of this module. They are not among [`crate::types()`], whose start kernel could not have them.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![Swarm]
}
