use ringfleet_actor::prelude::*;

#[message]
pub struct Bid {
    pub price: u64,
    pub name: BoundedString<40>,
}

#[message]
pub struct Close {}

pub struct Other {}

#[actor(name = "lot")]
#[derive(Default)]
pub struct Lot {
    best: u64,
}

#[handlers]
impl Lot {
    fn on_bid(&mut self, m: &Bid, ctx: &mut Ctx) {
        ctx.reply(&Other {});
    }

    fn on_close(&mut self, _m: &Close, _ctx: &mut Ctx) {}
}

fn main() {
    let mut town = ringfleet_actor::testing::Town::new(TypeRegistry::new(types![Lot]).unwrap());
    town.tell(Lot::at(1), &Close {});
}
