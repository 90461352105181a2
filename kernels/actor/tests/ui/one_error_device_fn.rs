use ringfleet_actor::prelude::*;

#[message]
pub struct Bid {
    pub price: u64,
    pub name: BoundedString<40>,
}

#[message]
pub struct Close {}

#[device_fn]
fn twice(x: u64) -> u64 {
    x.checked_mul(2).unwrap()
}

#[actor(name = "lot")]
#[derive(Default)]
pub struct Lot {
    best: u64,
}

#[handlers]
impl Lot {
    fn on_bid(&mut self, m: &Bid, ctx: &mut Ctx) {
        self.best = twice(m.price);
    }

    fn on_close(&mut self, _m: &Close, _ctx: &mut Ctx) {}
}

fn main() {
    let mut town = ringfleet_actor::testing::Town::new(TypeRegistry::new(types![Lot]).unwrap());
    town.tell(Lot::at(1), &Close {});
}
