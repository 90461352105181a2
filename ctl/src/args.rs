//! The command line: flags as they are written, before anything is looked up.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Args, Parser, Subcommand};

use crate::cmd;
use crate::out::Format;

/// Run millions of stateful actors on GPUs, across a cluster.
#[derive(Debug, Parser)]
#[command(
    name = "ringfleet",
    version,
    disable_help_subcommand = true,
    after_help = "Exit codes: 0 success, 1 failure, 2 usage error, 3 refused, 4 unreachable or timed out."
)]
pub struct Cli {
    /// What holds for every verb.
    #[command(flatten)]
    pub global: GlobalArgs,
    /// What to do.
    #[command(subcommand)]
    pub verb: Verb,
}

/// What holds for every verb.
#[derive(Debug, Clone, Args)]
pub struct GlobalArgs {
    /// Context to use instead of the current one.
    #[arg(long, global = true, value_name = "NAME", env = "RINGFLEET_CONTEXT", help_heading = "Global options")]
    pub context: Option<String>,
    /// Contexts file [default: ~/.config/ringfleet/config.yaml].
    #[arg(long, global = true, value_name = "FILE", env = "RINGFLEET_CONFIG", help_heading = "Global options")]
    pub config: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = "Global options")]
    pub output: Format,
    /// Timeout for the command, such as `10s`, `500ms`, `2m`.
    #[arg(long, global = true, value_name = "TIME", value_parser = duration, default_value = "10s",
          help_heading = "Global options")]
    pub deadline: Duration,
    /// Log filter, such as `info` or `ringfleet_node=debug,warn` [default: warn; info for node and coordinator].
    #[arg(long, global = true, value_name = "FILTER", env = "RINGFLEET_LOG", help_heading = "Global options")]
    pub log: Option<String>,
    /// Log format.
    #[arg(long, global = true, value_enum, default_value_t, help_heading = "Global options")]
    pub log_format: LogFormat,
}

/// Log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable lines.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The flags of `get` and `status`, whose public variants of [`Verb`] have no room for them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Switches {
    pub watch: bool,
    pub check: bool,
}

impl Switches {
    pub fn of(matches: &ArgMatches) -> Self {
        let is_on = |verb, flag| matches.subcommand_matches(verb).is_some_and(|matches| matches.get_flag(flag));
        Self { watch: is_on("get", "watch"), check: is_on("status", "check") }
    }
}

fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).help(help).action(ArgAction::SetTrue)
}

/// The verbs.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one per process, and boxing a variant would change the API")]
pub enum Verb {
    /// Run a sample application on a temporary cluster, through a node crash and a leader failover, and verify the results.
    #[cfg(feature = "demo")]
    Demo(cmd::demo::DemoArgs),
    /// Create a crate with an actor, a manifest, a unit test and a client.
    New(cmd::new::NewArgs),
    /// Manage a local development cluster.
    #[command(subcommand)]
    Dev(cmd::dev::DevVerb),
    /// Run a node in the foreground.
    Node(cmd::node::NodeArgs),
    /// Check this machine's GPU setup and suggest fixes.
    Doctor(cmd::doctor::DoctorArgs),
    /// Run benchmarks.
    #[command(subcommand)]
    Bench(cmd::bench::BenchVerb),
    /// List or re-enable this machine's suspect devices.
    #[command(subcommand)]
    Device(cmd::device::DeviceVerb),
    /// Create a cluster CA and issue certificates.
    #[command(subcommand)]
    Ca(cmd::ca::CaVerb),
    /// Run a coordinator in the foreground.
    Coordinator(cmd::coordinator::CoordinatorArgs),
    /// Serve actors and topics over HTTP, in the foreground.
    Gateway(cmd::gateway::GatewayArgs),
    /// Add or remove coordinators.
    #[command(subcommand)]
    Coordinators(cmd::coordinators::CoordinatorsVerb),
    /// Create or update actor sets from manifests.
    Apply(cmd::apply::ApplyArgs),
    /// List nodes, coordinators, sets, shards or actors.
    #[command(subcommand, arg = switch("watch", "Print the list again whenever it changes").short('w').global(true))]
    Get(cmd::get::GetVerb),
    /// Show one set, node, actor or actor type in full.
    #[command(subcommand)]
    Describe(cmd::describe::DescribeVerb),
    /// Send a message to an actor and wait until it has been handled.
    Tell(cmd::tell::TellArgs),
    /// Send a message to an actor and print its reply.
    Ask(cmd::ask::AskArgs),
    /// Send one message per row of a CSV, JSON Lines or Parquet file.
    Load(cmd::load::LoadArgs),
    /// Write the state of every actor of a set as CSV, JSON Lines or Parquet.
    Export(cmd::export::ExportArgs),
    /// Send a message to every active actor of a set and wait until it has been handled.
    Broadcast(cmd::broadcast::BroadcastArgs),
    /// Print the messages that actors publish to a topic.
    Subscribe(cmd::subscribe::SubscribeArgs),
    /// Reset failed actors.
    #[command(subcommand)]
    Restart(cmd::failed::RestartVerb),
    /// Change how many workers a set may occupy.
    Scale(cmd::scale::ScaleArgs),
    /// Move a running shard to another node, device or worker.
    #[command(subcommand)]
    Move(cmd::migrate::move_shard::MoveVerb),
    /// Move all shards off a node or device.
    #[command(subcommand)]
    Drain(cmd::migrate::drain::DrainVerb),
    /// Place no more shards on a node or device.
    Cordon(cmd::migrate::drain::CordonArgs),
    /// Undo `cordon` or `drain`.
    Uncordon(cmd::migrate::drain::CordonArgs),
    /// Even out shards over workers.
    Rebalance(cmd::migrate::rebalance::RebalanceArgs),
    /// Take, list, verify and restore checkpoints of durable sets.
    #[command(subcommand)]
    Checkpoint(cmd::checkpoint::CheckpointVerb),
    /// Delete a set with all its actors.
    Delete(cmd::delete::DeleteArgs),
    /// Show the cluster's health and summarise its state.
    #[command(arg = switch("check", "Exit with 1 if the cluster is unhealthy"))]
    Status,
    /// Show live rates, queues, skew and migrations by node, device and set.
    #[cfg(feature = "top")]
    Top(cmd::top::TopArgs),
    /// Inspect actor types and their messages.
    #[command(subcommand)]
    Actor(cmd::actor::ActorVerb),
    /// Choose which cluster and credentials to use.
    #[command(subcommand)]
    Config(cmd::config::ConfigVerb),
    /// Print a shell completion script.
    Completions(cmd::completions::CompletionsArgs),
    /// Print the build, protocol and format versions.
    Version,
}

/// A duration from 1 ms to one hour, such as `500ms`, `1m30s` or `1h`. A bare number is seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    match text.parse().map(Duration::from_secs).or_else(|_| humantime::parse_duration(text)) {
        Ok(time) if (Duration::from_millis(1)..=Duration::from_secs(3600)).contains(&time) => Ok(time),
        Ok(_) => Err("expected a time from 1ms to 60m".to_owned()),
        Err(_) => Err("expected a time such as 10s, 500ms or 2m".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn durations_have_units_and_bounds() {
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("3"), Ok(Duration::from_secs(3)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("1h"), Ok(Duration::from_secs(3600)));
        for bad in ["", "s", "10h", "0", "61m", "-1s", "99999999999999999999s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
