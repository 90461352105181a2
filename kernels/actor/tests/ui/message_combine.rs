use ringfleet_actor::prelude::*;

#[message]
pub struct Unknown {
    #[combine(mean)]
    pub value: u64,
}

#[message]
pub struct Twice {
    #[combine(min)]
    #[combine(max)]
    pub value: u64,
}

#[message]
pub struct Float {
    #[combine(sum)]
    pub value: f32,
}

#[message]
pub struct Small {
    #[combine(sum)]
    pub values: [u16; 2],
}

#[message]
#[combine(sum)]
pub struct Whole {
    pub value: u64,
}

#[actor(name = "state")]
#[derive(Default)]
pub struct State {
    #[combine(sum)]
    value: u64,
}

#[handlers]
impl State {
    fn on_float(&mut self, m: &Float, ctx: &mut Ctx) {
        self.value += m.value as u64;
    }
}

fn main() {}
