//! `ringfleet bench report`: the self-test and the main benchmarks of one machine, within a time limit, in one file.
//!
//! Each step is a command of this program in a process of its own. The report's process never loads the driver, so it cannot hang.

mod child;
mod document;
mod privacy;
mod steps;

use std::path::PathBuf;
use std::pin::Pin;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, value_parser};
use ringfleet_commands::app::App;
use ringfleet_commands::args::duration;
use ringfleet_commands::out;
use ringfleet_commands::settings::asked_to_stop;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::{Env, Instant};
use serde_json::Value;

pub(crate) use self::child::FOLDER_VARIABLE;
use self::child::Running;
pub use self::child::{TiedArgs, run_tied};
use self::document::{Document, Host, KERNELS, MACHINE, Run, State, Verdict};
use self::privacy::Private;
use self::steps::{Choice, STEPS};
pub use self::steps::{KernelsArgs, build_kernels};

const ATTEMPT: &str = "making the report";
/// How long `doctor` may take. A driver that needs longer has hung.
const MACHINE_LIMIT: Duration = Duration::from_secs(60);
/// How long the killed processes of a step are waited for, or a tenth of the time limit if that is less. The limit includes it.
const END_LIMIT: Duration = Duration::from_secs(10);
/// With less time left, no step begins.
const STEP_MIN: Duration = Duration::from_secs(1);

/// Arguments of `bench report`.
#[derive(Clone, Debug, Args)]
pub struct ReportArgs {
    /// Device to measure: auto (the first usable GPU, or else CPU workers), gpu:N, or cpu.
    #[arg(long, value_name = "DEVICE", default_value = "auto")]
    devices: Device,
    /// CPU workers to measure [default: three for every four cores, and two on two cores].
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    workers: Option<u16>,
    /// Time for the whole command. What does not fit is listed, and the exit code is then 4.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10m")]
    time_limit: Duration,
    /// The file to write [default: ringfleet-report-DATE-TIME.json].
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    choice: Choice,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Device {
    Auto,
    Cpu,
    Gpu(u32),
}

impl FromStr for Device {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.strip_prefix("gpu:").map(str::parse)) {
            ("auto", _) => Ok(Self::Auto),
            ("cpu", _) => Ok(Self::Cpu),
            (_, Some(Ok(ordinal))) => Ok(Self::Gpu(ordinal)),
            _ => Err("expected auto, cpu, or one GPU such as gpu:0; --workers sets the number of CPU workers"),
        }
    }
}

/// Runs the steps, and prints a summary. A step that fails does not stop the others.
pub async fn run(app: &App, args: &ReportArgs) -> CtlResult {
    let mut report = Report::new(&app.env, args)?;
    let asked = if let Device::Gpu(ordinal) = args.devices { format!("gpu:{ordinal}") } else { "auto".to_owned() };
    report.document.runs.push(Run::planned(MACHINE, &asked, format!("doctor --devices {asked}")));
    report.save()?;
    out::say(format_args!("saving each result to {}, for at most {:?}", report.file.display(), args.time_limit));
    report.execute(0, MACHINE_LIMIT.min(report.share(false))).await;

    let gpu = choose_gpu(args.devices, &report.document.runs[0]);
    match &gpu {
        Ok((_, name)) => report.document.gpu = Some(name.clone()),
        Err(why) => {
            out::say(format_args!("no GPU is used: {why}"));
            report.document.no_gpu = Some(why.clone());
        }
    }
    let due = report.plan(app, args, gpu.ok().map(|(ordinal, _)| ordinal));
    let mut saved = report.save();
    for &at in &due {
        report.execute(at, report.share(Some(&at) == due.last())).await;
        // If the disk is full, the next save may succeed, and the results are still printed.
        saved = report.save();
    }

    out::print(app.global.output, &report.cleaned(), |_| report.document.table())?;
    saved?;
    out::say(format_args!("{} can be attached to an issue", report.file.display()));
    let [failed, missing] = report.document.lacks().map(|titles| titles.join(", "));
    match report.document.verdict {
        Verdict::Passed => Ok(()),
        Verdict::Failed => Err(CtlError::failed(ATTEMPT, format!("these steps failed: {failed}"))),
        Verdict::Incomplete => Err(CtlError::unreachable(ATTEMPT, format!("it is incomplete, without {missing}"))),
    }
}

