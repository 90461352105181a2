//! What a report runs, and the kernels that this needs.

use clap::Args;
use clap::builder::PossibleValuesParser;
use ringfleet_commands::app::App;
use ringfleet_commands::cmd::self_test;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_gpu::process::self_test::path_names;

/// A command that takes `--devices` and `-o json`, and exits with 0 only if its checks have passed.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) name: &'static str,
    command: &'static str,
    /// The command with `--quick`.
    quick: &'static str,
    /// The linked types that it deploys, each alone.
    pub(super) types: &'static [&'static str],
    /// The rows whose rates are set beside those of a second run, on CPU workers. Without any there is no second run.
    pub(super) compared: &'static [&'static str],
}

/// In the order in which they run.
pub(super) const STEPS: &[Step] = &[SELF_TEST, DEVICE, FEATURES, SCORE];

/// It compares each result with CPU workers by itself.
const SELF_TEST: Step = Step {
    name: "self-test",
    command: "doctor --self-test",
    quick: "doctor --self-test --only plain,python",
    types: &[],
    compared: &[],
};

const DEVICE: Step = Step {
    name: "device",
    command: "bench device --actors 1048576",
    quick: "bench device --quick",
    types: &["echo", "hop", "counter", "hotspot", "bank", "sums", "roam", "swarm"],
    compared: &["throughput", "bank, uniform keys", "bank, Zipf 1.1", "sums with a combiner, Zipf 1.1"],
};

/// It uploads its type, whose kernel its own node builds.
const FEATURES: Step = Step {
    name: "features",
    command: "bench features",
    quick: "bench features --events 256 --keys 8 --shards 4 --trees 4 --clients 1",
    types: &[],
    compared: &["features"],
};

const SCORE: Step = Step {
    name: "score",
    command: "bench score",
    quick: "bench score --rows trees,trees-inside,weights-inside --accounts 64 --trees 4 --alert-one-in 10 --clients 1 \
            --batch 64 --in-flight 8 --duration 100ms",
    types: &["score.account", "score.network"],
    compared: &["trees", "trees-inside", "dense-inside", "weights-inside"],
};

/// Which steps run, and at what size.
#[derive(Clone, Debug, Args)]
pub(super) struct Choice {
    /// Run only these steps, separated by commas.
    #[arg(long, value_name = "STEPS", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(STEPS.iter().map(|step| step.name)))]
    only: Vec<String>,
    /// Run tiny workloads, to try the command. Their rates mean nothing.
    #[arg(long)]
    pub(super) quick: bool,
}

impl Choice {
    pub(super) fn has(&self, step: &Step) -> bool {
        self.only.is_empty() || self.only.iter().any(|name| name == step.name)
    }

    pub(super) fn command(&self, step: &Step) -> &'static str {
        if self.quick { step.quick } else { step.command }
    }

    /// The command that builds the kernels of these steps.
    pub(super) fn kernels_command(&self, gpu: u32) -> String {
        let only: String = self.only.iter().map(|name| format!(" --only {name}")).collect();
        format!("bench kernels --gpu {gpu}{only}{}", if self.quick { " --quick" } else { "" })
    }
}

/// Arguments of `bench kernels`.
#[derive(Clone, Debug, Args)]
pub struct KernelsArgs {
    /// Which GPU, as the driver counts.
    #[arg(long, value_name = "N")]
    gpu: u32,
    /// Also build a kernel for each of these linked types, separated by commas, as `bench app` needs it.
    #[arg(long, value_name = "TYPES", value_delimiter = ',')]
    also: Vec<String>,
    #[command(flatten)]
    choice: Choice,
}

/// Builds the kernels of the chosen steps side by side, those of the first step first.
pub fn build_kernels(app: &App, KernelsArgs { gpu, also, choice }: &KernelsArgs) -> CtlResult {
    let paths: Vec<&str> = match (choice.has(&SELF_TEST), choice.command(&SELF_TEST).split_once("--only ")) {
        (false, _) => Vec::new(),
        (true, Some((_, only))) => only.split(',').collect(),
        (true, None) => path_names().collect(),
    };
    if let Some(name) = also.iter().find(|name| app.types.iter().all(|ty| ty.name != name.as_str())) {
        return Err(CtlError::usage("reading the command line", format!("actor type {name} is not in this build")));
    }
    let of_steps = STEPS.iter().filter(|step| choice.has(step)).flat_map(|step| step.types).copied();
    let mut types: Vec<&str> = of_steps.collect();
    types.extend(also.iter().map(String::as_str));
    self_test::build_kernels(app, *gpu, &paths, &types)
}
