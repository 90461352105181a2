//! Uses each macro. An import alone would not miss `actor`, `message` or `plain`, because a module has the same name.
#![allow(dead_code, reason = "compiled, not run")]

use ringfleet_actor::Ctx;

#[ringfleet_actor::plain]
#[repr(u8)]
enum Sign {
    Plus = 0,
    Minus = 1,
}

#[ringfleet_actor::message]
struct Add {
    amount: u32,
    sign: Sign,
}

#[ringfleet_actor::device_fn]
fn twice(amount: u32) -> u32 {
    amount * 2
}

#[ringfleet_actor::actor(name = "api.total", width = lane, max_sends = 1, init = zero)]
struct Total {
    total: u32,
}

#[ringfleet_actor::handlers]
impl Total {
    fn on_add(&mut self, m: &Add, _ctx: &mut Ctx) {
        self.total += twice(m.amount);
    }
}

fn main() -> std::process::ExitCode {
    ringfleet::run(ringfleet::types![Total])
}