/// The ordinal and name of the GPU to measure, or why there is none.
fn choose_gpu(asked: Device, machine: &Run) -> Result<(u32, String), String> {
    let doctor = match (asked, &machine.result) {
        (Device::Cpu, _) => return Err("--devices is cpu".into()),
        (_, Some(doctor)) if machine.state == State::Passed => doctor,
        _ => return Err(format!("`ringfleet doctor` did not pass: {}", machine.reason.as_deref().unwrap_or_default())),
    };
    let list = |name: &str| doctor[name].as_array().into_iter().flatten();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let first_usable = || list("usable").find_map(|ordinal| ordinal.as_u64()?.try_into().ok());
    if let Some(ordinal) = if let Device::Gpu(ordinal) = asked { Some(ordinal) } else { first_usable() } {
        let gpu = list("gpus").find(|gpu| gpu["ordinal"] == ordinal);
        return Ok((ordinal, gpu.map_or_else(|| format!("gpu:{ordinal}"), |gpu| text(&gpu["name"]))));
    }
    // The findings begin with the driver, the GPUs and the compiler.
    let obstacle = list("findings").find(|finding| finding["state"] != "ok").unwrap_or(&Value::Null);
    Err(format!("{}: {}; {}", text(&obstacle["what"]), text(&obstacle["seen"]), text(&obstacle["hint"])))
}

