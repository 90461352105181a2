//! Runs one command of this program under a deadline, and ends every process that it has started.
//!
//! Nodes and devices have process groups of their own, and may outlive their parent for a moment. So a command's processes are found
//! by a variable that they all inherit. If the report itself is killed, each of them dies with its parent.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use ringfleet_commands::devices::OWN_PROGRAM;
use ringfleet_commands::settings::die_with_parent;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::{Env, Instant};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

/// Marks the processes of one command. Its value is their temporary folder, which the report removes.
pub(crate) const FOLDER_VARIABLE: &str = "RINGFLEET_REPORT_FOLDER";
const LOOK: Duration = Duration::from_millis(50);
/// Of each log, only so much of the end is kept.
const LOG_BYTES_MAX: u64 = 32 << 10;
/// A benchmark's notes say how far it got, also if it hangs.
const LOG_FILTER: &str = "warn,ringfleet::cmd::bench=info";

/// Arguments of `bench tied`.
#[derive(Clone, Debug, Args)]
pub struct TiedArgs {
    /// The process that started this one.
    #[arg(long, value_name = "PID")]
    parent: i32,
    /// The command line to run.
    #[arg(last = true)]
    words: Vec<String>,
}

/// Becomes a command of this program that the system kills when its parent ends.
pub fn run_tied(args: &TiedArgs) -> CtlResult {
    die_with_parent(args.parent)?;
    let error = Command::new(OWN_PROGRAM).arg0("ringfleet").args(&args.words).exec();
    Err(CtlError::failed("starting a step", error))
}

/// A command that was started, with the folder of its output and its temporary files.
pub(super) struct Running {
    child: Child,
    folder: TempDir,
}

impl Running {
    pub(super) fn start(command: &str) -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("ringfleet-").tempdir()?;
        let child = Command::new(OWN_PROGRAM)
            .arg0("ringfleet")
            .args(["bench", "tied", "--parent", &std::process::id().to_string(), "--"])
            .args(command.split_whitespace())
            .args(["-o", "json"])
            .envs([FOLDER_VARIABLE, "TMPDIR"].map(|name| (name, folder.path())))
            .env("RINGFLEET_LOG", LOG_FILTER)
            .stdin(Stdio::null())
            .stdout(File::create(folder.path().join("stdout"))?)
            .stderr(File::create(folder.path().join("stderr"))?)
            // A Ctrl-C is for the report, which would otherwise see a step that has failed.
            .process_group(0)
            .spawn()?;
        Ok(Self { child, folder })
    }

    /// `None` if it still runs at the deadline.
    pub(super) async fn wait(&mut self, env: &Env, deadline: Instant) -> io::Result<Option<ExitStatus>> {
        loop {
            let status = self.child.try_wait()?;
            if status.is_some() || env.now() >= deadline {
                return Ok(status);
            }
            env.sleep(LOOK).await;
        }
    }

    /// Kills all its processes, and waits until they have given up their GPU. Returns how many a driver still holds at the deadline.
    pub(super) async fn end(&mut self, env: &Env, deadline: Instant) -> usize {
        let mark = [FOLDER_VARIABLE.as_bytes(), b"=", self.folder.path().as_os_str().as_bytes()].concat();
        let mut ending = BTreeSet::new();
        loop {
            // A process loses its environment before it closes its files, so those that were found are remembered.
            let found = marked(&mark);
            for pid in found.iter().copied().filter_map(Pid::from_raw) {
                _ = kill_process(pid, Signal::KILL);
            }
            _ = self.child.kill();
            let has_ended = !matches!(self.child.try_wait(), Ok(None));
            ending.extend(found);
            ending.retain(|pid| is_alive(*pid));
            if (has_ended && ending.is_empty()) || env.now() >= deadline {
                return ending.len().max((!has_ended).into());
            }
            env.sleep(LOOK).await;
        }
    }

    /// What it has printed, if that is whole.
    pub(super) fn result(&self) -> Option<Value> {
        serde_json::from_slice(&fs::read(self.folder.path().join("stdout")).ok()?).ok()
    }

    /// The end of its standard error.
    pub(super) fn log(&self) -> Vec<String> {
        last_lines(&self.folder.path().join("stderr")).unwrap_or_default()
    }

    /// The end of the log of each process of its clusters, each line with the process's name.
    pub(super) fn cluster_logs(&self) -> Vec<String> {
        let of_process = |folder: PathBuf| {
            let name = folder.file_name().unwrap_or_default().display().to_string();
            last_lines(&folder.join("log")).unwrap_or_default().into_iter().map(move |line| format!("{name}: {line}"))
        };
        entries(self.folder.path()).iter().flat_map(|cluster| entries(cluster)).flat_map(of_process).collect()
    }
}

/// The processes that have this entry in their environment.
fn marked(mark: &[u8]) -> Vec<i32> {
    let all = entries(Path::new("/proc"));
    let has_it = |environment: Vec<u8>| environment.split(|byte| *byte == 0).any(|entry| entry == mark);
    all.iter()
        .filter_map(|path| path.file_name()?.to_str()?.parse().ok())
        .filter(|pid: &i32| fs::read(format!("/proc/{pid}/environ")).is_ok_and(has_it))
        .collect()
}

/// A process whose first thread has ended looks like a zombie, while its other threads may still hold a GPU.
fn is_alive(pid: i32) -> bool {
    let Ok(status) = fs::read_to_string(format!("/proc/{pid}/status")) else { return false };
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
    !field("State:").starts_with(['Z', 'X']) || field("Threads:").parse().is_ok_and(|threads: u32| threads > 1)
}

fn entries(folder: &Path) -> BTreeSet<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn last_lines(path: &Path) -> io::Result<Vec<String>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    let from = file.metadata()?.len().saturating_sub(LOG_BYTES_MAX);
    file.seek(SeekFrom::Start(from))?;
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    // The first line may begin in the middle of a name, which would then not be found and removed.
    Ok(String::from_utf8_lossy(&bytes).lines().skip((from > 0).into()).map(str::to_owned).collect())
}
