//! `ringfleet bench migrate`: the pause of a move, its effect on other shards, and the rate of a drain, on a temporary local cluster.

mod measure;

use clap::Args;
use measure::{Bench, Drain, Moves};
use ringfleet_commands::app::App;
use ringfleet_commands::devices::devices_of_nodes;
use ringfleet_commands::out::{self, thousands};
use ringfleet_config::error::CtlResult;
use ringfleet_local::cluster::LocalConfig;
use serde::Serialize;

use crate::quic;
use crate::testbed::Testbed;

const ATTEMPT: &str = "measuring migration";

/// Arguments of `bench migrate`.
#[derive(Debug, Args)]
pub struct MigrateArgs {
    /// Actors in the shard that moves.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1 << 22))]
    actors: u64,
    /// How often it moves.
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    moves: u32,
    /// Image data on the node that is drained, in MiB.
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..=65_536))]
    drain_mib: u64,
    /// Devices of the two nodes: auto (a GPU each while there are some), or a list as for `node --devices`.
    #[arg(long, value_name = "LIST", default_value = "cpu")]
    devices: String,
}

#[derive(Debug, Serialize)]
struct Outcome {
    moves: Moves,
    drain: Drain,
    quic_bytes_per_second: f64,
}

/// Runs the benchmark. It fails if an actor or a message is missing afterwards.
pub async fn run(app: &App, args: &MigrateArgs) -> CtlResult {
    let devices = devices_of_nodes(&args.devices, 2)?;
    let configure = |config: &mut LocalConfig| (config.coordinators, config.nodes, config.devices) = (3, 2, devices);
    let measure = async |bed: &mut Testbed| {
        let bench = Bench::connect(bed).await?;
        out::say(format_args!("moving a shard of {} actors {} times", thousands(args.actors), args.moves));
        let moves = bench.moves(args.actors, args.moves).await?;
        out::say(format_args!("filling a node with {} MiB", args.drain_mib));
        let drain = bench.drain((args.drain_mib << 20).div_ceil((moves.bytes / args.actors).max(1))).await?;
        let (bytes, time) = quic::streams(&app.env, 1, move |sent, _| sent >= drain.bytes).await?;
        Ok(Outcome { moves, drain, quic_bytes_per_second: bytes as f64 / time.as_secs_f64() })
    };
    out::print(app.global.output, &Testbed::run(&app.env, configure, measure).await?, page)
}

fn page(Outcome { moves, drain, quic_bytes_per_second }: &Outcome) -> String {
    let mib = |bytes: f64| bytes / f64::from(1 << 20);
    let memory = |bytes: Option<u64>| bytes.map_or_else(|| "?".to_owned(), |bytes| (bytes >> 20).to_string());
    let steps_ms = moves.capture_ms + moves.transfer_ms + moves.restore_ms + moves.commit_ms;
    let versus_steps = |ms: f64| format!("{ms:.2} ms, {:.2} x the steps", ms / steps_ms);
    let rate = drain.bytes as f64 / drain.seconds;
    out::properties(&[
        ("shard", format!("{} bytes; medians of {} moves", thousands(moves.bytes), moves.count)),
        (
            "steps",
            format!(
                "{steps_ms:.2} ms: capture {:.2}, transfer {:.2}, restore {:.2}, commit {:.2}",
                moves.capture_ms, moves.transfer_ms, moves.restore_ms, moves.commit_ms
            ),
        ),
        ("pause", versus_steps(moves.pause_ms)),
        ("slowest ask", versus_steps(moves.slowest_ask_ms)),
        (
            "other shards",
            format!(
                "{:.0} % of {} messages/s",
                100.0 * moves.others_during_per_second / moves.others_between_per_second,
                thousands(moves.others_between_per_second as u64)
            ),
        ),
        (
            "drain",
            format!("{:.0} MiB, {} actors, {:.2} s", mib(drain.bytes as f64), thousands(drain.actors), drain.seconds),
        ),
        (
            "drain rate",
            format!(
                "{:.0} MiB/s, {:.2} x a QUIC stream ({:.0} MiB/s)",
                mib(rate),
                rate / quic_bytes_per_second,
                mib(*quic_bytes_per_second)
            ),
        ),
        (
            "source memory",
            format!("{} MiB before, peak {} MiB", memory(drain.source_before_bytes), memory(drain.source_peak_bytes)),
        ),
        ("target memory", format!("peak {} MiB", memory(drain.target_peak_bytes))),
    ])
}
