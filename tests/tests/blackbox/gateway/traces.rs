//! Traces and watches across two nodes: by the command line, the client and the gateway, and out to a collector.

use std::fs;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, ensure};
use axum::http::{HeaderMap, StatusCode};
use ringfleet_actor::Message as _;
use ringfleet_proto::control::Keys;
use ringfleet_tests::actors::{RELAY, SINK, Stamped};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::{Gateway, answer, ok, refused};
use crate::access::says;
use crate::full_oracles::oracle_of;
use crate::operations::command;
use crate::support::{BINARY, Streams, run};

const CALLER: (&str, &str) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
const ALL: &str = "all-0123456789abcdefghijkl";
const RELAYS: &str = "relays-0123456789abcdefghi";

/// Relays on one node, and sinks on the other.
async fn two_nodes(env: &ringfleet_env::Env) -> Result<TestCluster> {
    let cluster = TestCluster::start(env, BINARY, |config| {
        (config.coordinators, config.nodes) = (1, 2);
        config.devices = vec!["cpu:2".to_owned(), "process:cpu:1".to_owned()];
    })
    .await?;
    for (set, node) in [(RELAY, "n1"), (SINK, "n2")] {
        cluster.apply_set(set, "test.stage", Keys::Hashed, 4, &[node]).await?;
    }
    Ok(cluster)
}

