//! An actor that calls every function of `ringfleet::math::f32`, and `mul_add` of both widths.

use ringfleet_actor::prelude::*;

#[message]
pub struct Operands {
    pub x: f32,
    pub y: f32,
    pub wide: f64,
}

#[actor(name = "test.singles")]
#[derive(Default)]
pub struct Singles {
    /// The rounding errors of `wide * wide` and `x * y`. They would be zero without fusing.
    wide_error: f64,
    error: f32,
    results: [f32; 5],
}

#[handlers]
impl Singles {
    fn on_operands(&mut self, m: &Operands, _ctx: &mut Ctx) {
        self.wide_error = m.wide.mul_add(m.wide, -(m.wide * m.wide));
        self.error = m.x.mul_add(m.y, -(m.x * m.y));
        self.results[0] = math::f32::exp(m.x);
        self.results[1] = math::f32::ln(m.x);
        self.results[2] = math::f32::sin(m.x);
        self.results[3] = math::f32::cos(m.x);
        self.results[4] = math::f32::pow(m.x, m.y);
    }
}
