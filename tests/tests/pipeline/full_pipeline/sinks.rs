//! A durable topic into each destination.

use std::ops::Range;

use anyhow::{Result, ensure};
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::producer::{BaseRecord, Producer as _};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use rdkafka::{Message, Offset};
use ringfleet_client::topics::Start;
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::broker::{Broker, header, list};
use crate::minio::Minio;
use crate::outputs::parquet_rows;
use crate::rig::{Rig, manifest, run, set, sink};

pub const TOPIC: &str = "test.notebook";
/// What a spreadsheet or a page would evaluate.
const TEXT: &str = "=1+1 \"<é>\"";

pub async fn notebook(env: &Env) -> Result<Rig> {
    Rig::start(env, &(set(TOPIC, "durability: journal, key_type: text") + &manifest("Topic", TOPIC, "")), |_| {}).await
}

/// Publishes memos whose IDs are their offsets.
pub async fn publish(rig: &Rig, ids: Range<u64>) -> Result<()> {
    let end = ids.end;
    let memo =
        |id| json!({"key": "ann", "id": id, "text": TEXT, "urgent": true, "weight": 0.5, "wide": 1, "tags": [7]});
    std::fs::write(rig.path("memos.jsonl"), String::from_iter(ids.map(|id| format!("{}\n", memo(id)))))?;
    rig.ctl(&format!("--deadline 60s load {TOPIC} Memo memos.jsonl"))?;
    rig.cluster.until("the checkpoint", async || Ok(rig.cluster.client.topic(TOPIC, PATIENCE).await?.end == end)).await
}

/// As after a crash between a write and its commit.
async fn forget_commits(rig: &Rig) -> Result<()> {
    Ok(rig.cluster.client.open_subscriber(TOPIC, "connector.out", Start::Earliest, PATIENCE).await?.commit(0).await?)
}

