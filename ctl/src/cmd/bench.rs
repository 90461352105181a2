//! `ringfleet bench`

use clap::{Args, Subcommand};
use ringfleet_bench::command as private;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::devices::{DeviceList, Fabric};
use crate::error::{CtlError, CtlResult};

/// The verbs of `bench`.
#[derive(Debug, Subcommand)]
pub enum BenchVerb {
    /// Benchmark one device: throughput, latency, ingress and egress, capture and restore, copies between GPUs.
    Device(DeviceArgs),
    /// Measure checked rates and open-loop latency through real clients and nodes, on temporary local clusters.
    Cluster(super::bench_cluster::ClusterArgs),
    /// Run transfers on the current cluster and check that no money is lost. Resets the accounts of the set `bank`.
    Bank(super::bench_bank::BankArgs),
    /// Measure `load` and `export` against the Rust client, on a temporary local cluster.
    Files(super::bench_files::FilesArgs),
    /// Measure live migration on a temporary local cluster: pause, effect on other shards, drain rate.
    Migrate(super::bench_migrate::MigrateArgs),
    /// Measure checkpoints, the journal and a recovery on temporary local clusters, against volatile sets.
    Durability(super::bench_durability::DurabilityArgs),
    /// Measure five NEXMark queries on a temporary local cluster, in events per second and per CPU second.
    #[cfg(feature = "demo")]
    Nexmark(super::bench_nexmark::NexmarkArgs),
}

/// Arguments of `bench device`.
#[derive(Debug, Args)]
pub struct DeviceArgs {
    /// Device to measure, as in `node --devices`; gpu:0,1 counts as one. `auto` picks a GPU, or else CPU threads in a device process.
    #[arg(long, value_name = "LIST", default_value = "auto")]
    pub devices: DeviceList,
    /// How the GPUs of a group share memory, as in `node --fabric`.
    #[arg(long, value_enum, default_value_t)]
    pub fabric: Fabric,
    /// Worker threads of a CPU device, unless --devices gives a number.
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub workers: u16,
    /// Actor counts to measure [default: 1024 to 16777216 on a GPU, to 1048576 on a CPU].
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub actors: Vec<u64>,
    /// Percentages of messages to send to another GPU, or on one device to another worker [default: 0,10,50,100 on several GPUs].
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = clap::value_parser!(u8).range(..=100))]
    pub remote: Vec<u8>,
    /// Approximate duration of each throughput measurement, in milliseconds.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=60_000))]
    pub millis: Option<u64>,
    /// GPU memory for actors, in MiB [default: half of the free memory, at most 128 GiB].
    #[arg(long, value_name = "MIB")]
    pub arena_mib: Option<u64>,
}

convert_args!(DeviceArgs, "", { devices, fabric, workers, actors, remote, millis, arena_mib });

/// Runs `bench device`. The other benchmarks are asynchronous, and have modules of their own.
pub fn run(app: &App, verb: &BenchVerb) -> CtlResult {
    let BenchVerb::Device(args) = verb else {
        return Err(CtlError::usage("running a cluster benchmark", "it is asynchronous: call the `run` of its module"));
    };
    private::run_device(app, &args.convert())
}
