//! `ringfleet gateway` in front of real processes.

mod access;
mod asks;
mod floats;
mod keys;
mod operating;
mod tokens;
mod traces;

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use reqwest::{Client, RequestBuilder, Response};
use ringfleet_client::WhenSlow;
use ringfleet_proto::control::document::OnFailure;
use ringfleet_proto::control::{ActorSet, AdminVerb, Keys};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::operations::{command, smallest};
use super::support::{BINARY, run};

pub struct Gateway {
    process: tokio::process::Child,
    pub url: String,
    health_url: Option<String>,
    http: Client,
}

/// A client that trusts `roots`, and presents `identity` if there is one.
pub fn http_client(
    roots: rustls::RootCertStore,
    identity: Option<(rustls::pki_types::CertificateDer<'static>, rustls::pki_types::PrivateKeyDer<'static>)>,
) -> Result<Client> {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let provider = rustls::crypto::ring::default_provider().into();
    let tls = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let tls = tls.with_root_certificates(roots);
    let tls = match identity {
        Some((certificate, key)) => tls.with_client_auth_cert(vec![certificate], key)?,
        None => tls.with_no_client_auth(),
    };
    Ok(Client::builder().no_proxy().timeout(2 * PATIENCE).tls_backend_preconfigured(tls).build()?)
}

impl Gateway {
    async fn start(cluster: &TestCluster, flags: &str) -> Result<Self> {
        Self::start_as(cluster, "gateway --context client", flags).await
    }

    pub async fn start_as(cluster: &TestCluster, server: &str, flags: &str) -> Result<Self> {
        let line = format!("{server} --listen 127.0.0.1:0 --deadline 1m {flags}");
        let mut process = tokio::process::Command::from(command(cluster, line.trim())?);
        let mut process = process.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(process.stdout.take().context("stdout")?).lines();
        let line = cluster.env.timeout(PATIENCE, lines.next_line()).await??.context("the gateway ended")?;
        let url = line.strip_prefix("listening on ").context("no URL")?.to_owned();
        let mut health_url = None;
        if flags.contains("--http") {
            let line = lines.next_line().await?.context("the gateway ended")?;
            health_url = line.strip_prefix("probes and metrics on ").map(str::to_owned);
        }
        Ok(Self { process, url, health_url, http: http_client(rustls::RootCertStore::empty(), None)? })
    }

    pub fn get(&self, path: &str) -> RequestBuilder {
        self.http.get(format!("{}{path}", self.url))
    }

    pub fn post(&self, path: &str, body: impl ToString) -> RequestBuilder {
        self.http.post(format!("{}{path}", self.url)).header("content-type", "application/json").body(body.to_string())
    }
}

async fn answer(request: RequestBuilder) -> Result<(u16, Value)> {
    let response = request.send().await?;
    let (status, text) = (response.status().as_u16(), response.text().await?);
    Ok((status, serde_json::from_str(&text).with_context(|| format!("{status}: {text}"))?))
}

pub async fn ok(request: RequestBuilder) -> Result<Value> {
    let (status, body) = answer(request).await?;
    ensure!(status == 200, "{status}: {body}");
    Ok(body)
}

pub async fn refused(request: RequestBuilder, expected: u16, words: &str) -> Result<()> {
    let (status, body) = answer(request).await?;
    ensure!(status == expected && body["error"].to_string().contains(words), "not {expected} {words}: {status} {body}");
    Ok(())
}

pub struct Events {
    response: Response,
    received: Vec<u8>,
}

impl Events {
    pub async fn open(request: RequestBuilder) -> Result<Self> {
        let response = request.send().await?.error_for_status()?;
        ensure!(response.headers()["content-type"] == "text/event-stream");
        Ok(Self { response, received: Vec::new() })
    }

    /// The type and data of the next event.
    pub async fn next(&mut self) -> Result<(String, Value)> {
        let (kind, data) = self.next_text().await?;
        Ok((kind, serde_json::from_str(&data)?))
    }

