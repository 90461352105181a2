//! A name is not an identity: a set, topic or tenant that is deleted and declared again has nothing of the old one.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context as _, Result, ensure};
use ringfleet_client::topics::Start;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use serde_json::{Value, json};

use super::{User, manifest, shared, token, write_tokens};
use crate::access::says;
use crate::gateway::{Events, Gateway, ok, refused};
use crate::support::run;

const TOPIC: &str = "nexmark.q4";

impl User<'_> {
    async fn declares_sales(&self) -> Result<()> {
        let topic = json!({ "apiVersion": "ringfleet.io/v1alpha1", "kind": "Topic", "metadata": { "name": TOPIC }, "spec": {} });
        let spec =
            json!({ "durability": "journal", "provenance": "1h", "recovery": { "interval_ms": 3_600_000, "keep": 9 } });
        self.applies(&[topic.to_string(), manifest("sales", "nexmark.category", spec)], 0, "sales created").await
    }

    /// Returns the checkpoint that has it.
    async fn sells(&self, key: u64, price: u64) -> Result<String> {
        self.says(&format!("tell sales {key} Sold {{\"price\":{price}}}"), 0, "").await?;
        let created = self.json("checkpoint create").await?.pop().context("a checkpoint")?;
        Ok(created[0]["checkpoint"].as_str().context("a name")?.to_owned())
    }

    async fn json(&self, args: &str) -> Result<Vec<Value>> {
        let output = self.command(&format!("--deadline 50s -o json {args}")).output().await?;
        ensure!(output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::Deserializer::from_slice(&output.stdout).into_iter().collect::<Result<_, _>>()?)
    }

    async fn event_ids(&self) -> Result<Vec<String>> {
        let events = self.json(&format!("subscribe {TOPIC} --from earliest --to-end")).await?;
        events.iter().map(|event| Ok(event["id"].as_str().context("an id")?.to_owned())).collect()
    }

    async fn deletes_sales(&self) -> Result<()> {
        self.says("delete sales", 0, "").await?;
        self.says(&format!("topic delete {TOPIC}"), 0, "").await.map(drop)
    }
}

/// Returns the ID of each message, once.
async fn a_restored_set_is_the_same_and_a_new_one_is_not(
    cluster: &TestCluster,
    ann: &User<'_>,
    store: &str,
) -> Result<Vec<String>> {
    ann.declares_sales().await?;
    let checkpoint = ann.sells(1, 41).await?;
    ann.sells(2, 42).await?;
    let mut ids = ann.event_ids().await?;
    ann.deletes_sales().await?;
    ann.says("explain sales 1", 0, "\"price\":41").await?;

    ann.declares_sales().await?;
    ann.sells(3, 43).await?;
    ids.extend(ann.event_ids().await?);
    ann.says("explain sales 1", 3, "a deleted set of this name has a record").await?;
    ann.says("explain sales 1 --deleted", 0, "\"price\":41").await?;
    ann.deletes_sales().await?;

    says(cluster, &format!("checkpoint restore {checkpoint} --store {store} --no-journal"), 0, "restored").await?;
    ann.sells(4, 44).await?;
    ann.says("explain sales 1", 0, "\"price\":41").await?;
    ann.says("explain sales 3", 3, "a deleted set of this name has a record").await?;
    let restored = ann.event_ids().await?;
    ensure!(restored.len() == 2 && restored[0] == ids[0], "{restored:?} after {ids:?}");
    ids.push(restored[1].clone());
    Ok(ids)
}

#[test]
fn nothing_of_a_deleted_set_topic_or_tenant_reaches_the_next_of_its_name() {
    run(async |env| {
        let store = tempfile::tempdir()?;
        let cluster = shared(&env, store.path(), 1).await?;
        let ann = User::new(&cluster, "ann", "operator admin --tenant shop").await?;
        let mut ids =
            a_restored_set_is_the_same_and_a_new_one_is_not(&cluster, &ann, &store.path().display().to_string())
                .await?;

        write_tokens(&cluster)?;
        User::new(&cluster, "gateway", "client gateway --all-tenants").await?;
        let gateway =
            Gateway::start_as(&cluster, "gateway --config gateway.config --context operator", "--tokens tokens.yaml")
                .await?;
        let stream = |token: &str| gateway.get(&format!("/v1/topics/{TOPIC}")).bearer_auth(token);
        let (mut events, client) = (Events::open(stream(&token("shop"))).await?, ann.client()?);
        let session = client.session(PATIENCE).await?;
        let mut live = session.subscribe(TOPIC, Default::default(), PATIENCE).await?;
        ann.sells(5, 45).await?;
        let ringfleet_client::Event::Message(published) = live.next().await? else { anyhow::bail!("a gap") };
        ensure!(events.next().await?.1["id"] == published.event_id());
        ids.push(published.event_id());

        ann.deletes_sales().await?;
        says(&cluster, "credential revoke operator/shop/bob", 0, "").await?;
        says(&cluster, "tenant delete shop", 0, "").await?;
        let bob = User::new(&cluster, "bob", "operator bob --tenant shop").await?;
        says(&cluster, "tenant apply shop", 0, "").await?;
        for explain in ["explain sales 1", "explain sales 4 --deleted"] {
            // A node that has heard of the revocation hears of the deletion with its next renewal, and refuses until then.
            let is_answered = async || {
                let (code, said) = bob.ctl(explain).await?;
                let is_early = ["is revoked", "not heard of the new tenant"].iter().any(|words| said.contains(words));
                // A command that is refused once, and then gets through, reports both the answer and the refusal.
                ensure!(code == 3 && said.contains("no set `sales`") || code == 4 && is_early, "{code}: {said}");
                Ok(!is_early)
            };
            cluster.until("the node to know the new tenant", is_answered).await?;
        }
        bob.declares_sales().await?;
        bob.sells(6, 46).await?;
        ensure!(!bob.says("explain sales 1 --deleted", 3, "no record of it").await?.contains("deleted set"));
        bob.says("explain sales 6", 0, "\"price\":46").await?;
        ids.extend(bob.event_ids().await?);
        ensure!(ids.len() == 6 && BTreeSet::from_iter(&ids).len() == 6, "{ids:?}");

        ann.says("get sets", 3, "was issued before tenant `shop` was deleted").await?;
        ensure!(client.read_topic(TOPIC, Start::Earliest, PATIENCE).await.is_err());
        cluster.until("the old session to end", async || Ok(session.has_ended())).await?;
        let (kind, error) = events.next().await?;
        ensure!(kind == "error" && error.to_string().contains("that was deleted"), "{kind} {error}");
        let state = |token: &str| gateway.get("/v1/sets/sales/actors/6").bearer_auth(token);
        refused(state(&token("shop")), 401, "needs `tenant_generation: 2`").await?;
        let new =
            json!({ "name": "bob", "role": "client", "token": token("bob"), "tenant": "shop", "tenant_generation": 2 });
        fs::write(cluster.local.folder().join("tokens.yaml"), json!({ "tokens": [new] }).to_string())?;
        cluster.until("the new token", async || Ok(ok(state(&token("bob"))).await.is_ok())).await?;
        drop(gateway);
        cluster.stop().await
    });
}