/// A report that is being made.
struct Report<'a> {
    env: &'a Env,
    document: Document,
    file: PathBuf,
    private: Private,
    began: Instant,
    /// When the last step must be over, which leaves `end_limit` for its processes.
    deadline: Instant,
    end_limit: Duration,
    /// Ready at a signal; `None` after it.
    signal: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl<'a> Report<'a> {
    fn new(env: &'a Env, args: &ReportArgs) -> CtlResult<Self> {
        let started = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(env.wall_ms())).to_string();
        let stamp = started.replace(['-', ':', 'Z'], "").replace('T', "-");
        let file = args.out.clone().unwrap_or_else(|| format!("ringfleet-report-{stamp}.json").into());
        if file.symlink_metadata().is_ok_and(|it| !it.is_file()) {
            return Err(CtlError::usage(ATTEMPT, format!("{} is not a regular file", file.display())));
        }
        let document = Document {
            verdict: Verdict::Incomplete,
            version: env!("CARGO_PKG_VERSION"),
            is_debug_build: cfg!(debug_assertions),
            is_quick: args.choice.quick,
            started,
            seconds: 0.0,
            time_limit_seconds: args.time_limit.as_secs_f64(),
            host: Host::of_this_machine(),
            gpu: None,
            no_gpu: None,
            rates: Vec::new(),
            runs: Vec::new(),
        };
        let (began, end_limit) = (env.now(), END_LIMIT.min(args.time_limit / 10));
        let (deadline, private) = (began + (args.time_limit - end_limit), Private::of_this_machine());
        Ok(Self { env, document, file, private, began, deadline, end_limit, signal: Some(Box::pin(asked_to_stop())) })
    }

    /// Lists every run, and returns the positions of those that are due. The GPU's come first, in case time runs out.
    fn plan(&mut self, app: &App, args: &ReportArgs, gpu: Option<u32>) -> Vec<usize> {
        let cores = self.document.host.cores;
        let cpu = format!("cpu:{}", args.workers.map_or((cores * 3 / 4).max(cores.min(2)), usize::from));
        let on_gpu = gpu.map_or_else(|| "gpu".to_owned(), |ordinal| format!("gpu:{ordinal}"));
        let lacks_named_gpu = gpu.is_none() && matches!(args.devices, Device::Gpu(_));
        let (runs, mut due) = (&mut self.document.runs, Vec::new());
        if let Some(gpu) = gpu {
            due.push(runs.len());
            runs.push(Run::planned(KERNELS, &on_gpu, args.choice.kernels_command(gpu)));
        }
        let on_cpus = STEPS.iter().filter(|step| gpu.is_none() || !step.compared.is_empty());
        for (step, devices) in STEPS.iter().map(|step| (step, &on_gpu)).chain(on_cpus.map(|step| (step, &cpu))) {
            let mut run =
                Run::planned(step.name, devices, format!("{} --devices {devices}", args.choice.command(step)));
            let unlinked = step.types.iter().find(|name| app.types.iter().all(|ty| ty.name != **name));
            if !args.choice.has(step) {
                run.set(State::Skipped, "--only leaves it out");
            } else if lacks_named_gpu {
                run.set(State::NotRun, "the GPU that --devices names cannot be used");
            } else if gpu.is_none() && *devices == on_gpu {
                run.set(State::Skipped, "no GPU is used");
            } else if let Some(name) = unlinked {
                run.set(
                    State::NotRun,
                    format!("this build lacks the actor type {name}; use the stock `ringfleet` program"),
                );
            } else {
                due.push(runs.len());
            }
            runs.push(run);
        }
        due
    }

    /// The time that a run may take. One that hangs leaves a third to the later ones.
    fn share(&self, is_last: bool) -> Duration {
        let left = self.deadline - self.env.now().min(self.deadline);
        if is_last { left } else { left * 2 / 3 }
    }

    async fn execute(&mut self, at: usize, limit: Duration) {
        let (env, run) = (self.env, &mut self.document.runs[at]);
        let Some(signal) = &mut self.signal else { return run.set(State::NotRun, "the report was interrupted") };
        if limit < STEP_MIN {
            return run.set(State::NotRun, "no time was left; raise --time-limit");
        }
        let began = env.now();
        let mut running = match Running::start(&run.command) {
            Ok(running) => running,
            Err(error) => return run.set(State::Failed, format!("starting it: {error}")),
        };
        out::say(format_args!("{}: running, for at most {:.0} s", run.title(), limit.as_secs_f64()));
        let ended = tokio::select! {
            biased;
            () = signal => None,
            ended = running.wait(env, began + limit) => Some(ended),
        };
        let held = running.end(env, env.now() + self.end_limit).await;
        (run.seconds, run.result, run.log) = ((env.now() - began).as_secs_f64(), running.result(), running.log());
        match ended {
            None => {
                self.signal = None;
                run.set(State::Interrupted, "by a signal");
            }
            Some(Ok(None)) => run.set(State::TimedOut, "it used up its share of --time-limit"),
            Some(Ok(Some(status))) if status.success() => (run.state, run.reason) = (State::Passed, None),
            Some(Ok(Some(status))) => {
                let said = run.log.iter().rev().find_map(|line| line.strip_prefix("error: "));
                run.set(State::Failed, said.map_or_else(|| format!("it ended with {status}"), str::to_owned));
            }
            Some(Err(error)) => run.set(State::Failed, format!("waiting for it: {error}")),
        }
        if run.state != State::Passed {
            run.log.extend(running.cluster_logs());
        }
        if held > 0 {
            let warning = format!("warning: {held} killed processes have not ended yet; a driver may hold them");
            out::say(&warning);
            run.log.push(warning);
        }
        out::say(format_args!("{}: {} after {:.0} s", run.title(), run.state, run.seconds));
    }

    /// The document as it may leave this machine.
    fn cleaned(&self) -> Value {
        let mut value = serde_json::json!(self.document);
        self.private.remove_from(&mut value);
        value
    }

    /// Replaces the file in one step, so that it is whole whenever this process ends.
    fn save(&mut self) -> CtlResult {
        self.document.seconds = (self.env.now() - self.began).as_secs_f64();
        self.document.sum_up();
        let part = self.file.with_extension(format!("{}.part", std::process::id()));
        let written = std::fs::write(&part, format!("{:#}\n", self.cleaned()));
        written.and_then(|()| std::fs::rename(&part, &self.file)).map_err(|error| {
            _ = std::fs::remove_file(&part);
            CtlError::failed(format!("writing {}", self.file.display()), error)
        })
    }
}
