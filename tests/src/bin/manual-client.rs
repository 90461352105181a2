//! The program of `docs/develop/client.md`, built so that a test can run it.

use std::time::Duration;

use ringfleet::actors::counter::{Add, Count, Counter, Read};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    ringfleet::block_on(async {
        let cluster = ringfleet::connect().await?;
        for amount in 1..=100 {
            cluster.tell_to(Counter::at(7), &Add { amount }).await?;
        }
        let count: Count = cluster.ask_of(Counter::at(7), &Read {}, Duration::from_secs(10)).await?;
        println!("total {}", count.total);
        Ok(cluster.close().await?)
    })
}