#[test]
#[ignore = "full tier: pipeline"]
fn parquet_resumes_after_its_last_file_whatever_was_committed() {
    run(async |env| {
        let rig = notebook(&env).await?;
        let (manifest, folder) =
            (sink("out", TOPIC, "parquet: {interval: 1h, rows_max: 40}"), rig.path("store/sinks/out"));
        publish(&rig, 0..100).await?;
        let process = rig.connect(&manifest)?;
        process.until("out", |it| it["delivered"] == 80 && it["lag"] == 20).await?;
        process.terminate().await?;
        ensure!(folder.read_dir()?.count() == 3);

        forget_commits(&rig).await?;
        std::fs::write(folder.join("half.parquet#1"), "PAR1")?;
        publish(&rig, 100..130).await?;
        rig.connect(&sink("out", TOPIC, "parquet: {interval: 100ms}"))?.caught_up("out", 30).await?;
        let rows = parquet_rows(&folder, &["_offset", "id", "key", "text", "_set"])?;
        let expected =
            (0..130).map(|id: u64| [&id.to_string(), &id.to_string(), "ann", TEXT, TOPIC].map(str::to_owned));
        ensure!(rows == Vec::from_iter(expected), "{rows:?}");

        let process = rig.connect(&sink("out", TOPIC, "parquet: {interval: 100ms}"))?;
        process.caught_up("out", 0).await?;
        rig.ctl(&format!("--deadline 60s topic delete {TOPIC}"))?;
        process.reports("out", "retrying", TOPIC).await?;
        rig.ctl("--deadline 60s apply -f sets.yaml")?;
        publish(&rig, 0..5).await?;
        process.caught_up("out", 5).await?;
        ensure!(parquet_rows(&folder, &["id"])?.len() == 135);
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn kafka_resumes_at_the_offset_in_its_group_and_repeats_a_refused_transaction() {
    run(async |env| {
        let (rig, broker) = (notebook(&env).await?, Broker::mock(&env)?);
        let topic = broker.topic("memos", 3).await?;
        let offsets = || -> Result<Vec<u64>> {
            broker.read(&topic, 3)?.iter().map(|record| Ok(header(record, "ringfleet.offset").parse()?)).collect()
        };
        publish(&rig, 0..10).await?;
        // The mock forgets the offsets of transactions, so this stands for one that held the first six messages.
        let committed = list(&topic, 1, Offset::Offset(6))?;
        committed.elements()[0].set_metadata(format!("{}/0", rig.cluster.client.topic(TOPIC, PATIENCE).await?.id));
        broker.consumer(&topic, &[])?.commit(&committed, CommitMode::Sync)?;
        let process = rig.connect(&sink("out", TOPIC, &format!("kafka: {}", broker.spec(&topic))))?;
        process.caught_up("out", 4).await?;
        ensure!(offsets()? == [6, 7, 8, 9]);
        let record = broker.read(&topic, 3)?.remove(0);
        let value: Value = serde_json::from_slice(record.payload().unwrap())?;
        ensure!(
            record.key() == Some(&b"ann"[..]) && value["fields"]["text"] == TEXT && value["offset"] == 6,
            "{value}"
        );

        let id = rig.cluster.client.topic(TOPIC, PATIENCE).await?.event_id(6);
        ensure!(header(&record, "ringfleet.id") == id && value["id"] == id, "{value}");

        // Only a transaction that carries its offset makes this request.
        let refusal = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED];
        broker.mock.as_ref().unwrap().request_errors(RDKafkaApiKey::TxnOffsetCommit, &refusal);
        publish(&rig, 10..11).await?;
        ensure!(process.caught_up("out", 5).await?["retries"].as_u64() >= Some(1));
        // A real broker hides the aborted copy.
        ensure!(offsets()? == [6, 7, 8, 9, 10, 10]);
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn kafka_fences_an_old_sink_and_hides_its_open_transaction() {
    run(async |env| {
        let (rig, broker) = (notebook(&env).await?, Broker::start(&env).await?);
        let topic = broker.topic("memos", 3).await?;
        let manifest = sink("out", TOPIC, &format!("kafka: {}", broker.spec(&topic)));
        let zombie = broker.transactional(&topic)?;
        zombie.begin_transaction()?;
        zombie.send(BaseRecord::to(&topic).key("ann").payload("half")).map_err(|(error, _)| error)?;
        zombie.flush(PATIENCE)?;
        publish(&rig, 0..10).await?;
        let old = rig.connect(&manifest)?;
        old.caught_up("out", 10).await?;
        ensure!(zombie.commit_transaction(PATIENCE).is_err_and(|error| error.to_string().contains("fenced")));

        // The old process has asked for the next messages, and writes them when it wakes.
        old.signal(Signal::STOP)?;
        publish(&rig, 10..20).await?;
        forget_commits(&rig).await?;
        let new = rig.connect(&manifest)?;
        new.caught_up("out", 10).await?;
        old.signal(Signal::CONT)?;
        old.exits(1).await?;
        publish(&rig, 20..30).await?;
        new.caught_up("out", 20).await?;

        // As a sink of another cluster with the same name would.
        broker.transactional(&topic)?;
        publish(&rig, 30..40).await?;
        new.caught_up("out", 30).await?;
        ensure!(
            new.log().contains(&format!("fenced: another has opened the transactional ID `{topic}`")),
            "{}",
            new.log()
        );
        let offsets = Vec::from_iter(broker.read(&topic, 3)?.iter().map(|record| header(record, "ringfleet.offset")));
        ensure!(offsets == Vec::from_iter((0..40).map(|offset| offset.to_string())), "{offsets:?}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn parquet_on_s3_resumes_after_its_last_file() {
    run(async |env| {
        let (rig, minio) = (notebook(&env).await?, Minio::start(&env).await?);
        let variables = minio.variables();
        let variables = Vec::from_iter(variables.iter().map(|(name, value)| (*name, value.as_str())));
        let manifest = sink("out", TOPIC, "parquet: {store: 's3://state/files', interval: 100ms, rows_max: 40}");
        for (ids, count) in [(0..100, 100), (100..130, 30)] {
            publish(&rig, ids).await?;
            forget_commits(&rig).await?;
            rig.connect_with(&manifest, &variables)?.caught_up("out", count).await?;
        }
        std::fs::create_dir(rig.path("copy"))?;
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let store = object_store::aws::AmazonS3Builder::new().with_bucket_name("state");
        let store = variables.iter().try_fold(store, |store, (name, value)| {
            name.to_lowercase().parse().map(|key| store.with_config(key, *value))
        });
        let store = store?.build()?;
        for object in store.list_with_delimiter(Some(&"files/sinks/out".into())).await?.objects {
            let bytes = store.get(&object.location).await?.bytes().await?;
            std::fs::write(rig.path("copy").join(object.location.filename().unwrap()), bytes)?;
        }
        ensure!(
            parquet_rows(&rig.path("copy"), &["id"])?.concat() == Vec::from_iter((0..130).map(|id| id.to_string()))
        );
        Ok(())
    });
}
