//! Avro and Protobuf, from and to Confluent's serializers.

use anyhow::{Result, ensure};
use ringfleet_env::Env;
use serde_json::{Value, json};

use super::sinks::{TOPIC, notebook};
use crate::apache::{PASSWORD, USER};
use crate::broker::{Broker, header};
use crate::python::{Services, serializers};
use crate::rig::{manifest, run, source};
use crate::tls;

/// `own` is a schema of the user's, with the fields `number`, `text` and `_offset`.
async fn round_trip(env: &Env, format: &str, own: &str) -> Result<()> {
    let (rig, broker) = (notebook(env).await?, Broker::start(env).await?);
    let (folder, address) = (rig.path(""), &broker.address);
    tls::write(&folder)?;
    let services = Services::start(&folder)?;
    let url = &services.url;
    let [input, dead, described, given, bare] = [(); 5].map(|()| format!("t{:08x}", env.random_u64() as u32));
    for topic in [&input, &dead, &described, &given, &bare] {
        broker.topic_named(topic, 1).await?;
    }
    serializers(&folder, &format!("produce {format} {address} {input} {url}"))?;
    let key = broker.read(&input, 1)?.remove(0);
    for value in [&b"{}"[..], b"\0\0\0\x03\xe7\0"] {
        broker.send_bytes(&input, 0, rdkafka::Message::key(&key).unwrap(), Some(value))?;
    }
    broker.flush()?;

    std::fs::write(rig.path("password"), "wrong")?;
    std::fs::write(rig.path("own"), own)?;
    let registry =
        format!("registry: {{url: '{url}', ca: kafka-ca.crt, username: {USER}, password: {{file: password}}}}");
    let into = source(
        "in",
        &format!(
            "kafka: {}, set: {TOPIC}, message: Memo, format: {format}, schema: {{{registry}}}, key: {{record: {format}}}, \
             columns: {{urgent: flags.urgent}}, defaults: {{urgent: 'false'}}, dead_letter_topic: {dead}",
            broker.spec(&input)
        ),
    );
    let process = rig.connect(&into)?;
    process.reports("in", "retrying", "401 Unauthorized").await?;
    services.set_outage(true)?;
    std::fs::write(rig.path("password"), PASSWORD)?;
    ensure!(process.reports("in", "retrying", "503").await?["dead_letters"] == 0);
    services.set_outage(false)?;
    ensure!(process.caught_up("in", 2).await?["dead_letters"] == 2);
    let errors = Vec::from_iter(broker.read(&dead, 1)?.iter().map(|it| header(it, "ringfleet.error")));
    ensure!(errors[0].contains("prefix") && errors[1] == "the registry has no schema 999", "{errors:?}");
    let asked = services.requests("GET /schemas/ids/");
    serializers(&folder, &format!("produce {format} {address} {input} {url}"))?;
    process.caught_up("in", 4).await?;
    ensure!(services.requests("GET /schemas/ids/") == asked);

    let sink = |name: &str, topic: &str, more: &str| {
        let to = broker.spec(topic);
        manifest("Connector", name, &format!("sink: {{topic: {TOPIC}, to: {{kafka: {to}}}, format: {format}, {more}}}"))
    };
    let sinks = [
        sink("described", &described, &format!("schema: {{{registry}}}")),
        sink("given", &given, &format!("schema: {{{registry}, file: own}}, columns: {{number: id}}")),
        sink("bare", &bare, "schema: {file: own}, columns: {number: id}"),
    ];
    let process = rig.connect(&sinks.concat())?;
    for name in ["described", "given", "bare"] {
        process.caught_up(name, 4).await?;
    }
    let read = |topic: &str| -> Result<Vec<Value>> {
        let lines = serializers(&folder, &format!("consume {format} {address} {topic} {url} 2"))?;
        // Each format prints some integers as text.
        let as_text =
            |(name, value): (String, Value)| (name, if value.is_u64() { value.to_string().into() } else { value });
        lines
            .lines()
            .map(|line| Ok(serde_json::from_str::<serde_json::Map<_, _>>(line)?.into_iter().map(as_text).collect()))
            .collect()
    };
    let texts = ["6f9619ff-8b86-d011-b42d-00c04fc964ff", "é"];
    let memos = [0, 1].map(|at: usize| {
        json!({"id": at.to_string(), "text": texts[at], "urgent": at == 1, "weight": 0.1, "wide": u128::MAX.to_string(), "tags": [1, 65535]})
    });
    ensure!(read(&described)? == memos, "{:?}", read(&described));
    let memos = [0, 1].map(|at: usize| json!({"number": at.to_string(), "text": texts[at], "_offset": at.to_string()}));
    ensure!(read(&given)? == memos, "{:?}", read(&given));
    ensure!(header(&broker.read(&given, 1)?[0], "ringfleet.offset") == "0");

    let latest = sink("latest", &given, &format!("schema: {{{registry}, register: false}}, columns: {{number: id}}"));
    drop(process);
    rig.connect(&latest.replace("group: ", "group: latest"))?.caught_up("latest", 4).await?;
    let values =
        Vec::from_iter(broker.read(&given, 1)?.iter().map(|it| rdkafka::Message::payload(it).map(<[u8]>::to_vec)));
    ensure!(values.len() == 8 && values[..4] == values[4..]);

    std::fs::write(rig.path("sets.yaml"), crate::rig::set("counter", "durability: journal"))?;
    rig.ctl("--deadline 60s apply -f sets.yaml")?;
    let fields =
        format!("format: {format}, schema: {{file: own}}, key: {{field: number}}, columns: {{amount: _offset}}");
    rig.connect(&super::source::into_counter(&broker, &bare, &fields).replace("group: ", "group: g"))?
        .caught_up("in", 4)
        .await?;
    ensure!([rig.counted(&[0]).await?, rig.counted(&[1]).await?] == [(2, 2), (4, 2)]);
    Ok(())
}

#[test]
#[ignore = "full tier: pipeline"]
fn avro_passes_from_and_to_confluents_serializers_and_a_registry_outage_pauses() {
    let own = r#"{"type": "record", "name": "Own", "fields": [
        {"name": "number", "type": "long"}, {"name": "text", "type": ["null", "string"]}, {"name": "_offset", "type": "long"}]}"#;
    run(async |env| round_trip(&env, "avro", own).await);
}

#[test]
#[ignore = "full tier: pipeline"]
fn protobuf_passes_from_and_to_confluents_serializers_and_a_registry_outage_pauses() {
    let own = r#"syntax = "proto3"; message Own { uint64 number = 1; optional string text = 2; int64 _offset = 3; }"#;
    run(async |env| round_trip(&env, "protobuf", own).await);
}

#[test]
#[ignore = "full tier: pipeline"]
fn load_reads_an_avro_file() {
    run(async |env| {
        let (rig, file) = (super::source::counters(&env).await?, "../ctl/records/fixtures/sales-snappy.avro");
        std::fs::copy(std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(file), rig.path("sales"))?;
        rig.ctl("--deadline 60s load counter Add sales --key shop_id --column amount=place.floor --default amount=10")?;
        ensure!(rig.counted(&[7]).await? == (8, 2));
        Ok(())
    });
}
