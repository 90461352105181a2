use ringfleet_actor::prelude::*;

#[message]
pub struct M {
    pub a: usize,
    pub b: char,
}

fn main() {}