    async fn next_text(&mut self) -> Result<(String, String)> {
        loop {
            let Some(end) = self.received.windows(2).position(|pair| pair == b"\n\n") else {
                self.received.extend(self.response.chunk().await?.context("the stream ended")?);
                continue;
            };
            let event = String::from_utf8(self.received.drain(..end + 2).collect())?;
            let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
            if let Some(data) = field("data: ") {
                return Ok((field("event: ").unwrap_or("message").to_owned(), data.to_owned()));
            }
        }
    }
}

pub fn note(id: u64) -> Value {
    // The line breaks must not end a server-sent event.
    json!({ "id": id, "text": "é\n\nevent: gap\n", "urgent": true, "weight": 0.5, "wide": 1, "tags": [7] })
}

#[test]
fn json_reaches_actors_and_bad_requests_reach_none() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let gateway = Gateway::start(&cluster, "--max-body-kib 256").await?;
        cluster.apply("counter", Keys::Hashed, 2).await?;
        cluster.apply_set("dense", "counter", Keys::Dense { count: 4 }, 1, &[]).await?;
        let (actor, batch) = ("/v1/sets/counter/actors/7", "/v1/sets/counter/tell/Add");
        let (add, read) = (&format!("{actor}/tell/Add"), &format!("{actor}/ask/Read"));
        let item = |key: Value, amount: Value| json!({ "key": key, "fields": { "amount": amount } });
        let (five, good) = (json!({ "amount": 5 }), item(7.into(), 1.into()));

        refused(gateway.get(actor), 404, "not_active").await?;
        ensure!(ok(gateway.post(add, &five)).await? == json!({ "handled": true }));
        let told = ok(gateway.post(batch, json!([good, item("a/b".into(), 2.into()), good]))).await?;
        ensure!(told == json!({ "handled": 3, "failed": 0, "failures": [] }), "{told}");
        ensure!(ok(gateway.get("/v1/sets/counter/actors/a%2Fb")).await?["fields"]["total"] == 2);

        let unlabelled = gateway.http.post(format!("{}{add}", gateway.url)).body(five.to_string());
        let endless = futures_util::stream::iter([Ok::<_, std::io::Error>(vec![b' '; (256 << 10) + 1])]);
        for (request, status, words) in [
            (gateway.post(add, "{}"), 400, "missing field `amount`"),
            (gateway.post(add, "{"), 400, "not JSON"),
            (gateway.post(&format!("{add}?timeout_ms=0"), &five), 400, "timeout_ms"),
            (gateway.post(&format!("{add}?timout=1"), &five), 400, "unknown field `timout`"),
            (gateway.post("/v1/sets/counter/actors/%FF/tell/Add", &five), 400, "UTF-8"),
            (gateway.post(batch, json!([good, item(7.into(), "x".into())])), 400, "item 1: field `amount`"),
            (gateway.post(batch, &five), 400, "a batch is an array"),
            (gateway.post("/v1/sets/dense/tell/Add", json!([item(0.into(), 1.into()), good])), 400, "0 to 3, not 7"),
            (gateway.post(batch, json!([item("007".into(), 1.into())])), 400, "key_form=u64 or key_form=text"),
            (gateway.get("/v1/sets/counter/actors/7.0"), 400, "key_form=u64 or key_form=text"),
            (gateway.get("/v1/sets/counter/actors/null"), 400, "missing value"),
            (gateway.get("/v1/topics/test.notebok"), 404, "known topics"),
            (gateway.post("/v1/sets/nothing/tell/Add", "[]"), 404, "no set `nothing`"),
            (gateway.post(&format!("{actor}/tell/Sub"), "{}"), 404, "it handles Add, Read"),
            (gateway.get("/v2"), 404, "no such route"),
            (gateway.get(add), 405, "method_not_allowed"),
            (gateway.post(batch, json!(vec![json!({ "key": 7 }); 10_001])), 413, "10001 items"),
            (gateway.post(add, "").body(reqwest::Body::wrap_stream(endless)), 413, "262144 bytes"),
            (unlabelled, 415, "application/json"),
            (gateway.post(add, &five).header("host", "example.com"), 403, "Host"),
            (gateway.post(add, &five).header("origin", "https://example.com"), 403, "--allow-origin"),
            (gateway.get(actor).header("sec-fetch-site", "cross-site"), 403, "--allow-origin"),
            (gateway.get("/v1/sets/dense/actors/0"), 404, "not_active"),
        ] {
            refused(request, status, words).await?;
        }
        let reply = ok(gateway.post(read, "")).await?;
        ensure!(reply == json!({ "message": "Count", "fields": { "total": 7, "adds": 3 } }), "{reply}");

        let huge = item(8.into(), i64::MAX.into());
        let told = ok(gateway.post(batch, json!([huge, huge, good]))).await?;
        ensure!(told["handled"] == 2 && told["failed"] == 1 && told["failures"][0]["key"] == 8, "{told}");
        ensure!(ok(gateway.post(batch, json!([good]))).await?["failed"] == 0);
        refused(gateway.post(&format!("{actor}/ask/Add"), &five), 422, "no_reply").await?;
        refused(gateway.post(add, &huge["fields"]), 422, "counter.rs:").await?;
        refused(gateway.post(read, "{}"), 409, "actor_failed").await?;
        let state = ok(gateway.get(actor)).await?;
        ensure!(state["failure"].to_string().contains("overflow at "), "{state}");
        cluster.stop().await
    });
}

