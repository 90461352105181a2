//! Hashed shards that grow, fill up, recover without room, and lose their idle actors.

use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use ringfleet_abi::{DeadReason, Verdict};
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_actors::hop::{Hop, Step};
use ringfleet_client::{AskError, FlushError, RefusedReason, Session};
use ringfleet_proto::control::{Durability, Manifest};
use ringfleet_tests::bank;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};

use super::traps::until_status_says;
use super::{apply, counters, host, printed, small};
use crate::support::{BINARY, run};

const LACKS_MEMORY: &str = "a recovery lacks about";

fn one_journaled_shard() -> Manifest {
    let mut set = counters();
    (set.spec.shards, set.spec.durability) = (1, Durability::Journal);
    set
}

async fn add(session: &Session, keys: Range<u64>) -> Result<()> {
    for key in keys {
        session.tell_to(Counter::at(key), &Add { amount: 1 }).await?;
    }
    Ok(())
}

async fn total(session: &Session, key: u64) -> Result<i64, AskError> {
    Ok(session.ask_of::<_, _, Count>(Counter::at(key), &Read {}, PATIENCE).await?.total)
}

async fn until_actors(cluster: &TestCluster, count: i128) -> Result<()> {
    let has_them = async || Ok(cluster.metric("ringfleet_worker_actors").await.ok() == Some(count));
    cluster.until(&format!("{count} actors"), has_them).await
}

async fn restart(cluster: &mut TestCluster, node: &str) -> Result<()> {
    cluster.local.kill(node).await?;
    Ok(cluster.local.start(node)?)
}

#[test]
fn a_full_shard_refuses_loudly_blocks_nothing_and_journals_no_refusal() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.nodes, config.node_args) = (1, vec!["--actors-per-shard=100".to_owned()]);
        })
        .await?;
        apply(&cluster, &one_journaled_shard())?;
        let session = cluster.session().await?;
        for keys in [0..130, 90..110, 0..100] {
            add(&session, keys).await?;
        }
        let flushed = session.flush().await;
        ensure!(matches!(flushed, Err(FlushError::Lost { messages: 40, .. })), "{flushed:?}");
        ensure!(session.poll_failed().map(|failed| failed.reason) == Some(DeadReason::ShardFull));
        let refused = total(&session, 100).await;
        ensure!(matches!(refused, Err(AskError::Refused(RefusedReason::Verdict(Verdict::ShardFull)))), "{refused:?}");
        ensure!([total(&session, 0).await?, total(&session, 99).await?] == [2, 3]);
        until_status_says(&cluster, "refused new actors of set counter").await?;
        ensure!(cluster.last_logs().contains("shard_full: no room for new actors"), "{}", cluster.last_logs());

        // A recovery ignores the limit, so it would activate whatever the journal has.
        restart(&mut cluster, "n1").await?;
        bank::recovered(&cluster, 0).await?;
        ensure!([total(&session, 0).await?, total(&session, 99).await?] == [2, 3]);
        until_actors(&cluster, 100).await?;
        ensure!(total(&session, 100).await.is_err());
        cluster.stop().await
    });
}

#[test]
fn a_recovery_keeps_the_actors_that_its_replay_starts_through_other_actors_beyond_a_lower_limit() {
    const STEPS: u64 = 20_000;
    const TTL: u32 = 5;
    run(async |env| {
        let flags = tempfile::NamedTempFile::new()?;
        let script = format!("exec \"$0\" \"$@\" $(cat {})", flags.path().display());
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.nodes, config.lease_ms) = (1, None);
            config.hosts = vec![host(&[]), host(&["sh", "-c", &script])];
        })
        .await?;
        let mut set = one_journaled_shard();
        (set.metadata.name, set.spec.actor_type, set.spec.shards) = ("hop".to_owned(), "hop".to_owned(), 4);
        set.spec.recovery.interval_ms = Some(3_600_000);
        apply(&cluster, &set)?;
        let session = cluster.session().await?;
        for seed in 0..STEPS {
            session.tell_to(Hop::at(0), &Step { seed, actors: u32::MAX, ttl: TTL }).await?;
        }
        session.flush().await?;
        let steps = i128::from(STEPS) * i128::from(TTL + 1);
        let has_ended = async || Ok(cluster.metric("ringfleet_messages_handled_total").await? == steps);
        cluster.until("all steps", has_ended).await?;
        let actors = cluster.metric("ringfleet_worker_actors").await?;
        ensure!(actors > steps / 2, "{actors} actors");

        std::fs::write(flags.path(), "--actors-per-shard 100")?;
        restart(&mut cluster, "n1").await?;
        bank::recovered(&cluster, 0).await?;
        until_actors(&cluster, actors).await?;
        cluster.stop().await
    });
}

#[test]
fn status_warns_after_a_volatile_set_has_started_over_but_not_after_it_has_moved() {
    const WARNING: &str = "has restarted shards of the volatile set counter empty";
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, small).await?;
        let mut set = counters();
        (set.spec.durability, set.spec.recovery.interval_ms) = (Durability::Volatile, None);
        apply(&cluster, &set)?;
        let session = cluster.session().await?;
        add(&session, 0..100).await?;
        session.flush().await?;
        printed(&cluster, "drain node n2", 0)?;
        let is_reported = async || Ok(printed(&cluster, "get nodes -o json", 0)?.contains("\"actors\": 100,"));
        cluster.until("the moved actors", is_reported).await?;
        ensure!(!printed(&cluster, "status", 0)?.contains(WARNING));
        restart(&mut cluster, "n1").await?;
        until_status_says(&cluster, WARNING).await?;
        cluster.stop().await
    });
}

