use ringfleet_actor::prelude::*;

#[plain]
pub enum Side {
    Buy,
    Sell,
}

#[message]
pub struct Bid {
    pub side: Side,
    pub price: u64,
    pub name: BoundedString<40>,
}

#[message]
pub struct Close {}

#[actor(name = "lot")]
#[derive(Default)]
pub struct Lot {
    best: u64,
}

#[handlers]
impl Lot {
    fn on_bid(&mut self, m: &Bid, ctx: &mut Ctx) {
        self.best = (m.side == Side::Buy) as u64;
    }

    fn on_close(&mut self, _m: &Close, _ctx: &mut Ctx) {}
}

fn main() {
    let mut town = ringfleet_actor::testing::Town::new(TypeRegistry::new(types![Lot]).unwrap());
    town.tell(Lot::at(1), &Close {});
}
