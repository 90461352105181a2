//! The host's twins of the structs in `ringfleet_actor::windows`, which `#[summary]` uses in their place.

use super::words::{Word, Words};

pub(super) struct Totals {
    pub count: u64,
    pub sum: f64,
    pub mean: f64,
    pub covered: bool,
}

pub(super) struct Stats {
    pub count: u64,
    pub sum: f64,
    pub mean: f64,
    pub variance: f64,
    pub minimum: f64,
    pub maximum: f64,
    pub covered: bool,
}

impl Words for Totals {
    fn into_words(self) -> Vec<u64> {
        vec![self.count, self.sum.to_word(), self.mean.to_word(), self.covered.to_word()]
    }
}

impl Words for Stats {
    fn into_words(self) -> Vec<u64> {
        let numbers = [self.sum, self.mean, self.variance, self.minimum, self.maximum].map(Word::to_word);
        [&[self.count], &numbers[..], &[self.covered.to_word()]].concat()
    }
}
