//! Quotas, rates and reserved nodes.

use std::fs;

use anyhow::{Result, ensure};
use ringfleet::metrics::Metrics;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use serde_json::{Value, json};

use super::{User, manifest, shared, token, write_tokens};
use crate::access::says;
use crate::gateway::{Gateway, ok, refused};
use crate::support::run;

fn dense(name: &str, count: u64) -> [String; 1] {
    [manifest(name, "counter", json!({ "keys": { "dense": { "count": count } } }))]
}

async fn quotas(cluster: &TestCluster, shop: &User<'_>) -> Result<()> {
    says(cluster, "tenant apply shop --sets 2 --actors 100000 --memory-mib 1", 0, "is applied").await?;
    shop.applies(&dense("large", 100_001), 3, "a quota of 100000 actors").await?;
    shop.applies(&dense("large", 32_769), 3, "a quota of 1048576 bytes of memory").await?;
    shop.applies(&[manifest("open", "counter", json!({}))], 3, "need spec.max_actors").await?;
    shop.applies(&[manifest("open", "counter", json!({ "max_actors": 4 }))], 0, "created").await?;
    says(cluster, "credential quota operator/shop/admin --actors 9", 0, "has a quota").await?;
    shop.applies(&dense("counter", 10), 3, "operator/shop/admin has a quota of 9 actors").await?;
    shop.applies(&dense("counter", 8), 0, "created").await?;
    shop.applies(&dense("third", 1), 3, "a quota of 2 sets").await?;
    shop.says("tenant list", 0, "12 of 100,000").await?;
    says(cluster, "tenant delete shop", 3, "delete these first").await?;

    let session = shop.client()?.session(PATIENCE).await?;
    let mut active = 0;
    for key in 0..40 {
        let reply = session.ask_of::<_, _, Count>(Counter::in_set("open", key), &Read {}, PATIENCE).await;
        active += u64::from(reply.is_ok());
    }
    ensure!(active == 4, "{active} actors of at most 4");

    let addr = cluster.local.process("c1")?.http.to_string();
    let page = Metrics::parse(&ringfleet::http::get(&cluster.env, &addr, "/metrics", PATIENCE).await?);
    let of = |name| {
        let is_wanted = |it: &&ringfleet::metrics::Sample| it.label("resource") == Some("actors");
        page.named(name).filter(is_wanted).map(|sample| sample.value).sum::<f64>() as u64
    };
    let names = [
        "ringfleet_coordinator_tenant_usage",
        "ringfleet_coordinator_tenant_quota",
        "ringfleet_coordinator_credential_usage",
        "ringfleet_coordinator_credential_quota",
    ];
    ensure!(names.map(of) == [12, 100_000, 8, 9], "{:?}", names.map(of));
    cluster.until("the count of actors", async || Ok(cluster.metric("ringfleet_tenant_actors").await? == 4)).await
}