/// Each node has room for 11,776 counters. Two nodes hold the set, one of them is lost, and then a new one joins.
fn a_recovery_uses_a_node_that_joins(is_checkpointed: bool) {
    const ACTORS: u64 = 16_000;
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.nodes, config.node_args) = (3, vec!["--actor-memory-mib=1".to_owned()]);
        })
        .await?;
        cluster.local.stop("n3", PATIENCE).await?;
        let mut set = one_journaled_shard();
        set.spec.shards = 8;
        apply(&cluster, &set)?;
        let session = cluster.session().await?;
        add(&session, 0..ACTORS).await?;
        session.flush().await?;
        if is_checkpointed {
            printed(&cluster, "checkpoint create", 0)?;
        }

        cluster.local.kill("n2").await?;
        until_status_says(&cluster, LACKS_MEMORY).await.with_context(|| cluster.last_logs())?;
        let status = printed(&cluster, "status --check", 1)?;
        ensure!(["broken channel", "dropped", "shard_full"].iter().all(|it| !status.contains(it)), "{status}");
        // Five shards of 176 KiB fit, and three do not.
        ensure!(!is_checkpointed || status.contains("lacks about 528.00 KiB"), "{status}");

        cluster.local.start("n3")?;
        bank::recovered(&cluster, 0).await?;
        for key in (0..ACTORS).step_by(97) {
            ensure!(total(&session, key).await? == 1, "key {key}");
        }
        let is_healthy = async || Ok(printed(&cluster, "status --check", 0).is_ok());
        cluster.until("a healthy cluster", is_healthy).await?;
        cluster.stop().await
    });
}

#[test]
fn a_checkpoint_that_fits_on_no_node_is_recovered_with_a_node_that_joins() {
    a_recovery_uses_a_node_that_joins(true);
}

#[test]
fn a_journal_that_outgrows_its_node_is_recovered_with_a_node_that_joins() {
    a_recovery_uses_a_node_that_joins(false);
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_shard_outgrows_the_old_limit_and_its_recovery_waits_for_memory() {
    const ACTORS: u64 = 300_000;
    run(async |env| {
        let flags = tempfile::NamedTempFile::new()?;
        let script = format!("exec \"$0\" \"$@\" $(cat {})", flags.path().display());
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.nodes, config.lease_ms) = (1, None);
            config.hosts = vec![host(&[]), host(&["sh", "-c", &script])];
        })
        .await?;
        apply(&cluster, &one_journaled_shard())?;
        let session = cluster.session().await?;
        add(&session, 0..ACTORS).await?;
        add(&session, 0..1_000).await?;
        session.flush().await?;

        // First the actors are in the journal, and then in a checkpoint.
        for _ in 0..2 {
            std::fs::write(flags.path(), "--actor-memory-mib 8")?;
            restart(&mut cluster, "n1").await?;
            until_status_says(&cluster, LACKS_MEMORY).await.with_context(|| cluster.last_logs())?;
            println!("{}", printed(&cluster, "status --check", 1)?);
            std::fs::write(flags.path(), "")?;
            let before = bank::last_recovery(&cluster.client).await?;
            restart(&mut cluster, "n1").await?;
            bank::recovered(&cluster, before).await?;
            until_actors(&cluster, ACTORS.into()).await?;
            for (key, expected) in [(0, 2), (999, 2), (1_000, 1), (ACTORS - 1, 1)] {
                ensure!(total(&session, key).await? == expected, "key {key}");
            }
            printed(&cluster, "checkpoint create", 0)?;
        }
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_idle_actors_expire_after_a_migration_and_a_recovery_and_stay_gone() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            config.lease_ms = None;
        })
        .await?;
        let mut set = counters();
        (set.spec.durability, set.spec.expire_after_ms) = (Durability::Journal, Some(3_600_000));
        apply(&cluster, &set)?;
        ensure!(printed(&cluster, "describe set counter", 0)?.contains("expire after"));
        let session = cluster.session().await?;
        add(&session, 0..1_000).await?;
        session.flush().await?;
        printed(&cluster, "checkpoint create", 0)?;
        printed(&cluster, "drain node n2", 0)?;
        restart(&mut cluster, "n1").await?;
        let recovery = bank::recovered(&cluster, 0).await?.recovery.context("a recovery")?.id;
        until_actors(&cluster, 1_000).await?;

        set.spec.expire_after_ms = Some(1_000);
        apply(&cluster, &set)?;
        until_actors(&cluster, 0).await?;
        ensure!(cluster.metric("ringfleet_worker_expired_total").await? == 1_000);

        // The next checkpoint has none of them.
        printed(&cluster, "checkpoint create", 0)?;
        set.spec.expire_after_ms = None;
        apply(&cluster, &set)?;
        restart(&mut cluster, "n1").await?;
        bank::recovered(&cluster, recovery).await?;
        ensure!(total(&session, 7).await? == 0);
        until_actors(&cluster, 1).await?;
        cluster.stop().await
    });
}
