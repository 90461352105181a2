use ringfleet_actor::prelude::*;

#[message]
pub struct Go {
    pub n: u32,
    pub x: i32,
}

#[actor(name = "ui.a")]
#[derive(Default)]
pub struct A {
    n: u32,
    list: [u32; 4],
}

#[handlers]
impl A {
    fn on_go(&mut self, m: &Go, ctx: &mut Ctx) {
        let (sum, over) = m.n.overflowing_add(1);
        let log = m.n.ilog2();
        let parts = m.n.div_ceil(4);
        let even = m.n.is_multiple_of(2);
        let root = m.n.isqrt();
        let order = m.n.cmp(&3);
        let sum = m.n.add(1);
        let bytes = m.n.to_le_bytes();
        let sum = m.n.wrapping_add_signed(m.x);
        let turn = (m.n as f64).to_radians();
        let power = u32::pow(m.n, 2);
        let less = i32::try_from(m.n);
    }
}

fn main() {}
