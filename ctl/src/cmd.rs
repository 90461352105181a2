//! The subcommands. Each has its arguments and a `run` that prints to stdout or fails with one line.

// Items are listed by name, so that what becomes `pub` in an internal crate is not exported by accident.

/// `ringfleet actor`
pub mod actor {
    pub use ringfleet_commands::cmd::actor::{ActorVerb, run, show};
}

/// `ringfleet apply`
pub mod apply {
    pub use ringfleet_commands::cmd::apply::{
        Applied, ApplyArgs, apply, apply_with_policy, change_word, run, wait_in_effect,
    };
}

/// `ringfleet ask`
pub mod ask {
    pub use ringfleet_commands::cmd::ask::{AskArgs, run};
}

/// `ringfleet bench`
pub mod bench {
    pub use ringfleet_bench::command::{BenchVerb, DeviceArgs, run};
}

/// `ringfleet bench bank`
pub mod bench_bank {
    pub use ringfleet_bench::bank::{Bank, BankArgs, run};
}

/// `ringfleet bench cluster`
pub mod bench_cluster {
    pub use ringfleet_bench::cluster::{ClusterArgs, run};
}

/// `ringfleet bench durability`
pub mod bench_durability {
    pub use ringfleet_bench::durability::{DurabilityArgs, run};
}

/// `ringfleet bench files`
pub mod bench_files {
    pub use ringfleet_bench::files::{FilesArgs, run};
}

/// `ringfleet bench migrate`
pub mod bench_migrate {
    pub use ringfleet_bench::migrate::{MigrateArgs, run};
}

/// `ringfleet bench nexmark`
#[cfg(feature = "demo")]
pub mod bench_nexmark {
    pub use ringfleet_bench::nexmark::{NexmarkArgs, run};
}

/// `ringfleet broadcast`
pub mod broadcast {
    pub use ringfleet_commands::cmd::broadcast::{BroadcastArgs, run};
}

/// `ringfleet ca`
pub mod ca {
    pub use ringfleet_commands::cmd::ca::{CaVerb, CreateArgs, IssueArgs, WhereArgs, run};
}

/// `ringfleet checkpoint`
pub mod checkpoint {
    pub use ringfleet_commands::cmd::checkpoint::{CheckpointVerb, run};
}

/// `ringfleet completions`
pub mod completions {
    pub use crate::completions::{CompletionsArgs, run};
}

/// `ringfleet config`
pub mod config {
    pub use ringfleet_commands::cmd::config::{ConfigVerb, run};
}

/// `ringfleet coordinator`
pub mod coordinator {
    pub use ringfleet_commands::cmd::coordinator::{CoordinatorArgs, run};
}

/// `ringfleet coordinators`
pub mod coordinators {
    pub use ringfleet_commands::cmd::coordinators::{CoordinatorsVerb, run};
}

/// `ringfleet delete`
pub mod delete {
    pub use ringfleet_commands::cmd::delete::{DeleteArgs, delete, run};
}

/// `ringfleet demo`
#[cfg(feature = "demo")]
pub mod demo {
    pub use ringfleet_apps::demo::{AppName, DemoArgs, run};

    /// The `flights` application.
    pub mod flights {
        pub use ringfleet_apps::flights::Flights;

        /// Its stream of events.
        pub mod feed {
            pub use ringfleet_apps::flights::feed::{Events, Fed, feed};
        }

        /// Its result tables.
        pub mod results {
            pub use ringfleet_apps::flights::results::ask;
        }
    }

    /// The `graph` application.
    pub mod graph {
        pub use ringfleet_apps::graph::Graph;
    }
}

/// `ringfleet describe`
pub mod describe {
    pub use ringfleet_commands::cmd::describe::{DescribeVerb, run};
}

/// `ringfleet dev`
pub mod dev {
    pub use ringfleet_local::dev::{DevVerb, DownArgs, UpArgs, WhereArgs, run};
}

