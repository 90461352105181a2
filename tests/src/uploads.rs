//! Changes of an uploaded type under load, for any cluster.

use std::cell::Cell;

use anyhow::{Context as _, Result, ensure};
use ringfleet_actor::{AnyMessage, package, types};
use ringfleet_client::packages::{NewType, TypeError};
use ringfleet_client::{Client, Session};

use crate::cluster::{PATIENCE, TestCluster};
use crate::tills::{KEYS, Pay, Read, Total, first, fourth, second, third};

/// The package of a version of the type `till`, from 1.
///
/// # Errors
/// It cannot be built.
pub fn package(version: usize) -> Result<Vec<u8>> {
    Ok(package::build(types![first::Till, second::Till, third::Till, fourth::Till][version - 1])?)
}

/// Puts a version of `till`.
///
/// # Errors
/// The client's.
pub async fn put(client: &Client, version: usize) -> Result<u32, TypeError> {
    let bytes = package(version).map_err(|error| TypeError::Refused(error.to_string()))?;
    client.put_type(NewType::new("till", &bytes), 10 * PATIENCE).await
}

/// Tells a key of the set `till`.
///
/// # Errors
/// The client's.
pub async fn tell<M: AnyMessage>(session: &Session, key: u64, message: &M) -> Result<()> {
    let payload = message.with_payload(<[u8]>::to_vec);
    Ok(session.tell(session.set("till").await?, key, M::DESCRIPTOR.kind, &payload).await?)
}

/// Waits until the tills have so many cents together.
///
/// # Errors
/// They have more, never get there, or answer under another version.
pub async fn expect(cluster: &TestCluster, cents: u64, version: u64) -> Result<()> {
    let session = cluster.session().await?;
    let set = session.set("till").await?;
    let has_all = async || {
        let mut sum = 0;
        for key in 0..KEYS {
            let reply = session.ask(set, key, Read::DESCRIPTOR.kind, &[], PATIENCE).await?;
            let total = Total::from_payload(reply.payload()).context("a total")?;
            ensure!(total.version == version, "key {key} answers with version {}", total.version);
            sum += total.cents;
        }
        ensure!(sum <= cents, "the tills have {sum} cents");
        Ok(sum == cents)
    };
    cluster.until(&format!("{cents} cents under version {version}"), has_all).await
}

/// Pays every till, through other tills too, before and while `change` runs. Returns the cents, and the outcome of `change`.
///
/// # Errors
/// A payment was refused or lost.
pub async fn while_paying<T>(cluster: &TestCluster, change: impl Future<Output = T>) -> Result<(u64, T)> {
    let (session, is_done) = (cluster.session().await?, Cell::new(false));
    let round = async || {
        for key in 0..KEYS {
            tell(&session, key, &Pay { cents: 1, hops: 9 }).await?;
        }
        anyhow::Ok(session.flush().await?)
    };
    round().await?;
    let paying = async {
        let mut rounds = 1;
        while !is_done.get() {
            round().await?;
            rounds += 1;
        }
        anyhow::Ok(rounds * KEYS * 10)
    };
    let changing = async {
        let outcome = change.await;
        is_done.set(true);
        outcome
    };
    let (cents, outcome) = tokio::join!(paying, changing);
    Ok((cents?, outcome))
}

/// With version 1 running in a set `till` that is empty: changes its handlers and then its layout under load, with a conversion that
/// fails in between. Returns the cents that the tills have.
///
/// # Errors
/// What went wrong.
pub async fn change_under_load(cluster: &TestCluster) -> Result<u64> {
    let (client, session) = (&cluster.client, cluster.session().await?);
    let (mut cents, version) = while_paying(cluster, put(client, 2)).await?;
    ensure!(version? == 2);
    expect(cluster, cents, 2).await?;

    tell(&session, KEYS, &Pay { cents: third::UNLUCKY, hops: 0 }).await?;
    session.flush().await?;
    let (more, refused) = while_paying(cluster, put(client, 3)).await?;
    let said = refused.err().context("the conversion has not failed")?.to_string();
    ensure!(said.contains("fails for key 64 with user:13 at tests/src/tills.rs:"), "{said}");
    cents += more;
    expect(cluster, cents, 2).await?;

    tell(&session, KEYS, &Pay { cents: 1, hops: 0 }).await?;
    // Whenever it fires, it must fire once.
    tell(&session, 5, &crate::tills::Later { ms: 1500 }).await?;
    session.flush().await?;
    let (more, version) = while_paying(cluster, put(client, 3)).await?;
    ensure!(version? == 3);
    cents += more + 1;
    expect(cluster, cents, 3).await.map(|()| cents)
}
