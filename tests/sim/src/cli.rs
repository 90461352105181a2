//! The command `sim`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Parser;
use ringfleet_env::{Clock, SystemClock};

use crate::exec::{current_host, current_ns, lock};
use crate::full;
use crate::ledger::{self, Entry, Ledger};
use crate::mutants::{MUTANTS, Mutant};
use crate::power::{self, cpu_ns};
use crate::run::{Depth, Plan, Report, run, run_twice};
use crate::scenario::{SCENARIOS, by_name};
use crate::world::name_of;

/// Runs a whole cluster in one thread and virtual time.
#[derive(Debug, Parser)]
#[command(name = "sim", no_binary_name = true, args_override_self = true)]
#[command(after_help = "`sim model --help` describes the model-based test of administration.")]
struct Flags {
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of consecutive seeds.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Cluster and faults; see --list.
    #[arg(long, default_value = "coordinators")]
    scenario: String,
    /// t1: simulated ordered streams, faster. t2: real QUIC and TLS over simulated datagrams.
    #[arg(long, default_value = "t2")]
    depth: String,
    /// Virtual seconds of faults, instead of the scenario's.
    #[arg(long)]
    seconds: Option<u64>,
    /// Runs to execute in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Enable a deliberate bug that the run must find; see --list.
    #[arg(long)]
    mutant: Option<String>,
    /// Search for every mutant, or for --mutant, until it is found --seeds times.
    #[arg(long)]
    power: bool,
    /// Run every seed twice and compare the traces.
    #[arg(long)]
    twice: bool,
    /// Write the events of a single run as JSON lines.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// With --trace: also write every poll, packet and disk change.
    #[arg(long)]
    every_step: bool,
    /// Append a JSON line for every run.
    #[arg(long, value_name = "FILE")]
    ledger: Option<PathBuf>,
    /// Resume the long campaign over all scenarios; needs --ledger and --commit.
    #[arg(long)]
    full: bool,
    /// With --full: start no run after this many minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// Summarise a ledger.
    #[arg(long, value_name = "FILE")]
    summary: Option<PathBuf>,
    /// Commit to record in the ledger.
    #[arg(long, default_value_t, hide_default_value = true)]
    commit: String,
    /// Print the cluster's log with virtual time and host, such as `info` or `quinn=trace`.
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// List the scenarios and mutants.
    #[arg(long)]
    list: bool,
}

/// For `say!`.
pub(crate) fn say(line: std::fmt::Arguments<'_>) {
    if let Err(error) = writeln!(std::io::stdout(), "{line}") {
        assert_eq!(error.kind(), std::io::ErrorKind::BrokenPipe, "writing to stdout: {error}");
    }
}

/// Virtual time and host, in the place of a log's time.
struct When;

impl tracing_subscriber::fmt::time::FormatTime for When {
    fn format_time(&self, w: &mut tracing_subscriber::fmt::format::Writer<'_>) -> std::fmt::Result {
        let now_ns = current_ns();
        write!(w, "{}.{:06} {}", now_ns / 1_000_000_000, now_ns / 1000 % 1_000_000, name_of(current_host()))
    }
}

pub(crate) fn log_to_stderr(filter: &str) -> Result<(), String> {
    let filter = tracing_subscriber::EnvFilter::try_new(filter).map_err(|error| format!("--log: {error}"))?;
    let log = tracing_subscriber::fmt().with_timer(When).with_env_filter(filter).with_writer(std::io::stderr);
    log.with_ansi(false).try_init().map_err(|error| format!("--log: {error}"))
}

/// What the command line says.
#[derive(Debug)]
struct Args {
    plan: Plan,
    seeds: u64,
    jobs: u64,
    twice: bool,
    power: bool,
    full: bool,
    minutes: Option<u64>,
    summary: Option<PathBuf>,
    ledger: Option<PathBuf>,
    commit: String,
}

fn list() {
    for scenario in SCENARIOS {
        say!("{:<14}{}", scenario.name, scenario.about);
    }
    for entry in MUTANTS {
        let missing = if entry.mutant.is_built() { "" } else { " (not in this build: --features mutants)" };
        say!("{:<26}mutant, {}, for scenario {}{missing}", entry.name, entry.clause, entry.scenario);
    }
}

