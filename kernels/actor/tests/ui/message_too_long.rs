use ringfleet_actor::prelude::*;

#[message]
pub struct M {
    pub a: [u64; 64],
    pub b: u8,
}

fn main() {}
