//! A producer meets a full shard, on whatever devices the cluster has (C3, C4, C5, C7).

use anyhow::{Context as _, Result, ensure};
use futures_util::future::join_all;
use ringfleet_abi::{SetId, Verdict};
use ringfleet_actor::{Message, PaddedMessage};
use ringfleet_actors::counter::Add;
use ringfleet_client::{AskError, Producer, ProducerError, Record, RefusedReason, Session};
use ringfleet_proto::control::{ActorSet, Durability, SetDefinition};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use ringfleet_tests::notebook::Memo;

/// Enough for several batches of a GPU, which may exceed the limit by one.
const RECORDS: u64 = 6000;
const LIMIT: u64 = 40;
/// The keys of another client begin here.
const OTHERS: u64 = 1 << 32;

/// Two in three records are for an actor that exists when the shard is full.
fn key(position: u64) -> u64 {
    if position.is_multiple_of(3) { position } else { 0 }
}

async fn apply(cluster: &TestCluster, actor_type: &str, durability: Durability, max_actors: u64) -> Result<()> {
    let mut set = SetDefinition::from_parts(ActorSet::new(actor_type, actor_type), Default::default());
    (set.shards, set.durability, set.max_actors) = (1, durability, Some(max_actors));
    cluster.client.call(set.into_request(), PATIENCE).await?;
    Ok(())
}

async fn send(producer: &mut Producer, kind: u16, payload: &[u8], end: u64) -> Result<(), ProducerError> {
    let positions = producer.resume_position(0).unwrap_or(0)..end;
    producer.send(0, &Vec::from_iter(positions.map(|at| Record::new(at, key(at), kind, payload)))).await?;
    producer.flush().await
}

/// The first word of each state counts its actor's messages. Returns the sums of the producer's actors and of the others.
async fn handled(session: &Session, set: SetId) -> Result<[u64; 2]> {
    let (mut export, mut sums) = (session.export(set, PATIENCE)?, [0; 2]);
    while let Some(batch) = export.next().await? {
        for row in batch.iter() {
            sums[usize::from(row.key >= OTHERS)] += u64::from_le_bytes(*row.state.first_chunk().context("a state")?);
        }
    }
    Ok(sums)
}

/// Asks new and old actors while the gate closes. Returns how many were handled.
async fn ask_beside(session: &Session, set: SetId) -> Result<u64> {
    let add = 1_i64.to_le_bytes();
    let ask = |key| session.ask(set, OTHERS + key, Add::KIND, &add, PATIENCE);
    let mut count = 0;
    for asked in join_all((0..400).map(|at| ask(if at % 2 == 0 { 0 } else { at }))).await {
        match asked {
            Err(AskError::Refused(RefusedReason::Verdict(Verdict::ShardFull))) => {}
            Ok(_) | Err(AskError::Failed { verdict: Verdict::NoReply, .. }) => count += 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(count)
}

/// Short records into a `journal` set beside another client, and long ones into a `snapshot` set.
pub async fn check(cluster: &TestCluster) -> Result<()> {
    let (add, memo) = (1_i64.to_le_bytes(), [0; size_of::<Memo>()]);
    for (name, durability, kind, payload, records) in [
        ("counter", Durability::Journal, Add::KIND, &add[..], RECORDS),
        ("test.notebook", Durability::Snapshot, Memo::KIND, &memo[..], RECORDS / 6),
    ] {
        apply(cluster, name, durability, LIMIT).await?;
        let session = cluster.session().await?;
        let set = session.set(name).await?;
        let (mut producer, mut others) = (cluster.client.producer(name, "feed", PATIENCE).await?, 0);
        // The second time the shard is full from the first record on.
        for _ in 0..2 {
            let asking = async { if name == "counter" { ask_beside(&session, set).await } else { Ok(0) } };
            let (sent, asked) = tokio::join!(send(&mut producer, kind, payload, records), asking);
            ensure!(matches!(sent, Err(ProducerError::Full { .. })), "{name}: {sent:?}");
            ensure!(producer.poll_failed().is_none() && producer.check().is_err());
            others += asked?;
            producer.rewind(PATIENCE).await?;
            let (resume, handled) = (producer.resume_position(0).unwrap_or(0), handled(&session, set).await?);
            ensure!(handled == [resume, others], "{name} has {handled:?}, not {resume} records and {others} asks");
        }
        apply(cluster, name, durability, 2 * RECORDS).await?;
        let has_all = async || match send(&mut producer, kind, payload, records).await {
            // The node may not have the new limit yet.
            Err(ProducerError::Full { .. }) => Ok(producer.rewind(PATIENCE).await.map(|()| false)?),
            sent => Ok(sent.map(|()| true)?),
        };
        cluster.until("the producer to finish", has_all).await?;
        let handled = handled(&session, set).await?;
        ensure!(handled == [records, others], "C5: {name} has {handled:?}, not {records} records and {others} asks");
    }
    ensure!(cluster.dead_lettered("shard_full").await? > 0);
    cluster.conserved().await.map(drop)
}
