//! `ringfleet bench report`, on CPU workers and on an emulated GPU. The speeds mean nothing here.
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::{BINARY, emulated};

/// A home folder for the command. All of its processes have that in their environment.
struct Place(TempDir);

impl Place {
    fn new() -> Self {
        let place = Self(tempfile::tempdir().expect("a folder"));
        std::fs::create_dir(place.0.path().join("tmp")).expect("a folder");
        place
    }

    /// The command sees no GPU.
    fn command(&self, arguments: &str) -> Command {
        let (mut command, home) = (Command::new(BINARY), self.0.path());
        command.arg("bench").args(arguments.split(' ')).current_dir(home).env_clear();
        command.env("HOME", home).env("TMPDIR", home.join("tmp")).env("CUDA_VISIBLE_DEVICES", "");
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Each with its arguments.
    fn processes(&self) -> Vec<(Pid, String)> {
        let mark = [b"HOME=", self.0.path().as_os_str().as_bytes()].concat();
        let of_entry = |entry: std::fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            std::fs::read(entry.path().join("environ")).ok()?.split(|byte| *byte == 0).find(|it| *it == mark)?;
            let line = std::fs::read_to_string(entry.path().join("cmdline")).ok()?;
            Some((pid, line.split_once('\0')?.1.replace('\0', " ")))
        };
        std::fs::read_dir("/proc").expect("Linux").flatten().filter_map(of_entry).collect()
    }

    fn await_process(&self, begins: &str) -> Pid {
        until(begins, || self.processes().into_iter().find(|(_, line)| line.starts_with(begins)).map(|(pid, _)| pid))
    }

    /// The only report in the folder.
    fn file(&self) -> Value {
        let all = std::fs::read_dir(self.0.path()).expect("a folder").flatten().map(|entry| entry.path());
        let files = Vec::from_iter(all.filter(|path| path.extension().is_some_and(|it| it == "json")));
        assert_eq!(files.len(), 1, "{files:?}");
        serde_json::from_slice(&std::fs::read(&files[0]).expect("readable")).expect("JSON")
    }

    /// Checks the exit code and that nothing is left behind. Returns the report, and all that the command printed.
    fn finish(&self, child: Child, code: i32) -> (Value, String) {
        let output = child.wait_with_output().expect("it ends");
        let (left, said) = (self.processes(), String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into());
        let report = self.file();
        assert_eq!((output.status.code(), left), (Some(code), Vec::new()), "{said}\n{report:#}");
        assert_eq!(std::fs::read_dir(self.0.path().join("tmp")).expect("a folder").count(), 0);
        (report, said)
    }
}

/// A test that fails leaves no stopped process either.
impl Drop for Place {
    fn drop(&mut self) {
        self.processes().into_iter().for_each(|(pid, _)| _ = kill_process(pid, Signal::KILL));
    }
}

fn until<T>(what: &str, found: impl Fn() -> Option<T>) -> T {
    for _ in 0..6_000 {
        if let Some(found) = found() {
            return found;
        }
        std::thread::park_timeout(Duration::from_millis(20));
    }
    panic!("waited in vain for: {what}")
}

fn runs(report: &Value) -> &[Value] {
    report["runs"].as_array().expect("a list")
}

/// Step, devices and state of each run that was not skipped.
fn states(report: &Value) -> String {
    let line = |run: &Value| ["step", "devices", "state"].map(|name| run[name].as_str().expect("text")).join(" ");
    Vec::from_iter(runs(report).iter().filter(|run| run["state"] != "skipped").map(line)).join(", ")
}

/// On a busy machine, a row of `bench device` may see no message in the few milliseconds that it looks.
fn assert_rates(report: &Value, figure: &str) {
    let rates = report["rates"].as_array().expect("a list");
    let count = |step: &str| rates.iter().filter(|rate| rate["step"] == step && rate[figure].is_f64()).count();
    assert!(count("device") > 0 && count("score") == 3, "{rates:?}");
}

fn features_rate(report: &Value) -> &Value {
    report["rates"].as_array().expect("a list").iter().find(|rate| rate["step"] == "features").expect("a rate")
}

#[test]
fn without_a_gpu_a_report_measures_cpu_workers_and_names_nobody() {
    let place = Place::new();
    let mut command = place.command("report --quick --workers 2");
    // The self-test lists these switches.
    command.env("RINGFLEET_KERNELS", place.0.path().join("kernels")).env("RINGFLEET_GPU_TOKEN", "hunter2");
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").expect("Linux");
    command.env("USER", "someone").env("HOSTNAME", "somewhere.example");
    command.env("RINGFLEET_GPU_NOTE", "someone@somewhere").env("RINGFLEET_GPU_HOST", host.trim());
    let (report, said) = place.finish(command.spawn().expect("it starts"), 0);

    assert_eq!(
        states(&report),
        "machine auto passed, self-test cpu:2 passed, device cpu:2 passed, features cpu:2 passed, score cpu:2 passed"
    );
    let skipped = runs(&report).iter().filter(|run| run["devices"] == "gpu" && run["reason"] == "no GPU is used");
    assert_eq!((skipped.count(), &report["verdict"]), (4, &"passed".into()), "{report:#}");
    assert!(report["gpu"].is_null() && report["no_gpu"].is_string() && said.contains("no GPU is used: "), "{said}");
    assert!(report["version"] == env!("CARGO_PKG_VERSION") && report["host"]["cores"].as_u64() > Some(0));
    assert_rates(&report, "cpu_per_second");
    assert!(features_rate(&report)["cpu_per_second"].is_f64(), "{report:#}");

    let switches = &runs(&report)[5]["result"]["self_test"]["switches"];
    let shown = ["KERNELS", "GPU_TOKEN", "GPU_NOTE"].map(|name| &switches[format!("RINGFLEET_{name}")]);
    assert_eq!(shown, [".../kernels", "<secret>", "<user>@<host>"]);
    assert!(host.trim().len() <= "localhost".len() || switches["RINGFLEET_GPU_HOST"] == "<host>", "{switches}");
}