fn built_mutant(name: &str) -> Result<Mutant, String> {
    let found = Mutant::by_name(name).ok_or_else(|| format!("no mutant `{name}`; --list names them"))?;
    if found.is_built() { Ok(found) } else { Err(format!("mutant `{name}` is in builds with --features mutants only")) }
}

fn parse(words: impl Iterator<Item = String>) -> Result<Option<Args>, String> {
    let flags = match Flags::try_parse_from(words) {
        Ok(flags) => flags,
        Err(help) if !help.use_stderr() => {
            say!("{help}");
            return Ok(None);
        }
        Err(error) => return Err(error.to_string().lines().next().unwrap_or_default().replacen("error: ", "", 1)),
    };
    if flags.list {
        list();
        return Ok(None);
    }
    flags.log.as_deref().map(log_to_stderr).transpose()?;
    let depth = Depth::by_name(&flags.depth).ok_or_else(|| format!("depth `{}` is neither t1 nor t2", flags.depth))?;
    let mutant = flags.mutant.as_deref().map(built_mutant).transpose()?;
    let jobs = flags.jobs.clamp(1, 64);
    let Flags {
        seed,
        seeds,
        scenario,
        seconds,
        power,
        twice,
        trace,
        every_step,
        ledger,
        full,
        minutes,
        summary,
        commit,
        ..
    } = flags;
    let scenario = by_name(&scenario).ok_or_else(|| format!("no scenario `{scenario}`; --list names them"))?;
    let seconds = seconds.unwrap_or(scenario.seconds);
    if trace.is_some() && seeds > 1 {
        return Err("--trace is of one seed".to_owned());
    }
    if full && (ledger.is_none() || commit.is_empty()) {
        return Err("--full needs --ledger FILE, which says what is done, and --commit C".to_owned());
    }
    if minutes.is_some() && !full {
        return Err("--minutes is for --full".to_owned());
    }
    if ledger.is_some() && mutant.is_some() {
        return Err("--ledger is for what the code does: a mutant's findings do not belong there".to_owned());
    }
    let plan = Plan { seed, scenario, depth, seconds, mutant, trace, every_step };
    Ok(Some(Args { plan, seeds, jobs, twice, power, full, minutes, summary, ledger, commit }))
}

/// The command's `main`. Prints a line a run; ends with 1 if a run found something, with 2 if the command line is wrong.
pub fn main() -> ExitCode {
    if std::env::args().nth(1).is_some_and(|word| word == "model") {
        return crate::model::cli::main(std::env::args().skip(2));
    }
    let args = match parse(std::env::args().skip(1)) {
        Ok(Some(args)) => args,
        Ok(None) => return ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("sim: {why} (see --help)");
            return ExitCode::from(2);
        }
    };
    // A panic inside a run is a finding, and told as one.
    std::panic::set_hook(Box::new(|_| {}));
    if args.power {
        return power::measure(&args.plan, args.seeds, args.jobs);
    }
    let executed = match (&args.summary, &args.ledger) {
        (Some(path), _) => ledger::read(path).map(|entries| {
            say!("{}{}", ledger::summary(&entries), full::progress(&entries).trim_end());
            0
        }),
        (None, Some(path)) if args.full => {
            let limit = args.minutes.map(|minutes| Duration::from_secs(minutes.saturating_mul(60)));
            full::go_on(path, &args.commit, args.jobs, limit)
        }
        _ => execute(Arc::new(args)),
    };
    match executed {
        Ok(0) => ExitCode::SUCCESS,
        Ok(found) => {
            say!("{found} runs found something");
            ExitCode::FAILURE
        }
        Err(why) => {
            eprintln!("sim: {why}");
            ExitCode::from(2)
        }
    }
}

fn execute(args: Arc<Args>) -> Result<u64, String> {
    let ledger = match &args.ledger {
        None => None,
        Some(path) => Some(Ledger::open(path)?.0),
    };
    let shared = Arc::new(Shared {
        next: AtomicU64::new(0),
        found: AtomicU64::new(0),
        out: Mutex::new(ledger),
        failure: Mutex::new(None),
    });
    let began_ns = SystemClock.monotonic_ns();
    let workers: Vec<_> = (0..args.jobs.min(args.seeds))
        .map(|_| {
            let (args, shared) = (args.clone(), shared.clone());
            std::thread::spawn(move || shared.work(&args))
        })
        .collect();
    for worker in workers {
        if worker.join().is_err() {
            return Err("a run could not be carried to its end".to_owned());
        }
    }
    if let Some(failure) = lock(&shared.failure).take() {
        return Err(failure);
    }
    if args.seeds > 1 {
        let seconds = (SystemClock.monotonic_ns() - began_ns) as f64 / 1e9;
        say!("{} seeds in {seconds:.1} s", args.seeds);
    }
    Ok(shared.found.load(Ordering::Relaxed))
}

