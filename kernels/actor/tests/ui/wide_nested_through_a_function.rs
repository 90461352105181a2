use ringfleet_actor::prelude::*;

#[message]
pub struct Go {}

#[device_fn]
fn clear(row: &mut [f32; 8]) {
    for x in par(0..8) {
        row[x] = 0.0;
    }
}

#[device_fn]
fn reset(row: &mut [f32; 8]) {
    clear(row)
}

#[actor(name = "test.a", width = warp)]
pub struct A {
    rows: [[f32; 8]; 8],
}

#[handlers]
impl A {
    fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) {
        for y in par(0..8) {
            reset(&mut self.rows[y]);
        }
    }
}

fn main() {}
