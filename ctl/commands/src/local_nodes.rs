//! Lets the coordinators of a local cluster tell a node that waits for a core from one that is dead or paused.
//!
//! Before each join, a node writes the join's number and its `/proc/self/stat` to `NAME/process` in the cluster's folder.
//! The leader reads that file when the node's lease has ended, and looks the process up. A missing file spares nobody.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringfleet_env::Env;

/// The environment variable with the folder of the local cluster that a process belongs to.
pub const VARIABLE: &str = "RINGFLEET_LOCAL_CLUSTER";

/// The nodes' processes of a local cluster.
pub(crate) struct LocalNodes {
    env: Env,
    folder: PathBuf,
}

impl LocalNodes {
    /// `None` unless a local cluster started this process.
    pub(crate) fn inherited(env: &Env) -> Option<Arc<Self>> {
        std::env::var_os(VARIABLE).map(|folder| Arc::new(Self { env: env.clone(), folder: folder.into() }))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name).join("process")
    }

    fn read(&self, path: &Path) -> Option<String> {
        String::from_utf8(self.env.disk().read(path).ok()?).ok()
    }

    /// The recorded process and its state now, if it made this join and still exists.
    fn state(&self, name: &str, boot: u128) -> Option<String> {
        let record = self.read(&self.file(name))?;
        let then = Stat::parse(record.strip_prefix(&format!("{boot}\n"))?)?;
        let now = self.read(Path::new(&format!("/proc/{}/stat", then.pid)))?;
        let now = Stat::parse(&now)?;
        (now.started_ticks == then.started_ticks).then(|| now.state.to_owned())
    }
}

impl std::fmt::Debug for LocalNodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("LocalNodes").field(&self.folder).finish()
    }
}

impl ringfleet_node::JoinObserver for LocalNodes {
    fn before_join(&self, name: &str, boot: u128) {
        let Some(stat) = self.read(Path::new("/proc/self/stat")) else { return };
        if let Err(error) = self.env.disk().write_atomic(&self.file(name), format!("{boot}\n{stat}").as_bytes()) {
            tracing::warn!(%error, "cannot record this process in the local cluster's folder");
        }
    }
}

impl ringfleet_coordinator::NodeProcesses for LocalNodes {
    fn is_running(&self, name: &str, boot: u128) -> bool {
        // Runnable, sleeping, or waiting for a disk; not stopped, traced or dead.
        matches!(self.state(name, boot).as_deref(), Some("R" | "S" | "D"))
    }
}

/// Fields of `/proc/PID/stat`.
pub struct Stat<'a> {
    pid: u32,
    /// One letter, such as `R` or `Z`.
    pub state: &'a str,
    /// When the process started. Process IDs are used again; with this they are unique.
    pub started_ticks: u64,
}

impl<'a> Stat<'a> {
    /// `None` if the text is not such a file.
    pub fn parse(text: &'a str) -> Option<Self> {
        let pid = text.split_once(' ')?.0.parse().ok()?;
        // The command, in parentheses, may hold anything.
        let mut fields = text.rsplit_once(')')?.1.split_whitespace();
        Some(Self { pid, state: fields.next()?, started_ticks: fields.nth(18)?.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfleet_coordinator::NodeProcesses as _;
    use ringfleet_node::JoinObserver as _;

    #[test]
    fn only_the_process_that_made_a_join_counts_as_running() {
        Env::run_tokio(1, |env| async move {
            let folder = tempfile::tempdir().expect("a folder");
            std::fs::create_dir(folder.path().join("n1")).expect("a folder");
            let nodes = LocalNodes { env, folder: folder.path().to_owned() };
            assert!(!nodes.is_running("n1", 7));
            nodes.before_join("n1", 7);
            assert!(nodes.is_running("n1", 7));
            assert!(!nodes.is_running("n1", 8) && !nodes.is_running("n2", 7));

            let record = nodes.read(&nodes.file("n1")).expect("a record");
            let ticks = Stat::parse(&record[2..]).expect("a stat").started_ticks;
            let earlier = record.replace(&format!(" {ticks} "), &format!(" {} ", ticks - 1));
            std::fs::write(nodes.file("n1"), earlier).expect("written");
            assert!(!nodes.is_running("n1", 7), "another process has the ID now");
        })
        .expect("a runtime");
    }
}
