//! One loop per actor type, each with a product of floats. The test beside this file reads their assembly.

use ringfleet_actor::prelude::*;
use ringfleet_actor::random::philox;

const N: usize = 136;
const WEIGHTS: [f32; 5] = [-2.85, 1.6, -0.2, 0.025, -0.002];

#[message]
pub struct Go {
    pub n: u32,
    pub k: u32,
}

macro_rules! state {
    ($($name:ident)*) => { $(
        #[actor(name = "test.loop", width = block)]
        pub struct $name { a: [[f32; N]; N], b: [[f32; N]; N], v: [f32; 4096], w: [f32; 4096], t: f32 }
    )* };
}

state!(Stencil Offset Free Window Dot Reduce2 Philox Exp Fused Serial);

#[handlers]
impl Stencil {
    fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) {
        for (y, x) in par(4..N - 4, 4..N - 4) {
            self.a[y][x] = stencil::star!(&self.b, [y, x], &WEIGHTS) - self.a[y][x];
        }
    }
}

#[handlers]
impl Offset {
    fn on_go(&mut self, m: &Go, _ctx: &mut Ctx) {
        for i in par(0..m.n as usize) {
            self.v[i] += self.w[i + m.k as usize] * self.t;
        }
    }
}

#[device_fn]
fn accumulate(to: &mut [f32; 4096], from: &[f32; 4096], m: &Go, factor: f32) {
    for i in par(0..m.n as usize) {
        to[i] += from[i + m.k as usize] * factor;
    }
}

#[handlers]
impl Free {
    fn on_go(&mut self, m: &Go, _ctx: &mut Ctx) {
        accumulate(&mut self.v, &self.w, m, self.t);
    }
}

#[handlers]
impl Window {
    fn on_go(&mut self, m: &Go, _ctx: &mut Ctx) {
        for (y, x) in par(1..m.k as usize, 1..m.n as usize) {
            self.a[y][x] = self.b[y][x - 1] * self.b[y + 1][x + 1];
        }
    }
}

#[handlers]
impl Dot {
    fn on_go(&mut self, m: &Go, _ctx: &mut Ctx) {
        let mut sum = 0.0;
        for i in par(0..m.n as usize) {
            sum += self.v[i] * self.w[i];
        }
        self.t = sum;
    }
}

#[handlers]
impl Reduce2 {
    fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) {
        let (mut sum, mut most) = (0.0, 0.0_f32);
        for (y, x) in par(4..N - 4, 4..N - 4) {
            sum += self.a[y][x] * self.b[y][x - 1];
            most = most.max(self.a[y][x]);
        }
        self.t = sum + most;
    }
}

#[handlers]
impl Philox {
    fn on_go(&mut self, m: &Go, _ctx: &mut Ctx) {
        let scale = self.t;
        for i in par(0..4096) {
            self.v[i] = (philox([i as u32, 0, 0, 0], [m.k, 0])[0] >> 8) as f32 * scale;
        }
    }
}

#[handlers]
impl Exp {
    fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) {
        for i in par(0..4096) {
            self.v[i] = math::f32::exp(self.w[i]);
        }
    }
}

#[device_fn]
fn fused(a: f32, b: f32) -> f32 {
    (a * b).floor().mul_add(a, b)
}

/// A serial loop, whose `mul_add` is in another function.
#[handlers]
impl Fused {
    fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) {
        for i in 0..4096 {
            self.v[i] = fused(self.w[i], 0.3);
        }
    }
}

/// The negative control: each iteration needs the one before.
#[handlers]
impl Serial {
    fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) {
        for i in 1..4096 {
            self.v[i] = self.v[i - 1] * self.t;
        }
    }
}

pub fn all() -> Vec<&'static ringfleet_actor::TypeDescriptor> {
    types![Stencil, Offset, Free, Window, Dot, Reduce2, Philox, Exp, Fused, Serial]
}
