//! The data of the page: the names of the accounts, and the entries that evidence names by number.

use ringfleet_config::error::CtlResult;
use ringfleet_gateway::console::Page;
use serde_json::{Value, json};

use super::{Accnet, client};
use crate::driver::output::date;
use crate::driver::{Served, Stage};

impl Served for Accnet {
    fn page(&self) -> CtlResult<Page> {
        let (accounts, entries) = (self.ledger.accounts.clone(), self.ledger.entries.clone());
        let entry_of_flow = Vec::from_iter(self.ledger.flows.iter().map(|(_, flow)| flow.entry as usize));
        Ok(Page::new("accnet", move |path| {
            let entry = match path.split_once('/') {
                None if path == "ledger" => return Some(json!({ "accounts": accounts, "flows": entry_of_flow.len() })),
                Some(("entries", number)) => entries.get(number.parse::<usize>().ok()?)?,
                Some(("flows", number)) => entries.get(*entry_of_flow.get(number.parse::<usize>().ok()?)?)?,
                _ => return None,
            };
            let postings = entry.postings.iter().map(|it| json!({ "account": it.account, "cents": it.cents }));
            let postings: Value = postings.collect();
            Some(json!({ "name": entry.name, "date": date(entry.day).to_string(), "postings": postings }))
        }))
    }

    async fn feed(self, stage: &Stage<'_>) -> CtlResult {
        client::stream(&self.ledger, stage).await
    }
}
