//! A source accounts for every row, and one that drops too many makes the cluster unhealthy.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use super::source::{counters, into_counter};
use crate::broker::Broker;
use crate::rig::run;

#[test]
#[ignore = "full tier: pipeline"]
fn rows_that_fail_or_are_late_are_dropped_and_after_a_minute_the_cluster_is_unhealthy() {
    run(async |env| {
        let (rig, broker) = (counters(&env).await?, Broker::start(&env).await?);
        let (topic, dead) = (broker.topic("adds", 1).await?, broker.topic("dead", 1).await?);
        let send = |key: &str, amount: i64, count| {
            let value = format!(r#"{{"amount": {amount}}}"#);
            (0..count).try_for_each(|_| broker.send(&topic, 0, key, Some(value.as_bytes())))
        };
        // The amount serves as the time, and the rows of key 2 go to an actor that has failed.
        rig.ctl(&format!(r#"tell counter 2 Add {{"amount":{}}}"#, i64::MAX))?;
        send("1", 5_000_000, 100)?;
        send("2", 5_000_000, 60)?;
        send("1", 1000, 40)?;
        broker.send(&topic, 0, "1", Some(b"no JSON"))?;
        broker.send(&topic, 0, "1", None)?;
        broker.flush()?;
        let more = format!("dead_letter_topic: {dead}, event_time: {{field: amount}}");
        let process = rig.connect(&into_counter(&broker, &topic, &more))?;
        let expected = json!({
            "read": 201, "handled": 100, "loaded_earlier": 0, "pending": 0, "diverted": { "unreadable": 1 },
            "dropped": { "actor_failed": 59, "handler_failed": 1, "late": 40 },
        });
        let status = process.until("in", |it| it["counts"] == expected).await?;
        ensure!(status["delivered"] == 100 && status["skipped"] == 1, "{status}");
        let metrics = process.page("/metrics").await?;
        for line in [
            r#"ringfleet_connector_rows_read_total{connector="in"} 201"#,
            r#"ringfleet_connector_rows_total{cause="actor_failed",connector="in",outcome="dropped"} 59"#,
        ] {
            ensure!(metrics.lines().any(|shown| shown == line), "{line}\n{metrics}");
        }
        let line =
            "rows of connector in: 201 read = 100 handled + 0 loaded earlier + 1 diverted (1 unreadable) + 100 dropped";
        // The check fails while the coordinators' last report still says that the connector is starting.
        let is_reported = async || Ok(rig.ctl("connector status --check").is_ok_and(|text| text.contains(line)));
        rig.cluster.until("the report", is_reported).await?;
        rig.ctl("status --check")?;

        env.sleep(Duration::from_secs(45)).await;
        let is_unhealthy = async || {
            let problems = serde_json::from_str::<Value>(&rig.ctl("-o json status")?)?["problems"].to_string();
            Ok(["set counter has dropped over", "connector in has dropped over"].iter().all(|it| problems.contains(it)))
        };
        rig.cluster.until("both to be problems", is_unhealthy).await?;
        ensure!(rig.ctl("status --check").is_err() && rig.ctl("connector status --check").is_err());
        send("1", 5_000_000, 50)?;
        broker.flush()?;
        rig.cluster.until("good rows to end that", async || Ok(rig.ctl("status --check").is_ok())).await?;
        process.terminate().await.map(drop)
    });
}
