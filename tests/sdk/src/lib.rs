//! An actor and a client whose only dependency is `ringfleet-sdk`, under another name. This crate passes by compiling: the macros
//! must find the actor API through that dependency.
#![allow(dead_code, reason = "compiled, not run")]

use std::error::Error;
use std::time::Duration;

use ringfleet::prelude::*;

/// The released paths that need no feature.
#[allow(unused_imports, deprecated, reason = "generated imports")]
mod released {
    use ringfleet as ringfleet_sdk;

    include!("../../api/src/release_3a53b0fc/sdk_1.rs");
    include!("../../api/src/release_0e6b4bd0/sdk_1.rs");
}

#[message]
struct Add {
    amount: u32,
}

#[message]
struct Sum {
    total: u32,
}

#[device_fn]
fn twice(amount: u32) -> u32 {
    amount * 2
}

#[actor(name = "sdk.total", init = zero)]
struct Total {
    total: u32,
}

#[handlers]
impl Total {
    fn on_add(&mut self, m: &Add, ctx: &mut Ctx) {
        self.total += twice(m.amount);
        ctx.reply(&Sum { total: self.total });
    }
}

fn registered() -> Vec<&'static ringfleet::TypeDescriptor> {
    ringfleet::types![Total]
}

fn add() -> Result<Sum, Box<dyn Error>> {
    ringfleet::block_on(async {
        let cluster = ringfleet::connect().await?;
        Ok(cluster.ask_of(Total::at(7), &Add { amount: 1 }, Duration::from_secs(10)).await?)
    })
}