struct Shared {
    next: AtomicU64,
    found: AtomicU64,
    out: Mutex<Option<Ledger>>,
    failure: Mutex<Option<String>>,
}

impl Shared {
    fn work(&self, args: &Args) {
        loop {
            let at = self.next.fetch_add(1, Ordering::Relaxed);
            if at >= args.seeds || lock(&self.failure).is_some() {
                return;
            }
            let plan = Plan { seed: args.plan.seed + at, ..args.plan.clone() };
            let before_ns = cpu_ns();
            let report = match if args.twice { run_twice(&plan) } else { run(&plan) } {
                Ok(report) => report,
                Err(error) => return self.fail(format!("running seed {}: {error}", plan.seed)),
            };
            let once_ns = (cpu_ns() - before_ns) / (1 + u64::from(args.twice));
            self.tell(&report, once_ns as f64 / 1e9, args);
        }
    }

    fn fail(&self, why: String) {
        *lock(&self.failure) = Some(why);
    }

    fn tell(&self, report: &Report, cpu_s: f64, args: &Args) {
        let speed = report.virtual_ms as f64 / 1000.0 / cpu_s.max(1e-9);
        let faults: u64 = report.faults.values().sum();
        let ops: u64 = report.ops.values().sum();
        let mut line = format!(
            "seed {} {} {}: hash {:016x}, {} steps, {:.1} s virtual in {cpu_s:.2} s of a processor ({speed:.0}x), {faults} faults, {ops} operations, {} terms",
            report.seed,
            report.scenario,
            report.depth.name(),
            report.hash,
            report.steps,
            report.virtual_ms as f64 / 1000.0,
            report.terms,
        );
        if let Some((led, placed)) = report.recovered_ms {
            line += &format!(", led after {led} ms, placed after {placed} ms");
        }
        let mut out = lock(&self.out);
        say!("{line}");
        if args.seeds == 1 {
            say!("  faults:     {}", counted(&report.faults));
            say!("  operations: {}", counted(&report.ops));
        }
        if let Some(violation) = &report.violation {
            self.found.fetch_add(1, Ordering::Relaxed);
            say!("  FOUND: {violation}\n  again: {}", report.command());
            if args.seeds == 1 {
                report.tail.iter().for_each(|event| say!("    {event}"));
            }
        }
        if let Some(ledger) = &mut *out {
            let entry = Entry::of(report, args.twice, &args.commit, (cpu_s * 1000.0) as u64);
            if let Err(why) = ledger.append(&entry) {
                self.fail(why);
            }
        }
    }
}

fn counted(counts: &BTreeMap<&'static str, u64>) -> String {
    counts.iter().map(|(name, count)| format!("{name} {count}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Option<Args>, String> {
        parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn a_command_line_is_read_and_a_bad_one_is_told_in_one_line() {
        let args = parsed("--seed 7 --seeds 3 --jobs 2 --scenario crashes --twice").unwrap().unwrap();
        assert_eq!((args.plan.seed, args.seeds, args.jobs, args.twice), (7, 3, 2, true));
        assert_eq!(args.plan.scenario.name, "crashes");
        for (line, why) in [
            ("--seed", "a value is required for '--seed"),
            ("--seed x", "invalid value 'x' for '--seed"),
            ("--scenario none", "no scenario `none`"),
            ("--mutant none", "no mutant `none`"),
            ("--depth t9", "depth `t9`"),
            ("--seeds 2 --trace f", "--trace is of one seed"),
            ("--loud", "unexpected argument '--loud'"),
            ("--full --commit abc", "--full needs --ledger"),
            ("--minutes 5", "--minutes is for --full"),
            ("--mutant forgetful-disk --ledger f", "--ledger is for what the code does"),
            ("--full --ledger f", "--full needs --ledger FILE, which says what is done, and --commit C"),
            ("--full --minutes soon", "invalid value 'soon' for '--minutes"),
        ] {
            let told = parsed(line).unwrap_err();
            assert!(told.starts_with(why), "{told}");
        }
    }
}
