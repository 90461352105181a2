//! The parsed command line.

use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, FromArgMatches, Parser, Subcommand};
#[cfg(feature = "demo")]
use ringfleet_apps::{demo, txmon::TxmonArgs};
use ringfleet_bench::score::ScoreArgs;
use ringfleet_bench::start::StartArgs;
use ringfleet_bench::tenants::TenantsArgs;
use ringfleet_bench::topics::TopicsArgs;
pub use ringfleet_commands::args::{GlobalArgs, LogFormat, duration};
use ringfleet_commands::cmd::audit::AuditVerb;
use ringfleet_commands::cmd::ca::TenancyArgs;
use ringfleet_commands::cmd::check::CheckArgs;
use ringfleet_commands::cmd::codegen::CodegenArgs;
use ringfleet_commands::cmd::compile::CompileArgs;
use ringfleet_commands::cmd::connector::ConnectorVerb;
use ringfleet_commands::cmd::console::ConsoleArgs;
use ringfleet_commands::cmd::credential::CredentialVerb;
use ringfleet_commands::cmd::explain::ExplainArgs;
use ringfleet_commands::cmd::gateway::ServingArgs;
use ringfleet_commands::cmd::new::Template;
use ringfleet_commands::cmd::node::TuningArgs;
use ringfleet_commands::cmd::producer::ProducerVerb;
use ringfleet_commands::cmd::profile::ProfileArgs;
use ringfleet_commands::cmd::store::StoreVerb;
use ringfleet_commands::cmd::table::TableVerb;
use ringfleet_commands::cmd::tenant::TenantVerb;
use ringfleet_commands::cmd::topic::{HistoryArgs, TopicVerb};
use ringfleet_commands::cmd::trace::TraceVerb;
use ringfleet_commands::cmd::watch_actor::WatchArgs;

use crate::cmd;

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

// Subcommands for which the public `Verb` has no room. They need no runtime. A doc comment here would replace the program's description.
#[derive(Debug, Subcommand)]
pub(crate) enum CompilerVerb {
    /// Compile actor types for GPUs, without a GPU, and warn of what will be slow.
    Check(CheckArgs),
    /// Write the CUDA source of actor types to files.
    Codegen(CodegenArgs),
    /// Build the kernels that GPUs start with, so that nodes never wait for the compiler.
    Compile(CompileArgs),
}

// The same for those that call a cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterVerb {
    /// Put, list, roll back and delete shared tables and models.
    #[command(subcommand)]
    Table(TableVerb),
    /// Show where workers spend their time, by actor type, handler and phase.
    Profile(ProfileArgs),
    /// Print one actor's messages and the changes of its state, as they happen.
    Watch(WatchArgs),
    /// Show which input, handlers, code and table versions caused a published message.
    Explain(ExplainArgs),
    /// Encrypt the store, and rotate its keys.
    #[command(subcommand)]
    Store(StoreVerb),
    /// Create tenants, set their quotas, and grant sets between them.
    #[command(subcommand)]
    Tenant(TenantVerb),
    /// Revoke certificates, and limit how fast they may send.
    #[command(subcommand)]
    Credential(CredentialVerb),
    /// Show, export and verify who changed what, and who was refused.
    #[command(subcommand)]
    Audit(AuditVerb),
    /// List and forget the named producers of a durable set.
    #[command(subcommand)]
    Producer(ProducerVerb),
    /// List, show and delete durable topics.
    #[command(subcommand)]
    Topic(TopicVerb),
}

// The same for one that may run for long.
#[derive(Debug, Subcommand)]
pub(crate) enum ServiceVerb {
    /// Connect sets and topics to Kafka, Parquet files and webhooks.
    #[command(subcommand)]
    Connector(ConnectorVerb),
    /// Follow a message through every handler that it causes.
    #[command(subcommand)]
    Trace(TraceVerb),
}

// The same for the console.
#[derive(Debug, Subcommand)]
pub(crate) enum ConsoleVerb {
    /// Serve a live view of the cluster to a browser, in the foreground.
    Console(ConsoleArgs),
}

