//! The contents of a report, and its summary for people.

use std::fmt;

use ringfleet_commands::out::{Table, thousands};
use serde::Serialize;
use serde_json::Value;

use super::steps::STEPS;

/// The names of the two runs that come before the steps.
pub(super) const MACHINE: &str = "machine";
pub(super) const KERNELS: &str = "kernels";

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Passed,
    Failed,
    /// It used up its share of the time limit.
    TimedOut,
    Interrupted,
    /// It is missing from the report.
    NotRun,
    /// It was not asked for, or needs a GPU that the machine lacks.
    Skipped,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::TimedOut => "timed out",
            Self::Interrupted => "interrupted",
            Self::NotRun => "not run",
            Self::Skipped => "skipped",
        })
    }
}

/// One command on one device.
#[derive(Debug, Serialize)]
pub(super) struct Run {
    pub(super) step: &'static str,
    pub(super) devices: String,
    /// The arguments that repeat it.
    pub(super) command: String,
    pub(super) state: State,
    /// Why, unless it passed.
    pub(super) reason: Option<String>,
    pub(super) seconds: f64,
    /// The command's JSON output.
    pub(super) result: Option<Value>,
    pub(super) log: Vec<String>,
}

impl Run {
    /// As it stays in the file if the report is killed.
    pub(super) fn planned(step: &'static str, devices: &str, command: String) -> Self {
        let (state, reason) = (State::NotRun, Some("the report ended before this step did".to_owned()));
        Self { step, devices: devices.to_owned(), command, state, reason, seconds: 0.0, result: None, log: Vec::new() }
    }

    pub(super) fn set(&mut self, state: State, reason: impl fmt::Display) {
        (self.state, self.reason) = (state, Some(reason.to_string()));
    }

    pub(super) fn title(&self) -> String {
        format!("{} on {}", self.step, self.devices)
    }

    /// The rate of a row whose check has passed.
    fn rate(&self, name: &str) -> Option<f64> {
        let rows = self.result.as_ref()?["rows"].as_array()?;
        let row = rows.iter().find(|row| row["what"] == name || row["row"] == name)?;
        row["per_second"].as_f64().filter(|rate| *rate > 0.0 && row["check"] == "ok")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Passed,
    Failed,
    Incomplete,
}

/// What `doctor` does not say about the machine.
#[derive(Debug, Serialize)]
pub(super) struct Host {
    system: String,
    distribution: Option<String>,
    cpu: Option<String>,
    pub(super) cores: usize,
    memory: Option<String>,
}

impl Host {
    pub(super) fn of_this_machine() -> Self {
        let field = |file: &str, name: &str| {
            let text = std::fs::read_to_string(file).ok()?;
            let value = text.lines().find_map(|line| line.strip_prefix(name))?;
            Some(value.trim_matches([' ', '\t', ':', '"']).to_owned())
        };
        let release = field("/proc/sys/kernel/osrelease", "").unwrap_or_default();
        Self {
            system: format!("{} {release} {}", std::env::consts::OS, std::env::consts::ARCH),
            distribution: field("/etc/os-release", "PRETTY_NAME="),
            cpu: field("/proc/cpuinfo", "model name"),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory: field("/proc/meminfo", "MemTotal"),
        }
    }
}

/// One row of a benchmark, on the GPU and on CPU workers.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Rate {
    step: &'static str,
    row: &'static str,
    gpu_per_second: Option<f64>,
    cpu_per_second: Option<f64>,
    ratio: Option<f64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Document {
    pub(super) verdict: Verdict,
    pub(super) version: &'static str,
    pub(super) is_debug_build: bool,
    pub(super) is_quick: bool,
    pub(super) started: String,
    pub(super) seconds: f64,
    pub(super) time_limit_seconds: f64,
    pub(super) host: Host,
    /// The name of the GPU that is used.
    pub(super) gpu: Option<String>,
    /// Why none is.
    pub(super) no_gpu: Option<String>,
    pub(super) rates: Vec<Rate>,
    pub(super) runs: Vec<Run>,
}

impl Document {
    /// The runs that failed, and those that are missing.
    pub(super) fn lacks(&self) -> [Vec<String>; 2] {
        // A step builds for itself what was not built ahead.
        let is_missing = |run: &Run| {
            matches!(run.state, State::TimedOut | State::Interrupted | State::NotRun) && run.step != KERNELS
        };
        let titles = |is_it: &dyn Fn(&Run) -> bool| self.runs.iter().filter(|run| is_it(run)).map(Run::title).collect();
        [titles(&|run| run.state == State::Failed), titles(&is_missing)]
    }