async fn rates(cluster: &TestCluster, shop: &User<'_>, risk: &User<'_>) -> Result<()> {
    const TELLS: u64 = 30_000;
    risk.applies(&dense("counter", 8), 0, "created").await?;
    says(cluster, "tenant apply shop --messages-per-second 100", 0, "").await?;
    cluster
        .until("the limit on both nodes", async || Ok(cluster.metric("ringfleet_tenant_rate_limit").await? == 200))
        .await?;
    let (slow, free) = (shop.client()?.session(PATIENCE).await?, risk.client()?.session(PATIENCE).await?);
    for session in [&slow, &free] {
        for _ in 0..TELLS {
            session.tell_to(Counter::at(1), &Add { amount: 1 }).await?;
        }
    }
    cluster.env.timeout(PATIENCE, free.flush()).await??;
    ensure!(slow.counters().outstanding() > 0, "the limit held nothing back");

    write_tokens(cluster)?;
    User::new(cluster, "gateway", "client gateway --all-tenants").await?;
    let gateway =
        Gateway::start_as(cluster, "gateway --config gateway.config --context operator", "--tokens tokens.yaml")
            .await?;
    let batch = |tenant| {
        let items = vec![json!({ "key": 2, "fields": { "amount": 1 } }); 2000];
        gateway.post("/v1/sets/counter/tell/Add?timeout_ms=100", Value::from(items)).bearer_auth(token(tenant))
    };
    let read =
        |tenant| gateway.post("/v1/sets/counter/actors/2/ask/Read?timeout_ms=100", "{}").bearer_auth(token(tenant));
    let is_limited = async || {
        batch("shop").send().await?;
        Ok(refused(read("shop"), 429, "this tenant is limited to 100").await.is_ok())
    };
    cluster.until("a 429", is_limited).await?;
    cluster.until("the other tenant's turn", async || Ok(ok(read("risk")).await.is_ok())).await?;

    ensure!(cluster.metric("ringfleet_tenant_messages_total").await? > 0);
    says(cluster, "tenant apply shop", 0, "").await?;
    cluster.env.timeout(PATIENCE, slow.flush()).await??;
    let count: Count = slow.ask_of(Counter::at(1), &Read {}, PATIENCE).await?;
    ensure!(count.adds == TELLS, "{count:?}");
    Ok(())
}

/// Uses the gateway's certificate of `rates`.
async fn oidc_rule(cluster: &TestCluster, shop: &User<'_>, risk: &User<'_>) -> Result<()> {
    let key: Value = serde_json::from_str(include_str!("../../../fixtures/oidc/key.json"))?;
    let settings = json!({
        "issuer": "https://id.example.com", "audience": "ringfleet", "keys": "keys.json", "claim": "groups",
        "rules": [{ "value": "admins", "role": "client", "tenant": "risk" }],
    });
    fs::write(cluster.local.folder().join("keys.json"), json!({ "keys": [key] }).to_string())?;
    fs::write(cluster.local.folder().join("oidc.yaml"), settings.to_string())?;
    let gateway =
        Gateway::start_as(cluster, "gateway --config gateway.config --context operator", "--oidc oidc.yaml").await?;
    let add = gateway.post("/v1/sets/counter/actors/3/tell/Add", json!({ "amount": 7001 }));
    ok(add.bearer_auth(include_str!("../../../fixtures/oidc/token.txt").trim())).await?;
    risk.says("ask counter 3 Read", 0, "7001").await?;
    ensure!(!shop.says("ask counter 3 Read", 0, "").await?.contains("7001"));
    Ok(())
}

async fn reserved_nodes(cluster: &TestCluster, shop: &User<'_>, risk: &User<'_>) -> Result<()> {
    says(cluster, "tenant apply shop --nodes n2", 0, "").await?;
    says(cluster, "tenant apply risk --nodes n2", 3, "reserved for tenant `shop`").await?;
    let are_apart = async || {
        let (ours, theirs) = (shop.says("get shards", 0, "").await?, risk.says("get shards", 0, "").await?);
        Ok(!ours.contains("n1") && !theirs.contains("n2"))
    };
    cluster.until("the shards to move", are_apart).await?;
    shop.says("ask counter 1 Read", 0, "30000").await?;
    risk.says("move shard counter/0 --to n2", 3, "not among the nodes").await.map(drop)
}

#[test]
fn a_tenant_keeps_to_its_quotas_its_rate_and_its_nodes_and_loses_nothing() {
    run(async |env| -> Result<()> {
        let store = tempfile::tempdir()?;
        let cluster = shared(&env, store.path(), 2).await?;
        let (shop, risk) = (User::operator(&cluster, "shop").await?, User::operator(&cluster, "risk").await?);
        quotas(&cluster, &shop).await?;
        rates(&cluster, &shop, &risk).await?;
        oidc_rule(&cluster, &shop, &risk).await?;
        reserved_nodes(&cluster, &shop, &risk).await
    });
}
