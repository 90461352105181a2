//! Shared tables between real processes: switches, recoveries, restores and repairs.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet_actor::{AnyMessage, Table};
use ringfleet_client::Session;
use ringfleet_client::tables::{NewTable, TableError};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use ringfleet_tests::tabled::{AddRow, NUMBERS, ReadSum, Summed};
use serde_json::{Value, json};

use super::keys::apply;
use super::operations::ctl;
use super::support::{BINARY, run};

const KEYS: u64 = 16;

fn sharing(store: &Path, nodes: u16) -> impl FnOnce(&mut LocalConfig) {
    move |config| {
        (config.coordinators, config.nodes, config.workers, config.lease_ms) = (1, nodes, 1, Some(1500));
        config.node_args = vec!["--store".to_owned(), store.display().to_string()];
    }
}

async fn put(cluster: &TestCluster, rows: &[u64]) -> Result<u32, TableError> {
    Ok(cluster.client.put_table(NewTable::rows(NUMBERS, rows), PATIENCE).await?.version)
}

/// Asks every actor of the set `s`, and returns the answer that they all give.
async fn ask_all<M: AnyMessage>(session: &Session, message: &M) -> Result<(u64, u32, u32)> {
    let (set, mut answers) = (session.set("s").await?, Vec::new());
    for key in 0..KEYS {
        let reply = session.ask(set, key, M::DESCRIPTOR.kind, &message.with_payload(<[u8]>::to_vec), PATIENCE).await?;
        answers.push(Summed::from_payload(reply.payload()).context("a sum")?);
    }
    ensure!(answers.iter().all(|answer| *answer == answers[0]), "{answers:?}");
    Ok((answers[0].sum, answers[0].version, answers[0].went_back))
}

/// The objects of all tables.
fn objects(folder: &Path) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { objects(&path) } else { vec![path] }).collect()
}

#[test]
fn a_replay_meets_the_versions_that_its_messages_met_and_a_restore_brings_its_own() {
    run(async |env| -> Result<()> {
        let store = tempfile::tempdir()?;
        let mut old = TestCluster::start(&env, BINARY, sharing(store.path(), 2)).await?;
        // More than one object, and before any set reads it.
        ensure!(put(&old, &Vec::from_iter(0..600_000)).await? == 1);
        apply(
            &old,
            "s",
            "test.tabled",
            json!({ "durability": "journal", "recovery": { "interval_ms": 3_600_000, "keep": 20 } }),
        )
        .await?;
        let session = old.session().await?;
        ensure!(ask_all(&session, &AddRow { row: 599_999 }).await? == (599_999, 1, 0));
        ensure!(put(&old, &[1]).await? == 2);
        ensure!(ask_all(&session, &AddRow { row: 0 }).await? == (600_000, 2, 0));

        old.local.kill("n2").await?;
        ensure!(ask_all(&session, &AddRow { row: 0 }).await? == (600_001, 2, 0), "after a recovery");
        old.local.start("n2")?;
        let is_drained = async || Ok(ctl(&old, "drain node n1 --deadline 1m").await?.0 == 0);
        old.until("the shards to move to a node that has loaded the table", is_drained).await?;
        ensure!(ask_all(&session, &AddRow { row: 0 }).await? == (600_002, 2, 0), "after a migration");
        for name in [old.names(Kind::Coordinator), old.names(Kind::Node)].concat() {
            old.local.kill(&name).await?;
        }

        let new = TestCluster::start(&env, BINARY, sharing(store.path(), 1)).await?;
        let store = store.path().display();
        let listed: Vec<Value> =
            serde_json::from_str(&ctl(&new, &format!("-o json checkpoint list --store {store}")).await?.1)?;
        let oldest = listed.first().and_then(|it| it["checkpoint"].as_str()).context("a checkpoint")?;
        let (code, said) = ctl(&new, &format!("checkpoint restore {oldest} --store {store}")).await?;
        ensure!(code == 3 && said.contains("test.numbers was switched after it"), "{code}: {said}");
        let newest = listed.last().and_then(|it| it["checkpoint"].as_str()).context("a checkpoint")?;
        let (code, said) = ctl(&new, &format!("checkpoint restore {newest} --store {store} --deadline 1m")).await?;
        ensure!(code == 0 && said.contains("version 2 is current"), "{said}");
        ensure!(ask_all(&new.session().await?, &ReadSum {}).await? == (600_002, 2, 0), "after a restore");
        new.stop().await
    });
}

#[test]
fn wrong_data_is_refused_a_lost_version_is_repaired_and_a_deleted_table_leaves_nothing() {
    run(async |env| -> Result<()> {
        let store = tempfile::tempdir()?;
        let tables = store.path().join("tables");
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            sharing(store.path(), 1)(config);
            config.devices = vec!["process:cpu:1".to_owned()];
        })
        .await?;
        apply(&cluster, "s", "test.tabled", json!({})).await?;
        let (client, session) = (cluster.client.clone(), cluster.session().await?);
        ensure!(ask_all(&session, &ReadSum {}).await? == (0, 0, 0));
        ensure!((put(&cluster, &[5]).await?, put(&cluster, &[70]).await?) == (1, 2));
        let signed = client.put_table(NewTable::rows(Table::new("test.numbers"), &[-1_i64]), PATIENCE).await;
        ensure!(signed.as_ref().is_err_and(|error| error.to_string().contains("holds { value: u64 }")), "{signed:?}");
        ensure!(ask_all(&session, &AddRow { row: 0 }).await? == (70, 2, 0));
        ensure!(client.rollback_table("test.numbers", None, PATIENCE).await?.version == 1);
        ensure!(ask_all(&session, &AddRow { row: 0 }).await? == (75, 1, 1));

        objects(&tables).iter().try_for_each(|object| std::fs::write(object, 9_u64.to_le_bytes()))?;
        let damaged = client.rollback_table("test.numbers", Some(2), PATIENCE).await;
        ensure!(matches!(&damaged, Err(TableError::Refused(why)) if why.contains("SHA-256")), "{damaged:?}");
        ensure!(ask_all(&session, &ReadSum {}).await? == (75, 1, 1));

        cluster.local.kill("n1").await?;
        cluster.local.start("n1")?;
        let is_explained = async || Ok(ctl(&cluster, "describe set s").await?.1.contains("again"));
        cluster.until("the set to say why it has no owner", is_explained).await?;
        ensure!(cluster.metric("ringfleet_table_load_failing").await? == 1);
        ensure!(put(&cluster, &[5]).await? == 1, "the same bytes keep their number");
        ensure!(ask_all(&cluster.session().await?, &AddRow { row: 0 }).await? == (5, 1, 0));

        ensure!(client.delete_table("test.numbers", PATIENCE).await.is_err() && objects(&tables).len() == 2);
        ensure!(ctl(&cluster, "delete s --deadline 1m").await?.0 == 0);
        client.delete_table("test.numbers", PATIENCE).await?;
        ensure!(objects(&tables).is_empty());
        cluster.stop().await
    });
}