#[test]
fn a_step_that_hangs_is_ended_at_the_time_limit() {
    let place = Place::new();
    let child = place.command("report --only score --workers 1 --time-limit 12s").spawn().expect("it starts");
    kill_process(place.await_process("bench score"), Signal::STOP).expect("it runs");
    let (report, said) = place.finish(child, 4);
    assert_eq!(states(&report), "machine auto passed, score cpu:1 timed_out");
    assert!(report["verdict"] == "incomplete" && said.contains("incomplete, without score on cpu:1"), "{said}");
}

/// Starts a report, and stops its step once that has a node.
fn with_a_hung_step(place: &Place) -> (Child, Pid) {
    let child = place.command("report --only score --workers 1 --out r.json").spawn().expect("it starts");
    place.await_process("node ");
    let step = place.await_process("bench score");
    kill_process(step, Signal::STOP).expect("it runs");
    (child, step)
}

#[test]
fn an_interrupted_report_ends_its_processes_and_keeps_its_results() {
    let place = Place::new();
    let (child, _) = with_a_hung_step(&place);
    kill_process(Pid::from_child(&child), Signal::INT).expect("it runs");
    let (report, _) = place.finish(child, 4);
    assert_eq!(states(&report), "machine auto passed, score cpu:1 interrupted");
}

#[test]
fn a_killed_report_takes_its_processes_along_and_has_saved_what_it_had() {
    let place = Place::new();
    let (mut child, _) = with_a_hung_step(&place);
    child.kill().and_then(|()| child.wait()).expect("it ends");
    until("the end of all processes", || place.processes().is_empty().then_some(()));
    let report = place.file();
    assert_eq!(states(&report), "machine auto passed, score cpu:1 not_run");
    assert!(report["verdict"] == "incomplete" && runs(&report)[0]["result"]["findings"].is_array(), "{report:#}");
}

#[test]
fn a_step_that_crashes_fails_the_report_with_the_logs_of_its_cluster() {
    let place = Place::new();
    let (child, step) = with_a_hung_step(&place);
    let log = std::fs::read_link(format!("/proc/{}/fd/2", place.await_process("node ").as_raw_nonzero()));
    let log = log.expect("the node's standard error is a file");
    until("a line of the node", || log.metadata().ok().filter(|it| it.len() > 0));
    kill_process(step, Signal::KILL).expect("it runs");
    let (report, _) = place.finish(child, 1);
    assert_eq!(states(&report), "machine auto passed, score cpu:1 failed");
    let score = runs(&report).last().expect("a run");
    assert!(score["reason"].to_string().contains("SIGKILL") && score["log"].to_string().contains("\"n1: "), "{score}");
}

#[test]
fn a_report_that_cannot_be_made_says_why() {
    let place = Place::new();
    for (arguments, code, cause) in [
        ("report --devices gpu:0,1", 2, "one GPU such as gpu:0"),
        ("report --only bank", 2, "self-test, device, features, score"),
        ("report --out tmp", 2, "tmp is not a regular file"),
        ("report --out nowhere/r.json", 1, "writing nowhere/r.json"),
    ] {
        let output = place.command(arguments).output().expect("it starts");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(cause), "{arguments}: {output:?}");
    }
    let command = place.command("report --devices gpu:0 --only device --workers 1").spawn();
    let (report, _) = place.finish(command.expect("it starts"), 1);
    assert_eq!(states(&report), "machine gpu:0 failed, device gpu not_run, device cpu:1 not_run");
    assert!(runs(&report)[0]["reason"].to_string().contains("missing: "), "{report:#}");
}

fn on_emulator(place: &Place, arguments: &str) -> Command {
    let (mut command, home) = (place.command(arguments), place.0.path());
    command.env_remove("CUDA_VISIBLE_DEVICES").envs(emulated::variables(1, 4));
    command.env("TMPDIR", home.join("tmp")).env("XDG_CACHE_HOME", home);
    command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_report_builds_its_kernels_first_and_compares_the_gpu_with_cpu_workers() {
    let place = Place::new();
    let command = |arguments| on_emulator(&place, arguments);
    let built = command("kernels --gpu 0 --quick").output().expect("it starts");
    assert!(built.status.success(), "{built:?}");
    let cached = || {
        let files = std::fs::read_dir(place.0.path().join("ringfleet/cubin")).expect("a cache").flatten();
        BTreeSet::from_iter(files.map(|file| file.file_name()))
    };
    let built_ahead = cached();

    let linked = "report --quick --only self-test,device,score --devices gpu:0 --workers 2 --time-limit 30m";
    let child = command(linked).spawn().expect("it starts");
    let (report, said) = place.finish(child, 0);
    println!("{said}");
    assert_eq!(cached(), built_ahead, "a step has built a kernel");
    assert_eq!(
        states(&report),
        "machine gpu:0 passed, kernels gpu:0 passed, self-test gpu:0 passed, device gpu:0 passed, score gpu:0 passed, \
         device cpu:2 passed, score cpu:2 passed"
    );
    assert_rates(&report, "ratio");
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_report_compares_features_on_the_gpu_with_cpu_workers() {
    let place = Place::new();
    let mut command =
        on_emulator(&place, "report --quick --only features --devices gpu:0 --workers 2 --time-limit 30m");
    let (report, _) = place.finish(command.spawn().expect("it starts"), 0);
    assert!(features_rate(&report)["ratio"].is_f64(), "{report:#}");
}