#[test]
fn a_skipped_message_counts_as_failed_and_arrives_as_an_event() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let mut document = ActorSet::new("counter", "counter");
        (document.spec.shards, document.spec.on_failure) = (2, Some(OnFailure::SKIP));
        cluster.client.call(AdminVerb::Apply { document }, PATIENCE).await?;
        let gateway = Gateway::start(&cluster, "--max-body-kib 256").await?;
        let mut events = Events::open(gateway.get("/v1/topics/counter.skipped")).await?;
        let items = [5, i64::MAX, 1].map(|amount| json!({ "key": 7, "fields": { "amount": amount } }));
        let told = ok(gateway.post("/v1/sets/counter/tell/Add", json!(items))).await?;
        ensure!(told == json!({ "handled": 2, "failed": 1, "failures": [] }), "{told}");
        let (_, event) = env.timeout(PATIENCE, events.next()).await??;
        let fields = &event["fields"];
        ensure!(event["key"] == 7 && fields["fault"] == "overflow" && fields["message.amount"] == i64::MAX, "{event}");
        cluster.stop().await
    });
}

/// Every `$ref` below `value`.
fn references(value: &Value) -> Vec<&str> {
    match value {
        Value::Array(items) => items.iter().flat_map(references).collect(),
        Value::Object(object) => object.values().flat_map(references).chain(value["$ref"].as_str()).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn topics_stream_in_order_and_openapi_describes_them() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply_set("notes", "test.notebook", Keys::Hashed, 2, &[]).await?;
        let mut gateway = Gateway::start(&cluster, "--max-subscriptions 2").await?;
        let topic = "/v1/topics/test.notebook";

        let api = ok(gateway.get("/openapi.json")).await?;
        let paths: Vec<_> =
            api["paths"].as_object().context("paths")?.keys().map(|path| path.replace("/v1/sets/notes", "")).collect();
        let of_set = [
            "/actors",
            "/actors/{key}",
            "/actors/{key}/ask/Memo",
            "/actors/{key}/tell/Memo",
            "/ask/Memo",
            "/tell/Memo",
        ];
        let others = ["/traces", topic, "/v1/topics/test.notebook/tickets", "/v1/traces/{id}"];
        ensure!(paths == [&of_set[..], &others].concat(), "{paths:?}");
        ensure!(references(&api).iter().all(|reference| api.pointer(&reference[1..]).is_some()), "{api}");
        ensure!(api["components"]["schemas"]["notes.Memo"]["properties"]["urgent"]["type"] == "boolean", "{api}");

        let mut events = Events::open(gateway.get(topic)).await?;
        let mut resumed = Events::open(gateway.get(topic).header("last-event-id", "1")).await?;
        ensure!(resumed.next().await? == ("gap".to_owned(), json!({ "reason": "disconnected", "missed": null })));
        refused(gateway.get(topic), 429, "2 open subscriptions").await?;
        drop(resumed);
        cluster
            .until("a closed stream to free its slot", async || Ok(gateway.get(topic).send().await?.status() == 200))
            .await?;

        let batch: Vec<_> = (0..50).map(|id| json!({ "key": u64::MAX, "fields": note(id) })).collect();
        ok(gateway.post("/v1/sets/notes/tell/Memo", json!(batch))).await?;
        for id in 0..50 {
            let (kind, data) = events.next().await?;
            ensure!(kind == "message" && data["fields"] == note(id) && data["message"] == "Memo", "{kind}: {data}");
            ensure!(data["set"] == "notes" && data["key_hex"] == "0xffffffffffffffff", "{data}");
        }

        // A parser that rounds twice changes the last digit of this number.
        let exact = json!([{ "key": 1, "fields": note(0) }]).to_string().replace("0.5", "449.49106478873813");
        ok(gateway.post("/v1/sets/notes/tell/Memo", exact)).await?;
        let single = note(0).to_string().replace("0.5", "449.49106478873813");
        ok(gateway.post("/v1/sets/notes/actors/1/tell/Memo", single)).await?;
        let (batched, single) = (events.next_text().await?.1, events.next_text().await?.1);
        ensure!([&batched, &single].iter().all(|data| data.contains("449.49106478873813")), "{batched} {single}");

        let pid = gateway.process.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).context("a process")?;
        kill_process(pid, Signal::TERM)?;
        ensure!(events.next().await?.0 == "error");
        ensure!(env.timeout(PATIENCE, gateway.process.wait()).await??.success());
        cluster.stop().await
    });
}

