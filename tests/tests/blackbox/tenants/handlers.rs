//! The border for handlers and for programs, and grants. Two nodes, so that messages cross a link.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::Kind;
use ringfleet_actor::AnyMessage;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_client::{Session, WhenSlow};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use ringfleet_tests::envoy::{Answer, Envoy, Hold, Peek, VISITS, Visit};
use ringfleet_tests::tabled::{AddRow, Summed, Tabled};
use serde_json::json;

use super::{User, manifest, shared};
use crate::access::says;
use crate::support::{BINARY, run};

const KEYS: u64 = 4;

/// The sum of the counters that envoys visit.
async fn total(session: &Session) -> Result<i64> {
    let mut sum = 0;
    for key in 0..KEYS {
        let count: Count = session.ask_of(Counter::at(key), &Read {}, PATIENCE).await?;
        sum += count.total;
    }
    Ok(sum)
}

async fn visit(cluster: &TestCluster, session: &Session, amount: i64) -> Result<()> {
    for key in 0..KEYS {
        session.tell_to(Envoy::at(key), &Visit { amount }).await?;
    }
    session.flush().await?;
    cluster.conserved().await.map(drop)
}

#[test]
fn handlers_and_programs_reach_another_tenant_only_by_a_grant() {
    run(async |env| -> Result<()> {
        let store = tempfile::tempdir()?;
        let cluster = shared(&env, store.path(), 2).await?;
        let (shop, risk) = (User::operator(&cluster, "shop").await?, User::operator(&cluster, "risk").await?);
        let dense = json!({ "keys": { "dense": { "count": KEYS } } });
        let sets = ["counter", "test.envoy"].map(|name| manifest(name, name, dense.clone()));
        tokio::try_join!(shop.applies(&sets, 0, "created"), risk.applies(&sets, 0, "created"))?;
        let (ours, theirs) = (shop.client()?.session(PATIENCE).await?, risk.client()?.session(PATIENCE).await?);
        let mut overheard = theirs.subscribe(VISITS.name(), WhenSlow::Skip, PATIENCE).await?;

        visit(&cluster, &ours, 1).await?;
        ensure!((total(&ours).await?, total(&theirs).await?) == (4, 0));
        ensure!(cluster.dead_lettered("no_such_set").await? == 4);
        theirs.tell_to(Envoy::at(0), &Visit { amount: 0 }).await?;
        let first = format!("{:?}", env.timeout(PATIENCE, overheard.next()).await??);
        ensure!(first.contains(&format!("{:?}", theirs.set("test.envoy").await?)), "its own comes first: {first}");

        // An address of their counter, and one of their client's ask, in the hands of our envoy.
        let (envoys, counters) = (ours.set("test.envoy").await?, theirs.set("counter").await?);
        let of_counter = [1, u64::from(counters.0)].map(u64::to_le_bytes).concat();
        let held = theirs.ask_of::<_, _, Add>(Envoy::at(1), &Hold {}, PATIENCE);
        let forging = async {
            let mut address = Answer { to: Default::default() };
            let is_held = async || {
                address = theirs.ask_of(Envoy::at(1), &Peek {}, PATIENCE).await?;
                Ok(address.to != Default::default())
            };
            cluster.until("the ask to be held", is_held).await?;
            let dead = cluster.dead_lettered("no_reply_to").await?;
            for key in 0..KEYS {
                ours.tell_to(Envoy::at(key), &address).await?;
                ours.tell(envoys, key, Answer::DESCRIPTOR.kind, &of_counter).await?;
            }
            let are_dead = async || Ok(cluster.dead_lettered("no_reply_to").await? == dead + 8);
            cluster.until("the forged replies to be dead letters", are_dead).await?;
            ensure!(total(&theirs).await? == 0);
            theirs.tell(theirs.set("test.envoy").await?, 2, Answer::DESCRIPTOR.kind, &of_counter).await?;
            Ok(theirs.tell_to(Envoy::at(3), &address).await?)
        };
        let (reply, ()) = tokio::try_join!(async { anyhow::Ok(held.await?) }, forging)?;
        ensure!(reply == Add { amount: 1003 }, "the reply is not from their own envoy: {reply:?}");
        cluster.until("their own envoy's reply", async || Ok(total(&theirs).await? == 1002)).await?;

        // The number of their set is of no more use than its name.
        let by_number = ours.ask(counters, 1, Read::DESCRIPTOR.kind, &[], Duration::from_secs(1)).await;
        ensure!(by_number.is_err() && shop.client()?.for_tenant("risk").session(PATIENCE).await.is_err());

        says(&cluster, "tenant grant risk/counter shop", 0, "is granted").await?;
        shop.says("tenant list", 0, "may use risk/counter").await?;
        let is_served = async || Ok(shop.ctl("ask risk/counter 1 Read").await?.1.contains("1002"));
        cluster.until("the grant to serve a client", is_served).await?;
        shop.says(r#"tell risk/counter 0 Add {"amount":8}"#, 0, "").await?;
        visit(&cluster, &ours, 10).await?;
        ensure!(total(&theirs).await? == 1050);
        for args in ["export risk/counter", "describe actor risk/counter 1", "delete risk/counter"] {
            let (code, said) = shop.ctl(args).await?;
            ensure!(code != 0 && !said.contains("1012"), "{args}: {said}");
        }
        says(&cluster, "tenant withdraw risk/counter shop", 0, "is not granted").await?;
        cluster
            .until("the grant to end", async || Ok(!shop.ctl("ask risk/counter 1 Read").await?.1.contains("1012")))
            .await?;
        visit(&cluster, &ours, 100).await?;
        ensure!((total(&ours).await?, total(&theirs).await?) == (444, 1050));

        let limited = User::new(&cluster, "limited", "client app --tenant shop --sets counter").await?;
        limited.says("ask counter 0 Read", 0, "111").await?;
        limited.says("ask test.envoy 0 Peek", 3, "no set").await?;
        limited.says("subscribe test.visits --count 1", 3, "does not list the topic").await?;
        Ok(())
    });
}

#[test]
fn each_tenant_keeps_its_own_table_and_state_through_a_restart_and_a_restore() {
    run(async |env| -> Result<()> {
        let store = tempfile::tempdir()?;
        let mut old = shared(&env, store.path(), 1).await?;
        let add = async |cluster: &TestCluster, tenant| {
            let session = cluster.client.for_tenant(tenant).session(PATIENCE).await?;
            let summed: Summed = session.ask_of(Tabled::at(1), &AddRow { row: 0 }, PATIENCE).await?;
            anyhow::Ok(summed.sum)
        };
        for (tenant, row) in [("shop", 1), ("risk", 100)] {
            let owner = User::operator(&old, tenant).await?;
            std::fs::write(old.local.folder().join("rows.csv"), format!("value\n{row}\n"))?;
            owner.says("table put test.numbers rows.csv", 0, "").await?;
            owner
                .applies(&[manifest("test.tabled", "test.tabled", json!({ "durability": "journal" }))], 0, "created")
                .await?;
            ensure!(add(&old, tenant).await? == row);
            owner.says("checkpoint create", 0, "").await?;
        }
        old.local.kill("n1").await?;
        old.local.start("n1")?;
        ensure!((add(&old, "shop").await?, add(&old, "risk").await?) == (2, 200));
        let listed = says(&old, "checkpoint list", 0, "risk/default").await?;
        let folder = listed.split_whitespace().find(|word| word.contains("risk.default")).context("a folder")?;
        let folder = folder.split('/').next().unwrap_or_default();
        for name in [old.names(Kind::Coordinator), old.names(Kind::Node)].concat() {
            old.local.kill(&name).await?;
        }

        let new = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes) = (1, 1);
            config.node_args = vec!["--store".to_owned(), store.path().display().to_string()];
        })
        .await?;
        let restore = format!("checkpoint restore {folder} --store {} --deadline 1m", store.path().display());
        says(&new, &restore, 0, "tenants: 2").await?;
        ensure!(add(&new, "risk").await? == 300);
        Ok(())
    });
}
