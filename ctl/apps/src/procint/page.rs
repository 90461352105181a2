//! The data of the page: the names of activities and cases.

use ringfleet_config::error::CtlResult;
use ringfleet_gateway::console::Page;
use serde_json::json;

use super::Procint;
use crate::driver::{Application, Served, Stage};

impl Served for Procint {
    fn page(&self) -> CtlResult<Page> {
        let (cases, events) = (self.log.cases.clone(), self.log.events.clone());
        let steps = self.model.as_ref().map(|model| Vec::from_iter(model.0.keys()));
        let log = json!({ "activities": self.log.activities.list, "events": events.len(), "model": steps });
        Ok(Page::new("procint", move |path| {
            if path == "log" {
                return Some(log.clone());
            }
            let key: u64 = path.strip_prefix("cases/")?.parse().ok()?;
            let own = events.iter().filter(|(case, _)| *case == key);
            let own = own.map(|(_, event)| json!({ "time_ms": event.time_ms, "activity": event.activity }));
            Some(json!({ "name": cases.get(usize::try_from(key).ok()?)?, "events": Vec::from_iter(own) }))
        }))
    }

    async fn feed(self, stage: &Stage<'_>) -> CtlResult {
        self.run(stage).await.map(drop)
    }
}