#[test]
fn a_busy_cluster_gives_429_and_executes_nothing_that_was_refused() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        cluster.apply_set("notes", "test.notebook", Keys::Hashed, 1, &[]).await?;
        let gateway = Gateway::start(&cluster, "").await?;
        let session = cluster.session().await?;
        let unread = session.subscribe("test.notebook", WhenSlow::Backpressure, PATIENCE).await?;

        let batch = json!(vec![json!({ "key": 1, "fields": note(1) }); 2000]).to_string();
        let (mut accepted, single) = (0, "/v1/sets/notes/actors/2/tell/Memo?timeout_ms=500");
        let mut executed_singles = 0;
        let is_busy = async || {
            let (status, body) = answer(gateway.post("/v1/sets/notes/tell/Memo?timeout_ms=500", &batch)).await?;
            ensure!([200, 429, 503, 504].contains(&status), "{status}: {body}");
            accepted += if [200, 504].contains(&status) { 2000 } else { 0 };
            if status != 429 {
                return Ok(false);
            }
            let (status, body) = answer(gateway.post(single, note(2))).await?;
            // A timeout may go either way, so such a tell leaves key 2 unchecked.
            executed_singles += u64::from(body["error"]["executed"] != "no");
            Ok(status == 429)
        };
        cluster.until("backpressure to reach the gateway", is_busy).await?;

        drop(unread);
        let count = async |key| {
            Ok::<_, anyhow::Error>(
                answer(gateway.get(&format!("/v1/sets/notes/actors/{key}"))).await?.1["fields"]["notes"]
                    .as_u64()
                    .unwrap_or(0),
            )
        };
        cluster.until("the queued batches", async || Ok(count(1).await? >= accepted)).await?;
        cluster.conserved().await?;
        ensure!(count(1).await? == accepted && count(2).await? <= executed_singles);
        cluster.stop().await
    });
}
