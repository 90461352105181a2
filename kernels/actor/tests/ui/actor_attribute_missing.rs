use ringfleet_actor::prelude::*;

#[message]
pub struct Close {}

pub struct Lot {
    best: u64,
}

#[handlers]
impl Lot {
    fn on_close(&mut self, _m: &Close, _ctx: &mut Ctx) {
        self.best = 0;
    }
}

fn main() {
    let _ = types![Lot];
}
