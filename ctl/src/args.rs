//! The released command line, for programs that parse it themselves. It does not grow: [`run`](crate::run) has more subcommands and flags.

use clap::{Parser, Subcommand};
pub use ringfleet_commands::args::{GlobalArgs, LogFormat, duration};
use ringfleet_commands::cmd as private;

use crate::cmd;
use crate::convert::{flags, subcommands};

/// Run millions of stateful actors on GPUs, across a cluster.
#[derive(Debug, Parser)]
#[command(
    name = "ringfleet",
    version,
    disable_help_subcommand = true,
    after_help = "Exit codes: 0 success, 1 failure, 2 usage error, 3 refused, 4 unreachable or timed out."
)]
pub struct Cli {
    /// The flags of every command.
    #[command(flatten)]
    pub global: GlobalArgs,
    /// The command.
    #[command(subcommand)]
    pub verb: Verb,
}

/// The released commands.
// `flags` and `subcommands` add what 5e14d803 accepted here without a place for its value.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one per process, and boxing a variant would change the API")]
pub enum Verb {
    /// Run a sample application on a temporary cluster, through a node crash and a leader failover, and verify the results.
    #[cfg(feature = "demo")]
    #[command(args = flags::<ringfleet_apps::demo::DemoArgs>("rules model seed save_features"))]
    Demo(cmd::demo::DemoArgs),
    /// Create a crate with an actor, a manifest, a unit test and a client.
    #[command(args = flags::<private::new::NewArgs>("template"))]
    New(cmd::new::NewArgs),
    /// Manage a local development cluster.
    #[command(subcommand)]
    Dev(cmd::dev::DevVerb),
    /// Run a node in the foreground.
    #[command(args = flags::<private::node::NodeArgs>("journal_interval checkpoint_method actor_memory_mib key_memory_mib"))]
    Node(cmd::node::NodeArgs),
    /// Check this machine's GPU setup and suggest fixes.
    Doctor(cmd::doctor::DoctorArgs),
    /// Run benchmarks.
    #[command(subcommand, subcommands = subcommands::<ringfleet_bench::command::BenchVerb>("score start topics tenants"))]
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
    #[command(args = flags::<private::gateway::GatewayArgs>("oidc http idle_timeout max_connections grpc max_flight_mib print_proto"))]
    Gateway(cmd::gateway::GatewayArgs),
    /// Add or remove coordinators.
    #[command(subcommand)]
    Coordinators(cmd::coordinators::CoordinatorsVerb),
    /// Create or update actor sets and durable topics from manifests.
    Apply(cmd::apply::ApplyArgs),
    /// List nodes, coordinators, sets, shards or actors.
    #[command(subcommand, args = flags::<private::get::GetArgs>("watch"))]
    Get(cmd::get::GetVerb),
    /// Show one set, node, actor or actor type in full.
    #[command(subcommand)]
    Describe(cmd::describe::DescribeVerb),
    /// Send a message to an actor and wait until it has been handled.
    Tell(cmd::tell::TellArgs),
    /// Send a message to an actor and print its reply.
    Ask(cmd::ask::AskArgs),
    /// Send one message per row of a CSV, JSON Lines, Parquet or Avro file.
    Load(cmd::load::LoadArgs),
    /// Write the state of every actor of a set as CSV, JSON Lines or Parquet.
    Export(cmd::export::ExportArgs),
    /// Send a message to every active actor of a set and wait until it has been handled.
    Broadcast(cmd::broadcast::BroadcastArgs),
    /// Print the messages that actors publish to a topic.
    #[command(args = flags::<private::subscribe::SubscribeArgs>("from name to_end"))]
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
    /// Take, list, verify, restore and prune checkpoints of durable sets.
    #[command(subcommand, subcommands = subcommands::<private::checkpoint::CheckpointVerb>("prune"))]
    Checkpoint(cmd::checkpoint::CheckpointVerb),
    /// Delete a set with all its actors.
    Delete(cmd::delete::DeleteArgs),
    /// Show the cluster's health and summarise its state.
    #[command(args = flags::<private::status::StatusArgs>("check"))]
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
