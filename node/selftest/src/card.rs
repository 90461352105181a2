//! The uploaded type of the path `python`: the package that the Python compiler made of `card/card.py`, and the messages that a
//! client sends it. `ctl/python/tests/test_self_test.py` checks that the source still gives this package.

use std::sync::{Arc, LazyLock};

use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_actor::prelude::*;

pub(crate) const PACKAGE: &[u8] = include_bytes!("card/selftest.card.rfpk");

/// The package's type, for its layouts and its device code. CPU workers run a copy that is compiled as on a node.
pub(crate) static TYPE: LazyLock<Arc<Loaded>> =
    LazyLock::new(|| Loaded::new(PACKAGE, interpret).expect("the package is a constant, which the tests load"));

#[message]
pub(crate) struct Pay {
    pub(crate) at_ms: u64,
    pub(crate) shop: u64,
    pub(crate) amount: f64,
}

#[message]
pub(crate) struct Spree {
    pub(crate) seed: u64,
    pub(crate) at_ms: u64,
    pub(crate) keys: u32,
    pub(crate) left: u32,
}
