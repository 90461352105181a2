//! The subcommands. Each has its arguments and a `run` that prints to stdout or fails with one line.
//!
//! The argument types keep the flags that they were released with. A newer flag has its default in these functions.

// A released type that a program can construct or match cannot grow, so it is a frozen copy in a file of its own, which converts
// into the subcommand's private type. Other items are re-exported by name, so that nothing internal is exported by accident.

pub mod actor;
pub mod apply;
pub mod ask;
pub mod bench;
pub mod broadcast;
pub mod ca;
pub mod checkpoint;
pub mod completions;
pub mod config;
pub mod coordinator;
pub mod coordinators;
pub mod delete;
#[cfg(feature = "demo")]
pub mod demo;
pub mod describe;
pub mod dev;
pub mod device;
pub mod doctor;
pub mod failed;
pub mod gateway;
pub mod get;
pub mod inspect;
pub mod new;
pub mod node;
pub mod scale;
pub mod status;
pub mod subscribe;
pub mod tell;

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

/// `ringfleet export`
pub mod export {
    pub use ringfleet_commands::cmd::export::{ExportArgs, run};
}

/// `ringfleet get devices`
pub mod get_devices {
    pub use ringfleet_commands::cmd::get_devices::{DeviceRow, rows, table, words};
}

/// `ringfleet load`
pub mod load {
    pub use ringfleet_commands::cmd::load::{LoadArgs, run};
}

/// The commands that migrate shards.
pub mod migrate {
    pub mod drain;
    pub mod move_shard;
    pub mod rebalance;
    pub mod wait;

    /// Migrations as text.
    pub mod show {
        pub use ringfleet_commands::cmd::migrate::show::{describe, list, millis, node_suffix, phase, policy, table};
    }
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
