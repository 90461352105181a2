use ringfleet_actor::prelude::*;

#[message(bulk)]
pub struct Frame {
    pub bytes: [u8; 66_049],
}

#[actor(name = "test.a", width = block)]
pub struct A {
    bytes: [u8; 1_048_577],
}

fn main() {}