/// The whole command line.
pub(crate) fn command() -> Command {
    let command = ClusterVerb::augment_subcommands(CompilerVerb::augment_subcommands(Cli::command()));
    let command = ServiceVerb::augment_subcommands(command);
    let command = ConsoleVerb::augment_subcommands(command);
    let command =
        command.mut_subcommand("ca", |ca| ca.mut_subcommand("issue", |issue| issue.args(TenancyArgs::flags())));
    #[cfg(feature = "demo")]
    let command = command
        .mut_subcommand("demo", demo::extend)
        .mut_subcommand("bench", |bench| bench.subcommand(ringfleet_bench::app::AppArgs::command()));
    #[cfg(feature = "grpc")]
    let command =
        command.mut_subcommand("bench", |bench| bench.subcommand(ringfleet_bench::flight::FlightArgs::command()));
    command
}

/// The flags of `demo`, `get`, `status`, `gateway` and `node`, whose public variants of [`Verb`] have no room for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Switches {
    #[cfg(feature = "demo")]
    pub demo: demo::Choice,
    pub template: Template,
    pub watch: bool,
    pub check: bool,
    pub gateway: ServingArgs,
    pub node: TuningArgs,
    pub history: HistoryArgs,
    pub tenancy: TenancyArgs,
}

impl Switches {
    pub(crate) fn of(matches: &ArgMatches) -> Self {
        let is_on = |verb, flag| matches.subcommand_matches(verb).is_some_and(|matches| matches.get_flag(flag));
        // Every flag is optional and already parsed, so this cannot fail.
        let gateway = matches.subcommand_matches("gateway").and_then(|flags| ServingArgs::from_arg_matches(flags).ok());
        let node = matches.subcommand_matches("node").and_then(|flags| TuningArgs::from_arg_matches(flags).ok());
        let history = matches.subcommand_matches("subscribe").and_then(|it| HistoryArgs::from_arg_matches(it).ok());
        let issue = matches.subcommand_matches("ca").and_then(|ca| ca.subcommand_matches("issue"));
        let (gateway, node) = (gateway.unwrap_or_default(), node.unwrap_or_default());
        Self {
            #[cfg(feature = "demo")]
            demo: demo::Choice::of(matches.subcommand_matches("demo")),
            template: Template::of(matches.subcommand_matches("new")),
            watch: is_on("get", "watch"),
            check: is_on("status", "check"),
            history: history.unwrap_or_default(),
            tenancy: issue.and_then(|flags| TenancyArgs::from_arg_matches(flags).ok()).unwrap_or_default(),
            gateway,
            node,
        }
    }
}

fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).help(help).action(ArgAction::SetTrue)
}

/// The commands.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one per process, and boxing a variant would change the API")]
pub enum Verb {
    /// Run a sample application on a temporary cluster, through a node crash and a leader failover, and verify the results.
    #[cfg(feature = "demo")]
    #[command(args = TxmonArgs::flags())]
    Demo(cmd::demo::DemoArgs),
    /// Create a crate with an actor, a manifest, a unit test and a client.
    #[command(arg = Template::flag())]
    New(cmd::new::NewArgs),
    /// Manage a local development cluster.
    #[command(subcommand)]
    Dev(cmd::dev::DevVerb),
    /// Run a node in the foreground.
    #[command(args = TuningArgs::flags())]
    Node(cmd::node::NodeArgs),
    /// Check this machine's GPU setup and suggest fixes.
    Doctor(cmd::doctor::DoctorArgs),
    /// Run benchmarks.
    #[command(subcommand, subcommands = [ScoreArgs::command(), StartArgs::command(), TopicsArgs::command(), TenantsArgs::command()])]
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
    #[command(args = ServingArgs::flags())]
    Gateway(cmd::gateway::GatewayArgs),
    /// Add or remove coordinators.
    #[command(subcommand)]
    Coordinators(cmd::coordinators::CoordinatorsVerb),
    /// Create or update actor sets and durable topics from manifests.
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
    #[command(args = HistoryArgs::flags())]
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
    #[command(subcommand, subcommands = [ringfleet_commands::cmd::checkpoint::PruneArgs::command()])]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        command().debug_assert();
    }
}
