//! Sessions that stay open while their sets of many shards are moved, restored, and deleted and declared again (C3, C11).

use anyhow::{Context as _, Result, ensure};
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_client::Session;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use serde_json::{Value, json};

use super::{User, manifest, shared};
use crate::access::says;
use crate::support::run;

const KEYS: u64 = 500;

async fn declare(user: &User<'_>) -> Result<()> {
    let spec = json!({ "durability": "snapshot", "recovery": { "interval_ms": 3_600_000 } });
    let mut set: Value = serde_json::from_str(&manifest("counter", "counter", spec))?;
    set["spec"]["shards"] = 64.into();
    user.applies(&[set.to_string()], 0, "created").await
}

/// Adds to every key until some of that has travelled in a trunk. Returns how much each key got.
async fn add(cluster: &TestCluster, session: &Session, amount: i64) -> Result<i64> {
    let in_trunks = async || cluster.metric("ringfleet_agent_trunk_messages_total").await;
    let (before, mut sum) = (in_trunks().await?, 0);
    let has_used_trunks = async || {
        for key in 0..KEYS {
            session.tell_to(Counter::at(key), &Add { amount }).await?;
        }
        cluster.env.timeout(PATIENCE, session.flush()).await??;
        sum += amount;
        Ok(in_trunks().await? >= before + i128::from(2 * KEYS))
    };
    cluster.until("messages in trunks", has_used_trunks).await?;
    Ok(sum)
}

async fn has_totals(session: &Session, total: i64) -> Result<()> {
    for key in 0..KEYS {
        let count: Count = session.ask_of(Counter::at(key), &Read {}, PATIENCE).await?;
        ensure!(count.total == total, "key {key} has {count:?}, not {total}");
    }
    Ok(())
}

#[test]
fn a_trunk_reaches_only_the_present_set_of_its_own_tenant() {
    run(async |env| {
        let store = tempfile::tempdir()?;
        let cluster = shared(&env, store.path(), 2).await?;
        let (shop, risk) = (User::operator(&cluster, "shop").await?, User::operator(&cluster, "risk").await?);
        declare(&shop).await?;
        declare(&risk).await?;
        let (ours, theirs) = (shop.client()?.session(PATIENCE).await?, risk.client()?.session(PATIENCE).await?);
        let mut their_total = add(&cluster, &theirs, 1_000_000).await?;
        let saved = add(&cluster, &ours, 1).await?;
        let created: Value = serde_json::from_str(&shop.says("-o json checkpoint create", 0, "").await?)?;
        let checkpoint = created[0]["checkpoint"].as_str().context("a name")?;

        let (added, _) = tokio::try_join!(add(&cluster, &ours, 1), says(&cluster, "drain node n1", 0, ""))?;
        has_totals(&ours, saved + added).await?;

        let replace = async |ours: &Session, command: Option<String>| {
            shop.says("delete counter", 0, "").await?;
            cluster.until("the session to miss the set", async || Ok(ours.directory().sets.is_empty())).await?;
            match command {
                Some(command) => says(&cluster, &command, 0, "restored").await.map(drop),
                None => declare(&shop).await,
            }
        };
        replace(&ours, None).await?;
        has_totals(&ours, add(&cluster, &ours, 1_000).await?).await?;
        their_total += add(&cluster, &theirs, 1_000_000).await?;

        replace(&ours, Some(format!("checkpoint restore {checkpoint} --store {}", store.path().display()))).await?;
        has_totals(&ours, saved + add(&cluster, &ours, 1).await?).await?;
        has_totals(&theirs, their_total).await?;
        cluster.stop().await
    });
}