async fn printed(cluster: &TestCluster, args: &str) -> Result<Value> {
    Ok(serde_json::from_str(&says(cluster, &format!("-o json --log error {args}"), 0, "").await?)?)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// That of a `Stamped` to a relay.
fn is_relayed(trace: &Value, key: u64) -> Result<()> {
    let [relay, sink] = Vec::from_iter(items(&trace["spans"]))[..] else { anyhow::bail!("{trace}") };
    let places = [relay, sink].map(|span| json!([span["set"], span["key"], span["node"], span["depth"]]));
    ensure!(places == [json!([RELAY, key, "n1", 0]), json!([SINK, key, "n2", 1])], "{trace}");
    ensure!(trace["complete"] == true && sink["parent"] == relay["id"] && relay["sends"][0]["spans"] == 1, "{trace}");
    // The handler has put its own time into the message.
    ensure!(sink["fields"]["relayed_at"] == relay["hlc"] && sink["hlc"].as_u64() > relay["hlc"].as_u64(), "{trace}");
    Ok(())
}

async fn a_chosen_message_is_followed(cluster: &TestCluster) -> Result<()> {
    let trace =
        printed(cluster, r#"trace send test.relay 1 Stamped {"seq":1,"relayed_at":0} --wait 1m --chrome t.json"#)
            .await?;
    is_relayed(&trace, 1)?;
    let id = trace["id"].as_str().context("an id")?;
    let text = says(cluster, &format!("trace show {id}"), 0, "2 spans on 2 nodes").await?;
    ensure!(text.contains(r#"cpu    test.sink/1 Stamped {"#), "{text}");
    let chrome: Value = serde_json::from_slice(&fs::read(cluster.local.folder().join("t.json"))?)?;
    let phases: String = items(&chrome["traceEvents"]).filter_map(|event| event["ph"].as_str()).collect();
    ensure!(phases == "MMXMMXsf" && chrome["traceEvents"][5]["name"] == "test.sink/1 Stamped", "{chrome}");
    ensure!(printed(cluster, "trace list test.relay").await?["traces"][0]["trace"] == id);
    says(cluster, &format!("trace show {}", CALLER.0), 3, "no node has a span of it").await?;
    says(cluster, &format!("--context viewer trace show {id}"), 3, "viewer").await?;

    let session = cluster.session().await?;
    let (trace, message) = (session.begin_trace(), Stamped { seq: 1, relayed_at: 0 });
    let show = format!("-o json trace show {}", trace.id());
    trace.tell(session.set(RELAY).await?, 2, Stamped::KIND, bytemuck::bytes_of(&message)).await?;
    cluster.until("its trace", async || Ok(crate::operations::ctl(cluster, &show).await?.1.contains(SINK))).await?;

    cluster.apply("counter", Keys::Hashed, 1).await?;
    let add = format!(r#"trace send counter 1 Add {{"amount":{}}} --wait 1m"#, i64::MAX);
    for words in ["counter/1 Add", "FAILED: overflow at ", "DEAD LETTER: actor_failed"] {
        says(cluster, &add, 0, words).await?;
    }
    Ok(())
}

async fn a_traceparent_is_continued_and_a_token_sees_only_its_sets(cluster: &TestCluster) -> Result<()> {
    let tokens = json!({ "tokens": [
        { "name": "all", "role": "client", "token": ALL },
        { "name": "relays", "role": "client", "token": RELAYS, "sets": [RELAY] },
    ] });
    fs::write(cluster.local.folder().join("tokens.yaml"), tokens.to_string())?;
    let gateway = Gateway::start(cluster, "--tokens tokens.yaml").await?;
    let show = |token| gateway.get(&format!("/v1/traces/{}", CALLER.0)).bearer_auth(token);
    for (key, flags) in [(3, "00"), (4, "zz"), (5, "01")] {
        let tell =
            gateway.post(&format!("/v1/sets/{RELAY}/actors/{key}/tell/Stamped"), json!({ "seq": 1, "relayed_at": 0 }));
        ok(tell.bearer_auth(RELAYS).header("traceparent", format!("00-{}-{}-{flags}", CALLER.0, CALLER.1))).await?;
    }
    cluster.until("its trace", async || Ok(answer(show(ALL)).await?.1["complete"] == true)).await?;
    is_relayed(&ok(show(ALL)).await?, 5)?;
    let limited = ok(show(RELAYS)).await?;
    ensure!(
        items(&limited["spans"]).count() == 1 && limited["gaps"][0].to_string().contains("may not be read"),
        "{limited}"
    );

    let list = |set: &str, token| gateway.get(&format!("/v1/sets/{set}/traces?limit=9")).bearer_auth(token);
    let keys = Vec::from_iter(items(&ok(list(RELAY, RELAYS)).await?["traces"]).map(|span| span["key"].clone()));
    ensure!(keys == [5, 2, 1], "{keys:?}");
    refused(list("counter", RELAYS), 403, "`counter`").await?;
    let other = ok(list("counter", ALL)).await?["traces"][0]["trace"].as_str().context("an id")?.to_owned();
    refused(gateway.get(&format!("/v1/traces/{other}")).bearer_auth(RELAYS), 404, "that you may read").await?;
    refused(gateway.get("/v1/traces/7").bearer_auth(ALL), 400, "32 lower-case").await?;
    refused(gateway.get(&format!("/v1/traces/{other}")), 401, "").await
}

/// Runs `trace export --once` against a collector that is busy at first, and rejects so many spans of its next request. Returns the
/// requests that it has taken.
async fn exported(cluster: &TestCluster, rejected: usize) -> Result<Vec<Value>> {
    let taken = Arc::new(Mutex::new(Vec::new()));
    let requests = taken.clone();
    let take = move |headers: HeaderMap, body: String| async move {
        assert_eq!(
            (&headers["content-type"], &headers["x-key"]),
            (&"application/json".parse().unwrap(), &"a b".parse().unwrap())
        );
        let mut requests = requests.lock().unwrap();
        requests.push(serde_json::from_str::<Value>(&body).unwrap());
        let status = if requests.len() == 1 { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
        let partial = json!({ "rejectedSpans": if requests.len() == 2 { rejected } else { 0 }.to_string() });
        (status, [("retry-after", "1")], json!({ "partialSuccess": partial }).to_string())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let mut export =
        command(cluster, &format!("trace export --once --fields --otlp http://{}", listener.local_addr()?))?;
    export.env("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20b").env("NO_PROXY", "127.0.0.1");
    let collector = axum::serve(listener, axum::Router::new().route("/v1/traces", axum::routing::post(take)));
    let output = tokio::select! {
        output = tokio::process::Command::from(export).kill_on_drop(true).output() => output?,
        ended = collector => anyhow::bail!("{ended:?}"),
    };
    let said = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success() && said.contains("retrying") && said.contains("1s"), "{said}");
    let mut taken = std::mem::take(&mut *taken.lock().unwrap());
    ensure!(taken.remove(0) == taken[0]);
    let posted = json!(taken).to_string().matches("\"spanId\"").count();
    ensure!(said.contains(&format!("exported {} spans with {} gap", posted - rejected, rejected.min(1))), "{said}");
    Ok(taken)
}

async fn spans_go_out_in_their_traces(cluster: &TestCluster) -> Result<()> {
    let requests = exported(cluster, 1).await?;
    let resources = requests.iter().flat_map(|request| items(&request["resourceSpans"]));
    let spans = Vec::from_iter(resources.flat_map(|resource| items(&resource["scopeSpans"][0]["spans"])));
    let named =
        |name: &str| spans.iter().find(|span| span["traceId"] == CALLER.0 && span["name"] == name).context("a span");
    let (relay, sink) = (named("test.relay Stamped")?, named("test.sink Stamped")?);
    ensure!(relay["parentSpanId"] == CALLER.1 && sink["parentSpanId"] == relay["spanId"], "{relay} {sink}");
    let errors = spans.iter().filter(|span| span["status"]["code"] == 2).count();
    ensure!((spans.len(), errors) == (9, 2), "{spans:?}");
    Ok(())
}

async fn a_sample_is_traced_and_keeps_its_order(cluster: &TestCluster) -> Result<()> {
    cluster.apply_set("sampled", "counter", Keys::Dense { count: 64 }, 2, &[]).await?;
    let rows: String = (0..20_000).map(|row| format!("{},1\n", row % 64)).collect();
    fs::write(cluster.local.folder().join("rows.csv"), format!("key,amount\n{rows}"))?;
    let mut load = command(cluster, "load sampled Add rows.csv --key key")?;
    let output = tokio::process::Command::from({
        load.env("RINGFLEET_TRACE_ONE_IN", "100");
        load
    })
    .output()
    .await?;
    ensure!(output.status.success(), "{output:?}");
    // Seven standard deviations.
    let traces = items(&printed(cluster, "trace list sampled --limit 1000").await?["traces"]).count();
    ensure!((100..300).contains(&traces), "{traces} of 20,000 at one in 100");

    let mut streams = Streams { session: cluster.session().await?, count: 1, sent: 0 };
    streams.session.trace_one_in(3);
    streams.send(300).await?;
    streams.check(cluster).await
}

async fn a_watch_follows_an_actor_to_another_node(cluster: &TestCluster) -> Result<()> {
    cluster.apply_set("watched", "counter", Keys::Hashed, 1, &[]).await?;
    let add =
        async |key, amount| says(cluster, &format!(r#"tell watched {key} Add {{"amount":{amount}}}"#), 0, "").await;
    add(7, 1).await?;
    let mut watch = tokio::process::Command::from(command(cluster, "-o json watch watched 7 --count 2")?);
    let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(watch.stdout.take().context("stdout")?).lines();
    let mut next = async || -> Result<Value> {
        Ok(serde_json::from_str(&cluster.env.timeout(PATIENCE, lines.next_line()).await??.context("a line")?)?)
    };
    ensure!(next().await?["watching"]["state"] == json!({ "total": 1, "adds": 1 }));
    add(8, 100).await?;
    add(7, 2).await?;
    let first = next().await?;
    ensure!(first["changes"] == json!({ "total": { "from": 1, "to": 3 }, "adds": { "from": 1, "to": 2 } }), "{first}");
    let other = if first["node"] == "n1" { "n2" } else { "n1" };
    says(cluster, &format!("move shard watched/0 --to {other}"), 0, "").await?;
    add(7, 0).await?;
    let second = next().await?;
    ensure!(second["node"] == other && second["changes"] == json!({ "adds": { "from": 2, "to": 3 } }), "{second}");
    ensure!(cluster.env.timeout(PATIENCE, watch.wait()).await??.success());
    Ok(())
}

#[test]
fn messages_are_traced_and_actors_watched_across_nodes() {
    run(async |env| {
        let cluster = two_nodes(&env).await?;
        a_chosen_message_is_followed(&cluster).await?;
        a_traceparent_is_continued_and_a_token_sees_only_its_sets(&cluster).await?;
        spans_go_out_in_their_traces(&cluster).await?;
        ensure!(cluster.metric("ringfleet_spans_traced_total").await? == 9);
        a_sample_is_traced_and_keeps_its_order(&cluster).await?;
        a_watch_follows_an_actor_to_another_node(&cluster).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: oracles"]
fn full_oracles_the_opentelemetry_package_decodes_exported_spans() {
    run(async |env| {
        let cluster = two_nodes(&env).await?;
        a_chosen_message_is_followed(&cluster).await?;
        says(&cluster, "trace send test.sink 1 ReadStream --wait 1m", 0, "-> reply: StreamReport").await?;
        let file = cluster.local.folder().join("requests.json");
        fs::write(&file, json!(exported(&cluster, 0).await?).to_string())?;
        oracle_of("otlp.py", &file);
        cluster.stop().await
    });
}
