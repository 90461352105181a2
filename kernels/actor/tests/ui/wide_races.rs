use ringfleet_actor::prelude::*;

#[message]
pub struct Go {}

#[actor(name = "test.a", width = block)]
pub struct A {
    cells: [f32; 64],
    bins: [u32; 8],
    total: f32,
}

#[handlers]
impl A {
    fn on_go(&mut self, _m: &Go, ctx: &mut Ctx) {
        for i in par(1..64) {
            self.cells[i] = self.cells[i - 1];
        }
        for i in par(0..64) {
            self.bins[i % 8] += 1;
        }
        for i in par(0..64) {
            self.total += self.cells[i];
        }
        let mut sum = 0.0;
        for i in par(0..64) {
            sum += self.cells[i];
            self.cells[i] = sum;
        }
        for i in par(0..64) {
            ctx.tell(A::at(i as u64), &Go {});
        }
    }
}

fn main() {}
