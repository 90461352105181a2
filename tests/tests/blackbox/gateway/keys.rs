//! Text keys over HTTP.

use super::*;
use crate::keys::{TWINS, apply};

#[test]
fn text_keys_come_back_in_states_events_and_failures_and_a_collision_sends_nothing() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        apply(&cluster, "notes", "test.notebook", json!({ "key_type": "text" })).await?;
        apply(&cluster, "customers", "test.customer", json!({ "key_type": "text" })).await?;
        let gateway = Gateway::start(&cluster, "").await?;
        let mut events = Events::open(gateway.get("/v1/topics/test.notebook")).await?;
        let batch = |keys: &[Value]| {
            let items: Vec<Value> = keys.iter().map(|key| json!({ "key": key, "fields": note(1) })).collect();
            gateway.post("/v1/sets/notes/tell/Memo", json!(items))
        };

        ok(gateway.post("/v1/sets/notes/actors/a%2F007/tell/Memo", note(1))).await?;
        ensure!(events.next().await?.1["key"] == "a/007");
        ok(batch(&[7.into()])).await?;
        ensure!(events.next().await?.1["key"] == "7");
        let state = ok(gateway.get("/v1/sets/notes/actors/7")).await?;
        let by_hash = format!("/v1/sets/notes/actors/{}", state["key_hex"].as_str().context("a hash")?);
        ensure!(state["key"] == "7" && ok(gateway.get(&by_hash)).await? == state, "{state}");

        refused(batch(&TWINS.map(Value::from)), 409, "item 1: the key `GReLUrM4").await?;
        refused(gateway.get(&format!("/v1/sets/notes/actors/{}", TWINS[0])), 404, "not_active").await?;
        refused(gateway.post(&format!("/v1/sets/notes/actors/{}/ask/Memo", TWINS[1]), note(1)), 409, "key_collision")
            .await?;

        let fields = json!({ "name": "", "balance": -1, "is_active": true, "tier": "Gold", "scores": [] });
        let told =
            ok(gateway.post("/v1/sets/customers/tell/Record", json!([{ "key": "Zoë", "fields": fields }]))).await?;
        let failure = &told["failures"][0];
        ensure!(failure["key"] == "Zoë" && failure["message"].to_string().contains("actor `Zoë`"), "{told}");
        cluster.stop().await
    });
}
