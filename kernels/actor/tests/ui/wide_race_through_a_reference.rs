use ringfleet_actor::prelude::*;

#[message]
pub struct Go {}

#[actor(name = "test.a", width = block)]
pub struct A {
    cells: [f32; 64],
}

#[handlers]
impl A {
    fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) {
        let before = &self.cells;
        for i in par(1..64) {
            self.cells[i] = before[i - 1];
        }
    }
}

fn main() {}
