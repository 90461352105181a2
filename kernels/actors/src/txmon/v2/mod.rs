//! Transaction monitoring whose [rules](rules::Rules) and [model](rules::MODEL) are replaced while it runs. `docs/samples/txmon.md`
//! defines the rules and the features.
//!
//! ```text
//!            Posting                       RuleAlert
//!   client ------------------------> account ----------> case, and the topic
//!     |  asks InflowAsked and Chain,    |  Receipt
//!     +- tells what they find ------>   +--------------> account
//! ```
//!
//! # Why no order of messages changes an alert
//! A journal's replay keeps the order of a client's messages to each account, but it does not repeat the client's waits. So no alert may
//! depend on how far another account has come.
//! * Six rules look only at an account's own postings, which one client sends in the order of the ledger (C3).
//! * Receipts have many senders. They change only sums, extremes and a set, for the newest day that any of them names, and read no table.
//! * Fan-in and round trips are decided by asks that change nothing. [`InflowAsked`](account::InflowAsked) names the number of receipts to
//!   wait for, and a [`Chain`](account::Chain) sees only postings. The client tells the account each alert that an ask has found, which puts
//!   it into the journal.
//! * The handler that decides an alert writes the versions that it saw into it. Nothing downstream reads a table.

pub mod account;
pub mod case;
pub mod rules;

/// The actor-set documents of this application, one YAML document each.
pub const SETS_YAML: &str = include_str!("../../../sets/txmon-v2.yaml");
