//! `ringfleet node`

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ringfleet_commands::cmd::node as private;
use ringfleet_node::MetricsDetail;
use ringfleet_proto::wire::{PROTOCOL_MAX, PROTOCOL_MIN};
use serde::Deserialize;

use crate::app::App;
use crate::args::duration;
use crate::convert::{Convert, convert_args};
use crate::devices::{DeviceList, Fabric};
use crate::error::CtlResult;

/// Arguments of `node`. Each may also stand in the file, under its name with underscores; flags win.
#[derive(Debug, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeArgs {
    /// Read these settings from a YAML file; flags override it.
    #[arg(long, short, value_name = "FILE")]
    #[serde(skip)]
    pub file: Option<PathBuf>,
    /// UDP address for other nodes and clients.
    #[arg(long, value_name = "IP:PORT")]
    pub listen: Option<SocketAddr>,
    /// Address that others connect to, for use behind NAT or a proxy [default: --listen].
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// TCP address for /livez, /readyz and /metrics [default: the IP of --listen, with a free port].
    #[arg(long, value_name = "IP:PORT")]
    pub http: Option<SocketAddr>,
    /// Export worker metrics per `worker`, or summed per `device` for far fewer series [default: worker].
    #[arg(long, value_name = "LEVEL")]
    pub metrics_detail: Option<MetricsDetail>,
    /// All coordinators, as comma-separated HOST:PORT.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub coordinators: Vec<String>,
    /// Folder with tls.crt, tls.key and ca.crt. The certificate names the node and its cluster.
    #[arg(long, value_name = "FOLDER")]
    pub identity: Option<PathBuf>,
    /// Certificate chain, instead of tls.crt in --identity.
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Private key, instead of tls.key in --identity.
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// CA certificate, instead of ca.crt in --identity.
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Devices that run actors: auto, cpu:N (N threads), gpu:0,1 (a group of GPUs) or process:cpu:N (N threads in a
    /// separate process). Join several with + [default: auto, which is all usable GPUs, or else cpu].
    #[arg(long, value_name = "LIST")]
    #[serde(deserialize_with = "private::device_list")]
    pub devices: Option<DeviceList>,
    /// How the GPUs of a group share memory to send each other messages
    /// directly [default: vmm].
    #[arg(long, value_enum)]
    pub fabric: Option<Fabric>,
    /// Folder for the records of suspect devices [default: ~/.local/state/ringfleet/CLUSTER/NODE].
    #[arg(long, value_name = "FOLDER")]
    pub state: Option<PathBuf>,
    /// Where durable sets keep checkpoints and journals: a folder or s3://BUCKET/PREFIX that all nodes share, or `none`
    /// [default: ~/.local/share/ringfleet/stores/CLUSTER].
    #[arg(long, value_name = "URL", env = ringfleet_commands::node_store::VARIABLE)]
    pub store: Option<String>,
    /// Cache folder for compiled GPU kernels [default: ~/.cache/ringfleet/cubin].
    #[arg(long, value_name = "FOLDER")]
    pub cubin_cache: Option<PathBuf>,
    /// Memory for actors on each GPU, in MiB [default: half of the free memory, at most 128 GiB].
    #[arg(long, value_name = "MIB")]
    pub arena_mib: Option<u64>,
    /// Worker threads of a CPU device, unless --devices gives a number [default: 2].
    #[arg(long, value_name = "N")]
    pub workers: Option<u16>,
    /// Slots of the rings between workers, a power of two [default: 4096].
    #[arg(long, value_name = "N")]
    pub ring_slots: Option<u32>,
    /// Slots of each worker's ring from the agent, a power of two [default: 8192].
    #[arg(long, value_name = "N")]
    pub ingress_slots: Option<u32>,
    /// Slots of each worker's ring to the agent, a power of two [default: 8192].
    #[arg(long, value_name = "N")]
    pub egress_slots: Option<u32>,
    /// Messages that each worker may queue even when the memory budget is exhausted [default: 16384].
    #[arg(long, value_name = "N")]
    pub spill_slots: Option<u32>,
    /// Maximum messages that a worker handles per batch [default: 1024].
    #[arg(long, value_name = "N")]
    pub batch: Option<u32>,
    /// Clients wait while more than half this many messages are queued for other nodes [default: 1048576].
    #[arg(long, value_name = "N")]
    pub outbound_max: Option<usize>,
    /// Memory budget for queued messages and timers, in MiB [default: a quarter of the machine's memory or of the cgroup's limit].
    #[arg(long, value_name = "MIB")]
    pub queue_memory_mib: Option<std::num::NonZeroU32>,
    /// Include message contents in dead-letter samples. Anyone who can reach --http can read them.
    #[arg(long)]
    pub dead_letter_payloads: bool,
    /// Maximum concurrent client connections [default: 4096].
    #[arg(long, value_name = "N")]
    pub clients_max: Option<usize>,
    /// Connections that a busy link to a node or client uses, and sockets that receive on --listen: 1 to 16
    /// [default: half the cores, at most 8].
    #[arg(long, value_name = "N")]
    pub link_connections: Option<u32>,
    /// Largest UDP payload that links probe for: 1200 to 65507 [default: 8952, or 32768 on a loopback address].
    #[arg(long, value_name = "BYTES")]
    pub max_datagram_bytes: Option<u32>,
    /// Maximum active actors per shard [default: as many as the device has memory for].
    #[arg(long, value_name = "N")]
    pub actors_per_shard: Option<u32>,
    /// Highest data protocol version to use [default: the highest of this build]. Pin it during a rolling upgrade
    /// to keep rollback possible.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(i64::from(PROTOCOL_MIN)..=i64::from(PROTOCOL_MAX)))]
    pub protocol_newest: Option<u16>,
    /// Timeout for joining the cluster [default: 20s].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    #[serde(deserialize_with = "private::duration_text")]
    pub join_deadline: Option<Duration>,
    /// On SIGTERM, how long to wait for shards to migrate to other nodes; 0 skips the drain [default: 25s].
    #[arg(long, value_name = "TIME", value_parser = private::duration_or_zero)]
    #[serde(deserialize_with = "private::duration_or_zero_text")]
    pub drain_timeout: Option<Duration>,
    /// End when this process ends.
    #[arg(long, value_name = "PID", hide = true)]
    #[serde(skip)]
    pub parent: Option<i32>,
}

convert_args! {
    NodeArgs, "", {
        file, listen, advertise, http, metrics_detail, coordinators, identity, certificate, key, ca, devices,
        fabric, state, store, cubin_cache, arena_mib, workers, ring_slots, ingress_slots, egress_slots, spill_slots,
        batch, outbound_max, queue_memory_mib, dead_letter_payloads, clients_max, link_connections,
        max_datagram_bytes, actors_per_shard, protocol_newest, join_deadline, drain_timeout, parent,
    }
}

/// Runs until SIGTERM or SIGINT. The settings file may have every key that `ringfleet node` knows.
pub async fn run(app: &App, args: NodeArgs) -> CtlResult {
    private::run(app, args.convert()).await
}
