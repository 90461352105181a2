//! Traced messages: their export to a collector, and what the exit code says about them under a grant.

use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::site::{ADMIN, SHOP, Site};

const SET: &str = "traced";

impl Site {
    async fn declare_traced(&mut self, team: usize) -> Result<()> {
        if !self.teams[team].sets.contains(SET) {
            self.write_set(SET, "counter", "number", 10)?;
            self.apply_set(team, SET).await?;
        }
        Ok(())
    }

    pub async fn export_spans(&mut self, team: usize) -> Result<()> {
        self.declare_traced(team).await?;
        let count = 1 + self.pick(2);
        for _ in 0..count {
            self.must(team, r#"trace send traced 1 Add {"amount":1} --wait 1m"#).await?;
            self.teams[team].traced += 1;
        }
        // Spans that the collector has taken, and rejected.
        let (counts, rejects) = (Arc::new(Mutex::new((0, 0))), 1 + self.pick(count));
        let shared = counts.clone();
        let take = move |body: String| async move {
            let (posted, mut counts) = (body.matches("\"spanId\"").count(), shared.lock().unwrap());
            let rejected = rejects.min(posted);
            *counts = (counts.0 + posted - rejected, counts.1 + rejected);
            json!({ "partialSuccess": { "rejectedSpans": rejected.to_string() } }).to_string()
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let args = format!("trace export --once --otlp http://{} -o json", listener.local_addr()?);
        let router = axum::Router::new().route("/v1/traces", axum::routing::post(take));
        let _collector = self.cluster.env.spawn("collector", async { axum::serve(listener, router).await.unwrap() });
        let summary = self.json(team, &args).await?.pop().context("a summary")?;
        let (taken, rejected) = *counts.lock().unwrap();
        // A node that answers late is a gap too.
        ensure!(
            summary["exported"] == taken && summary["gaps"].as_u64() > Some(0),
            "the collector has taken {taken} spans and rejected {rejected}, but the export says {summary}"
        );
        let (posted, traced) = ((taken + rejected) as u64, self.teams[team].traced);
        ensure!(team == ADMIN || posted <= traced, "it has posted {posted} spans, and its team has traced {traced}");
        Ok(())
    }

    pub async fn grant(&mut self) -> Result<()> {
        self.declare_traced(ADMIN).await?;
        self.must(ADMIN, "tenant grant default/traced shop").await?;
        let is_served = async || Ok(self.ctl(SHOP, "ask default/traced 2 Read").await?.code == 0);
        self.cluster.until("the grant to reach the nodes", is_served).await?;
        let read = async || anyhow::Ok(self.json(ADMIN, "ask traced 2 Read -o json").await?[0]["fields"].clone());
        let before = read().await?;
        let ended = self.ctl(SHOP, r#"trace send default/traced 2 Add {"amount":1}"#).await?;
        let after = read().await?;
        ensure!(ended.code == 3 && after == before, "{before} has become {after} by {ended:?}");
        self.must(SHOP, "get failed").await?;
        self.must(ADMIN, "tenant withdraw default/traced shop").await.map(drop)
    }
}
