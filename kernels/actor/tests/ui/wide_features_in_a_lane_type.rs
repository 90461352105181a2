use ringfleet_actor::prelude::*;

#[message]
pub struct Go {}

#[message(bulk)]
pub struct Frame {
    pub samples: [f32; 256],
}

#[actor(name = "test.a", init = zero)]
pub struct A {
    cells: [f32; 8],
}

#[handlers]
impl A {
    fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) {
        for i in par(0..8) {
            self.cells[i] = 1.0;
        }
    }
}

#[actor(name = "test.b", init = zero)]
pub struct B {}

#[handlers]
impl B {
    fn on_frame(&mut self, _m: &Frame, _ctx: &mut Ctx) {}
}

fn main() {}
