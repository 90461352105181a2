//! Wide actors with bulk messages on real processes: links, the journal, a checkpoint, a migration and a kill (C3, C5, C8).

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::Kind;
use ringfleet_actors::parcel::{Fetch, Load, Parcel, Ship, WORDS, Weigh, Weight, folded, load, shipped};
use ringfleet_client::Session;
use ringfleet_proto::control::{ActorSet, Durability, Keys};
use ringfleet_tests::bank;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};

use super::{HOUR_MS, apply, printed, small};
use crate::support::{BINARY, run};

const FULL: u32 = WORDS as u32;
const SHIPPED: u32 = 12;

/// Tells each of the actors 0 to 3 a load, and has it ship to another actor in each round. So no digest depends on how rounds interleave.
async fn send(session: &Session, digests: &mut [u64; 16], round: u32) -> Result<()> {
    for (key, used) in (0..4).zip([FULL, 700, FULL, 0]) {
        let (to, told) = (4 * u64::from(round) + key, load(round, used));
        session.tell_to(Parcel::at(key), &Ship { to, left: SHIPPED, used }).await?;
        session.tell_to(Parcel::at(key), &told).await?;
        digests[to as usize] = shipped(0, (1..=SHIPPED).rev(), used);
        digests[key as usize] = folded(digests[key as usize], &told);
    }
    Ok(session.flush().await?)
}

/// Waits until every load of so many rounds has arrived, and compares the digests.
async fn check(cluster: &TestCluster, session: &Session, digests: &[u64; 16], rounds: u32) -> Result<()> {
    for (key, digest) in (0..4 * u64::from(rounds + 1)).zip(digests) {
        let (loads, mut got) = (u64::from(if key < 4 { rounds } else { SHIPPED }), 0);
        let has_all = async || {
            let weight: Weight = session.ask_of(Parcel::at(key), &Weigh {}, PATIENCE).await?;
            got = weight.digest;
            Ok(weight.loads >= loads)
        };
        cluster.until("all loads", has_all).await?;
        ensure!(got == *digest, "actor {key} after {rounds} rounds");
    }
    Ok(())
}

#[test]
fn bulk_messages_and_large_states_survive_a_migration_and_a_kill() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, small).await?;
        let mut set = ActorSet::new("parcel", "parcel").with_policy(Default::default());
        (set.spec.shards, set.spec.durability, set.spec.recovery.interval_ms) = (8, Durability::Journal, Some(HOUR_MS));
        let refusal = apply(&cluster, &set).err().context("hashed keys were accepted")?.to_string();
        ensure!(refusal.contains("bytes of state, and hashed keys allow 4096; set spec.keys to dense"), "{refusal}");
        set.spec.keys = Keys::Dense { count: 16 };
        apply(&cluster, &set)?;
        let (session, mut digests, nodes) = (cluster.session().await?, [0; 16], cluster.names(Kind::Node));

        // The checkpoint and the move find loads in flight, and the last round is only in the journal.
        send(&session, &mut digests, 1).await?;
        printed(&cluster, "checkpoint create", 0)?;
        check(&cluster, &session, &digests, 1).await?;
        let directory = cluster.client.directory(PATIENCE).await?;
        let owner = directory.members.iter().find(|node| node.node == directory.shards[1].node).context("an owner")?;
        let other = nodes.iter().find(|name| **name != owner.name).context("two nodes")?;
        send(&session, &mut digests, 2).await?;
        printed(&cluster, &format!("move shard parcel/1 --to {other}"), 0)?;
        send(&session, &mut digests, 3).await?;
        let before = bank::last_recovery(&cluster.client).await?;
        cluster.local.kill(other).await?;
        bank::recovered(&cluster, before).await?;
        check(&cluster, &session, &digests, 3).await.with_context(|| cluster.last_logs())?;

        let fetched: Load = session.ask_of(Parcel::at(0), &Fetch {}, PATIENCE).await?;
        ensure!(fetched.number == 3 && fetched.words == load(3, FULL).words);
        let (mut export, mut exported) = (session.export(session.set("parcel").await?, PATIENCE)?, Vec::new());
        while let Some(batch) = export.next().await? {
            exported.extend(batch.iter().map(|row| (row.state.len(), row.state[..8].to_vec())));
        }
        ensure!(exported == digests.map(|digest| (size_of::<Parcel>(), digest.to_le_bytes().to_vec())));
        let json =
            |arguments| anyhow::Ok(serde_json::from_str::<serde_json::Value>(&printed(&cluster, arguments, 0)?)?);
        ensure!(json("describe actor parcel 0 -o json")?["fields"]["shelves"][3][WORDS - 1] == 3 + FULL - 1);
        ensure!(json("ask parcel 0 Fetch -o json")?["fields"]["words"][WORDS - 1] == 3 + FULL - 1);
        cluster.stop().await
    });
}