/// `ringfleet device`
pub mod device {
    pub use ringfleet_commands::cmd::device::{ClearArgs, DeviceKind, DeviceVerb, RunArgs, StateArgs, run};
}

/// `ringfleet doctor`
pub mod doctor {
    pub use ringfleet_commands::cmd::doctor::{DoctorArgs, run};
}

/// `ringfleet export`
pub mod export {
    pub use ringfleet_commands::cmd::export::{ExportArgs, run};
}

/// `ringfleet restart`
pub mod failed {
    pub use ringfleet_commands::cmd::failed::{RestartVerb, restart};
}

/// `ringfleet gateway`
pub mod gateway {
    pub use ringfleet_commands::cmd::gateway::{GatewayArgs, run};
}

/// `ringfleet get`
pub mod get {
    pub use ringfleet_commands::cmd::get::{
        GetVerb, coordinators_table, node_state, node_words, run, shard_state, shards_table,
    };
    pub use ringfleet_commands::query::{ShardRow, coordinators, directory, live_nodes_with_metrics, nodes, sets};
}

/// `ringfleet get devices`
pub mod get_devices {
    pub use ringfleet_commands::cmd::get_devices::{DeviceRow, rows, table, words};
}

/// `ringfleet describe actor`
pub mod inspect {
    pub use ringfleet_commands::cmd::inspect::ActorArgs;
}

/// `ringfleet load`
pub mod load {
    pub use ringfleet_commands::cmd::load::{LoadArgs, run};
}

/// The commands that migrate shards.
pub mod migrate {
    /// `ringfleet drain`, `cordon` and `uncordon`
    pub mod drain {
        pub use ringfleet_commands::cmd::migrate::drain::{CordonArgs, DrainVerb, cordon, drain, run, run_cordon};
    }

    /// `ringfleet move shard`
    pub mod move_shard {
        pub use ringfleet_commands::cmd::migrate::move_shard::{MoveVerb, move_shard, run};
    }

    /// `ringfleet rebalance`
    pub mod rebalance {
        pub use ringfleet_commands::cmd::migrate::rebalance::{RebalanceArgs, run, wait_moved};
    }

    /// Migrations as text.
    pub mod show {
        pub use ringfleet_commands::cmd::migrate::show::{describe, list, millis, node_suffix, phase, policy, table};
    }

    /// Waiting for migrations.
    pub mod wait {
        pub use ringfleet_commands::cmd::migrate::wait::{WaitArgs, Waiter, shards};
    }
}

/// `ringfleet new`
pub mod new {
    pub use ringfleet_commands::cmd::new::NewArgs;
    use ringfleet_commands::cmd::new::Template;

    /// Writes the crate. It never overwrites a file.
    pub fn run(args: &NewArgs) -> crate::error::CtlResult {
        run_with(args, Template::default())
    }

    pub(crate) fn run_with(args: &NewArgs, template: Template) -> crate::error::CtlResult {
        ringfleet_commands::cmd::new::run(args, template, env!("CARGO_MANIFEST_DIR").as_ref())
    }
}

/// `ringfleet node`
pub mod node {
    pub use ringfleet_commands::cmd::node::{NodeArgs, run};
}

/// `ringfleet scale`
pub mod scale {
    pub use ringfleet_commands::cmd::scale::{ScaleArgs, run};
}

/// `ringfleet status`
pub mod status {
    pub use ringfleet_commands::cmd::status::{failed_shards, run};
}

/// `ringfleet subscribe`
pub mod subscribe {
    pub use ringfleet_commands::cmd::subscribe::{SlowPolicy, SubscribeArgs, run};
}

/// `ringfleet tell`
pub mod tell {
    pub use ringfleet_commands::cmd::tell::{Prepared, TellArgs, ask_error, fields, open_session, prepare, run};
}

/// `ringfleet top`
#[cfg(feature = "top")]
pub mod top {
    pub use ringfleet_commands::cmd::top::{TopArgs, run};
}

/// `ringfleet version`
pub mod version {
    pub use ringfleet_commands::cmd::version::run;
}
