use ringfleet_actor::prelude::*;

type Weight = f64;

#[message]
pub struct Alias {
    #[combine(sum)]
    pub value: Weight,
}

#[message]
pub struct Long {
    #[combine(sum)]
    pub values: [u64; 5],
}

fn main() {}
