//! An ask that outlasts a failover without being executed twice. Needs the set `counter`.

use std::time::Duration;

use ringfleet::actors::counter::{Count, Counter, Read};
use ringfleet::client::{Ask, AskError};
use ringfleet_web::{Api, RetryLayer, TimeoutLayer};
use tower::{ServiceBuilder, ServiceExt};

/// Gives each attempt 2 s, and all of them 30 s.
pub async fn read(api: Api, key: u64) -> Result<Count, AskError> {
    let service =
        ServiceBuilder::new().layer(TimeoutLayer::new(Duration::from_secs(30))).layer(RetryLayer::new(8)).service(api);
    service.oneshot(Ask::new(Counter::at(key), Read {}, Duration::from_secs(2))).await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = ringfleet::connect().await?;
    println!("total {}", read(Api::new(cluster.client())?, 7).await?.total);
    Ok(cluster.close().await?)
}
