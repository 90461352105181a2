//! The data of the page: the first rules, and each account's transactions, which the alerts name by number.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_actor::{FieldType, Plain};
use ringfleet_actors::txmon::v2::rules::Rules;
use ringfleet_config::error::CtlResult;
use ringfleet_gateway::console::Page;
use serde_json::{Value, json};

use super::ledger::{Accounts, Entry};
use super::{Txmon, run};
use crate::driver::{Served, Stage};

/// The most transactions in one answer: the last ones of its range.
const TRANSACTIONS_MAX: usize = 200;

impl Served for Txmon {
    const SPAN: Duration = Duration::from_secs(600);

    fn page(&self) -> CtlResult<Page> {
        let (ledger, rules) = (self.0.ledger.clone(), thresholds(&self.0.policies[1].rules));
        let accounts = self.0.accounts.clone();
        let mut of_account = BTreeMap::<u32, Vec<u32>>::new();
        for (seq, Entry { transaction, .. }) in (1..).zip(&ledger) {
            of_account.entry(transaction.payee).or_default().push(seq);
            if transaction.account() != transaction.payee {
                of_account.entry(transaction.account()).or_default().push(seq);
            }
        }
        Ok(Page::new("txmon", move |path| match Vec::from_iter(path.split('/'))[..] {
            ["accounts"] => Some(json!(accounts.0)),
            ["rules"] => Some(rules.clone()),
            ["transactions", account, first, last] => {
                let (first, last): (u32, u32) = (first.parse().ok()?, last.parse().ok()?);
                let all = of_account.get(&account.parse::<u32>().ok()?)?;
                let within = Vec::from_iter(all.iter().filter(|seq| (first..=last).contains(*seq)));
                let shown = &within[within.len().saturating_sub(TRANSACTIONS_MAX)..];
                Some(shown.iter().map(|seq| transaction(**seq, &ledger[**seq as usize - 1], &accounts)).collect())
            }
            _ => None,
        }))
    }

    async fn prepare(&self, stage: &Stage<'_>) -> CtlResult {
        run::install(&mut self.0.policies[1].clone(), 0, stage).await
    }

    async fn feed(mut self, stage: &Stage<'_>) -> CtlResult {
        run::post(&mut self.0, stage, false).await.map(drop)
    }
}

fn thresholds(rules: &Rules) -> Value {
    let FieldType::Struct(_, fields) = Rules::TYPE else { unreachable!("`Rules` is a struct") };
    let words = ringfleet_actor::table::bytes_of(std::slice::from_ref(rules));
    // Every field has four bytes, and only the score is a float.
    let words = words.as_chunks::<4>().0.iter().map(|word| u32::from_le_bytes(*word));
    let mut row: Value = fields.iter().map(|field| field.name).zip(words).collect();
    row["model_score"] = rules.model_score.to_string().parse::<f64>().ok().into();
    row
}

fn transaction(seq: u32, entry: &Entry, accounts: &Accounts) -> Value {
    let it = entry.transaction;
    let kind = format!("{:?}", it.kind).to_lowercase();
    let [payer, payee] =
        [it.payer, it.payee].map(|account| accounts.0.get(account as usize).map_or(json!(account), |name| json!(name)));
    json!({ "seq": seq, "time_ms": it.time_ms, "kind": kind, "payer": payer, "payee": payee, "cents": it.cents })
}
