//! The data of the page: the names of activities and cases.

use ringfleet_config::error::CtlResult;
use ringfleet_gateway::console::Page;
use serde_json::json;

use super::Procint;
use crate::driver::{Application, Served, Stage};

impl Served for Procint {
    fn page(&self) -> CtlResult<Page> {
        let (events, model, learnt) = (self.log.events.clone(), self.model.clone(), self.learnt.clone());
        let log = json!({ "activities": self.log.activities.list, "events": events.len(), "cases": self.log.cases });
        Ok(Page::new("procint", move |path| {
            if path == "log" {
                return Some(log.clone());
            }
            if path == "model" {
                let steps = model.as_ref().or(learnt.get()).map(|model| Vec::from_iter(model.0.keys()));
                return Some(json!({ "steps": steps }));
            }
            let key: u64 = path.strip_prefix("cases/")?.parse().ok()?;
            let own = events.iter().filter(|(case, _)| *case == key);
            let own = own.map(|(_, event)| json!({ "time_ms": event.time_ms, "activity": event.activity }));
            Some(json!({ "events": Vec::from_iter(own) }))
        }))
    }

    async fn feed(self, stage: &Stage<'_>) -> CtlResult {
        self.run(stage).await.map(drop)
    }
}
