//! `ringfleet dev add-node|restart-node|remove-node`

use std::fs::File;
use std::time::Duration;

use clap::Args;
use ringfleet_commands::app::{App, Cluster};
use ringfleet_commands::cmd::migrate::drain::{cordon, drain};
use ringfleet_commands::devices::devices_of_nodes;
use ringfleet_commands::{out, query};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_link::Role;
use ringfleet_proto::control::{Cordon, Destination};

use super::{UP_PATIENCE, WhereArgs, folder, lock, print_rows};
use crate::cluster::LocalCluster;

/// Nodes of a local cluster, as for `dev up`.
const NODES_MAX: usize = 16;
/// How long a node's shards may take to move.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a node may take to stop: more than its own drain timeout.
const STOP_TIMEOUT: Duration = Duration::from_secs(35);

/// Arguments of `dev add-node`.
#[derive(Clone, Debug, Args)]
pub struct AddArgs {
    #[command(flatten)]
    place: WhereArgs,
    /// Workers of its CPU device [default: as the first node].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    workers: Option<u16>,
    /// Its devices: auto (an unused GPU, else cpu), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    devices: String,
}

/// Arguments of `dev restart-node` and `dev remove-node`.
#[derive(Clone, Debug, Args)]
pub struct StopArgs {
    /// The node, such as n2.
    name: String,
    #[command(flatten)]
    place: WhereArgs,
    /// Stop the node even if some shards have nowhere to go and lose their state.
    #[arg(long)]
    force: bool,
}

fn open(app: &App, attempt: &str, place: &WhereArgs) -> CtlResult<(LocalCluster, Option<File>)> {
    let folder = folder(place)?;
    let lock = folder.is_dir().then(|| lock(attempt, &folder)).transpose()?;
    let missing =
        || CtlError::failed(attempt, format!("there is no cluster in {}; run `ringfleet dev up`", folder.display()));
    Ok((LocalCluster::open(&app.env, &folder)?.ok_or_else(missing)?, lock))
}

pub(super) async fn add(app: &App, args: &AddArgs) -> CtlResult {
    let attempt = "adding a node";
    let (mut local, _lock) = open(app, attempt, &args.place)?;
    if local.nodes().count() >= NODES_MAX {
        return Err(CtlError::usage(attempt, format!("a local cluster has at most {NODES_MAX} nodes")));
    }
    let is_free = |devices: &String| {
        args.devices != "auto" || local.nodes().all(|node| node.setting("--devices") != Some(devices))
    };
    let devices = devices_of_nodes(&args.devices, 1)?.into_iter().find(is_free);
    let name = local.add_node(devices.as_deref().unwrap_or("cpu"), args.workers)?;
    if let Err(error) = local.start_and_wait(&name, app.env.now() + app.global.deadline.max(UP_PATIENCE)).await {
        // Or the next `dev up` would fail on it, too.
        local.remove_node(&name).await?;
        return Err(error.during(format!("{name} was not added")));
    }
    out::say(format_args!("{name} is ready; shards move to it in a few seconds"));
    print_rows(app, &mut local).await
}

/// Drains and stops a node, then restarts it with this executable or removes it.
pub(super) async fn stop(app: &App, args: &StopArgs, restart: bool) -> CtlResult {
    let name = &args.name;
    let attempt = format!("{} {name}", if restart { "restarting" } else { "removing" });
    let (mut local, _lock) = open(app, &attempt, &args.place)?;
    let names: Vec<_> = local.nodes().map(|node| node.name.clone()).collect();
    if !names.contains(name) {
        return Err(CtlError::usage(attempt, format!("no such node; the local cluster has {}", names.join(", "))));
    }
    if !restart && names.len() == 1 {
        return Err(CtlError::refused(attempt, "it is the last node; add another first, or run `ringfleet dev down`"));
    }
    if local.is_running(name)? && !args.force {
        drain_and_stop(app, &mut local, name, restart).await?;
    }
    local.stop(name, STOP_TIMEOUT).await?;
    if restart {
        local.start_and_wait(name, app.env.now() + app.global.deadline.max(UP_PATIENCE)).await?;
    } else {
        local.remove_node(name).await?;
    }
    out::say(format_args!("{name} {}", if restart { "restarted" } else { "removed" }));
    print_rows(app, &mut local).await
}

/// SIGTERM alone would drain too, but would not refuse to lose state.
async fn drain_and_stop(app: &App, local: &mut LocalCluster, name: &str, keep_cordons: bool) -> CtlResult {
    let mut cluster = Cluster::of(&app.env, &local.context(Role::Operator), app.global.deadline)?;
    let node = query::nodes(&cluster).await?.into_iter().find(|node| keep_cordons && node.name == name);
    let target = |device| Destination { node: name.to_owned(), device, worker: None };
    drain(&cluster, &target(None), DRAIN_TIMEOUT)
        .await
        .map_err(|error| CtlError::new(error.exit, format!("{error}; --force stops the node anyway")))?;
    local.stop(name, STOP_TIMEOUT).await?;
    cluster.deadline = app.env.now() + app.global.deadline;
    cordon(&cluster, &target(None), None).await?;
    for Cordon { device, mode } in node.into_iter().flat_map(|node| node.cordons) {
        cordon(&cluster, &target(device), Some(mode)).await?;
    }
    Ok(())
}
