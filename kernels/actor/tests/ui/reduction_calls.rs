use ringfleet_actor::prelude::*;
use ringfleet_actor::reduction::Barrier;

#[message]
pub struct Go {}

#[actor(name = "test.member", init = zero)]
pub struct Member {
    step: Barrier,
    other: Barrier,
}

#[handlers]
impl Member {
    fn on_go(&mut self, m: &Go, ctx: &mut Ctx) {
        self.step.contribute(2, m, ctx);
        self.step.arrive(ctx);
        self.other.arrive(2, ctx);
    }

    #[completes(step)]
    fn stepped(&mut self, _ctx: &mut Ctx) {}
}

fn main() {}