    /// Derives the verdict and the rates from the runs.
    pub(super) fn sum_up(&mut self) {
        self.verdict = match self.lacks().map(|runs| runs.is_empty()) {
            [false, _] => Verdict::Failed,
            [true, false] => Verdict::Incomplete,
            [true, true] => Verdict::Passed,
        };
        self.rates = rates(&self.runs);
    }

    pub(super) fn table(&self) -> String {
        let mut runs = Table::new(&["STEP", "DEVICES", "STATE", "SECONDS", "WHY"]);
        for Run { step, devices, state, seconds, reason, .. } in &self.runs {
            let reason = reason.clone().unwrap_or_default();
            runs.row([(*step).to_owned(), devices.clone(), state.to_string(), format!("{seconds:.1}"), reason]);
        }
        let mut rates = Table::new(&["STEP", "ROW", "GPU PER SECOND", "CPU PER SECOND", "RATIO"]);
        let whole = |rate: Option<f64>| rate.map_or_else(|| "-".to_owned(), |rate| thousands(rate.round() as u64));
        for &Rate { step, row, gpu_per_second, cpu_per_second, ratio } in &self.rates {
            let ratio = ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"));
            rates.row([step.to_owned(), row.to_owned(), whole(gpu_per_second), whole(cpu_per_second), ratio]);
        }
        let cpu = self.host.cpu.as_deref().unwrap_or("CPU");
        let gpu = self.gpu.as_deref().unwrap_or("no GPU");
        let mut text = format!("ringfleet {}, {gpu}, {cpu} with {} cores\n\n", self.version, self.host.cores);
        text += &runs.render();
        if !self.rates.is_empty() {
            text += &format!("\n{}", rates.render());
            if self.is_quick || self.is_debug_build {
                text += "These rates mean nothing: they need a release build, without --quick.\n";
            }
        }
        text
    }
}

fn rates(runs: &[Run]) -> Vec<Rate> {
    let rate = |step: &str, row: &str, kind: &str| {
        runs.iter().find(|run| run.step == step && run.devices.starts_with(kind))?.rate(row)
    };
    let rows = STEPS.iter().flat_map(|step| step.compared.iter().map(|row| (step.name, *row)));
    rows.filter_map(|(step, row)| {
        let (gpu, cpu) = (rate(step, row, "gpu"), rate(step, row, "cpu"));
        let ratio = gpu.zip(cpu).map(|(gpu, cpu)| gpu / cpu);
        gpu.or(cpu).map(|_| Rate { step, row, gpu_per_second: gpu, cpu_per_second: cpu, ratio })
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_ratio_needs_a_checked_rate_on_both_devices() {
        let run = |devices, rows: [(&str, f64, &str); 2]| {
            let rows = rows.map(|(row, rate, check)| json!({"row": row, "per_second": rate, "check": check}));
            Run { result: Some(json!({"rows": rows})), ..Run::planned("score", devices, String::new()) }
        };
        let runs = [
            run("gpu:0", [("trees-inside", 900.0, "a count differs"), ("trees", 80.0, "ok")]),
            run("cpu:2", [("trees", 10.0, "ok"), ("trees-inside", 20.0, "ok")]),
        ];
        let found = Vec::from_iter(rates(&runs).iter().map(|it| (it.row, it.gpu_per_second, it.ratio)));
        assert_eq!(found, [("trees", Some(80.0), Some(8.0)), ("trees-inside", None, None)]);
    }
}
