//! `ringfleet drain node|device`, `cordon` and `uncordon`

use std::time::Duration;

use clap::{Args, Subcommand};
use ringfleet_proto::control::{AdminAnswer, AdminVerb, CordonMode, Destination, DrainStatus, NodeState};
use serde_json::json;

use super::destination;
use super::wait::{WaitArgs, Waiter, shards};
use crate::app::{App, Cluster, unexpected};
use crate::error::{CtlError, CtlResult};
use crate::out;
use crate::query;

/// What can be drained.
#[derive(Debug, Subcommand)]
pub enum DrainVerb {
    /// Cordon a node and migrate all its shards.
    Node {
        /// The node.
        #[arg(value_name = "NAME", value_parser = |text: &str| destination(text, 0..=0, "a node name; `drain device` takes NODE/DEVICE"))]
        target: Destination,
        /// Waiting.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Cordon one device and migrate all its shards.
    Device {
        /// The node and the device's index, as `get devices` lists them.
        #[arg(value_name = "NODE/DEVICE", value_parser = |text: &str| destination(text, 1..=1, "a node and a device index, such as n2/0"))]
        target: Destination,
        /// Waiting.
        #[command(flatten)]
        wait: WaitArgs,
    },
}

/// Arguments of `cordon` and `uncordon`.
#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub struct CordonArgs {
    /// Accepted so that `uncordon node n1` mirrors `drain node n1`.
    #[arg(hide = true, value_parser = ["node", "device"])]
    kind: Option<String>,
    /// A node, or one of its devices.
    #[arg(value_name = "NODE[/DEVICE]", value_parser = |text: &str| destination(text, 0..=1, "a node with an optional device index, such as n2 or n2/0"))]
    pub target: Destination,
}

/// Runs `cordon`, or `uncordon` if not `close`.
pub async fn run_cordon(app: &App, args: &CordonArgs, close: bool) -> CtlResult {
    let status = cordon(&app.cluster()?, &args.target, close.then_some(CordonMode::Cordon)).await?;
    print(app, &args.target, if close { "cordoned" } else { "uncordoned" }, status.shards)
}

/// Runs `drain`.
pub async fn run(app: &App, verb: &DrainVerb) -> CtlResult {
    let (DrainVerb::Node { target, wait } | DrainVerb::Device { target, wait }) = verb;
    let cluster = app.cluster()?;
    if wait.no_wait {
        return print(app, target, "draining", cordon(&cluster, target, Some(CordonMode::Drain)).await?.shards);
    }
    drain(&cluster, target, wait.timeout).await?;
    print(app, target, "drained", 0)
}

fn print(app: &App, target: &Destination, state: &str, shards: u32) -> CtlResult {
    let value = json!({ "node": target.node, "device": target.device, "state": state, "shards": shards });
    out::print(app.global.output, &value, |_| format!("{target} {state}\n"))
}

/// Sets or lifts a cordon.
pub async fn cordon(cluster: &Cluster, target: &Destination, mode: Option<CordonMode>) -> CtlResult<DrainStatus> {
    let doing = match mode {
        Some(CordonMode::Cordon) => "cordoning",
        Some(CordonMode::Drain) => "draining",
        None => "uncordoning",
    };
    let verb = AdminVerb::Cordon { node: target.node.clone(), device: target.device, mode };
    status(cluster, &format!("{doing} {target}"), verb).await
}

async fn status(cluster: &Cluster, attempt: &str, verb: AdminVerb) -> CtlResult<DrainStatus> {
    match cluster.call(attempt, verb).await? {
        AdminAnswer::Drain(status) => Ok(status),
        other => Err(unexpected(attempt, &other)),
    }
}

/// Drains a node or device and waits until it is empty. Returns how many shards it had.
pub async fn drain(cluster: &Cluster, target: &Destination, timeout: Duration) -> CtlResult<u32> {
    let attempt = format!("draining {target}");
    let mut waiter = Waiter::new(cluster, timeout);
    let mut now = cordon(cluster, target, Some(CordonMode::Drain)).await?;
    let total = now.shards;
    while !now.is_settled() {
        waiter.pause(&attempt, format!("{} of {} moved", total.saturating_sub(now.shards), shards(total))).await?;
        let verb = AdminVerb::DrainStatus { node: target.node.clone(), device: target.device };
        now = status(&waiter.cluster, &attempt, verb).await?;
        if now.migrations == 0 {
            check_still_draining(&waiter.cluster, &attempt, target).await?;
        }
    }
    if now.stuck > 0 {
        return Err(CtlError::failed(attempt, format!("{}; the drain continues when there is a target", now.reason)));
    }
    Ok(total)
}

/// A crashed node is empty too, and an uncordoned one never will be.
async fn check_still_draining(cluster: &Cluster, attempt: &str, target: &Destination) -> CtlResult {
    let nodes = query::nodes(cluster).await?;
    let Some(node) = nodes.iter().find(|node| node.name == target.node && node.state != NodeState::Lost) else {
        return Err(CtlError::failed(attempt, "the node was lost; shards that had not moved start empty"));
    };
    let mut drains = node.cordons.iter().filter(|cordon| cordon.mode == CordonMode::Drain);
    if drains.any(|cordon| cordon.device.is_none() || cordon.device == target.device) {
        return Ok(());
    }
    Err(CtlError::failed(attempt, "the drain was cancelled by `cordon` or `uncordon`"))
}
