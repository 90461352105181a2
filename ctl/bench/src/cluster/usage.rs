//! What a load costs: processor time of the clients and of the nodes, and bytes on the loopback interface.

use ringfleet_commands::metrics::Metrics;
use ringfleet_node::stages;

use crate::testbed::Testbed;

/// Linux reports processor time in hundredths of a second, whatever its timer's rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// Totals so far, or the difference of two. A figure is absent if `/proc` does not have it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// Of this process, which runs the clients.
    pub(super) client_seconds: Option<f64>,
    /// Of all nodes and their device processes.
    pub(super) node_seconds: Option<f64>,
    /// The part of that which their agents' loops took. Nodes count it only with [`stages::VARIABLE`].
    pub(super) loop_seconds: Option<f64>,
    /// Both directions, with UDP and IP headers. Other programs' traffic counts too.
    pub(super) wire_bytes: Option<f64>,
}

impl Usage {
    /// The metrics are read first here, and last in [`Usage::elapsed`], so that serving them does not count.
    pub(super) async fn now(bed: &Testbed) -> Self {
        let loop_seconds = loop_seconds(bed).await;
        Self { loop_seconds, ..Self::of_processes(bed) }
    }

    fn of_processes(bed: &Testbed) -> Self {
        let node = |node: &ringfleet_local::cluster::Process| family_seconds(node.pid?.try_into().ok()?);
        let devices = std::fs::read_to_string("/proc/net/dev").unwrap_or_default();
        Self {
            client_seconds: process_seconds(std::process::id()),
            node_seconds: bed.local.nodes().map(node).sum(),
            loop_seconds: None,
            wire_bytes: loopback_bytes(&devices),
        }
    }

    /// What was used since this was read.
    pub(super) async fn elapsed(self, bed: &Testbed) -> Self {
        let (now, less) = (Self::of_processes(bed), |after: Option<f64>, before: Option<f64>| Some(after? - before?));
        Self {
            client_seconds: less(now.client_seconds, self.client_seconds),
            node_seconds: less(now.node_seconds, self.node_seconds),
            loop_seconds: less(loop_seconds(bed).await, self.loop_seconds),
            wire_bytes: less(now.wire_bytes, self.wire_bytes),
        }
    }
}

async fn loop_seconds(bed: &Testbed) -> Option<f64> {
    std::env::var_os(stages::VARIABLE)?;
    bed.metrics().await.ok()?.iter().map(|page| stage_seconds(page, "loop")).sum()
}

/// `None` for a node that does not time its tasks.
pub(crate) fn stage_seconds(page: &Metrics, stage: &str) -> Option<f64> {
    let mut samples = page.named("ringfleet_stage_cpu_seconds_total");
    samples.find(|sample| sample.label("stage") == Some(stage)).map(|sample| sample.value)
}

pub(crate) fn process_seconds(pid: u32) -> Option<f64> {
    stat_seconds(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Of a process and its running children.
fn family_seconds(pid: u32) -> Option<f64> {
    family(pid).into_iter().filter_map(process_seconds).reduce(|sum, seconds| sum + seconds)
}

/// A process and its running children.
pub(crate) fn family(pid: u32) -> Vec<u32> {
    let children = stats_in("/proc").filter(|stat| stat_field(stat, 4) == Some(pid.into()));
    [pid].into_iter().chain(children.filter_map(|stat| stat.split_once(' ')?.0.parse().ok())).collect()
}

/// Of the running threads of a process whose names begin with one of `prefixes`.
pub(crate) fn thread_seconds(pid: u32, prefixes: &[&str]) -> f64 {
    let is_named = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
    let threads = stats_in(format!("/proc/{pid}/task"));
    let named = threads.filter(|stat| stat.split_once('(').is_some_and(|(_, name)| is_named(name)));
    named.filter_map(|stat| stat_seconds(&stat)).sum()
}

/// The `stat` file of each process or thread in a folder.
fn stats_in(folder: impl AsRef<std::path::Path>) -> impl Iterator<Item = String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| std::fs::read_to_string(entry.path().join("stat")).ok())
}

/// A field by its number in proc_pid_stat(5). The name, field 2, may have spaces and parentheses.
fn stat_field(stat: &str, number: usize) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}

/// User and system time.
fn stat_seconds(stat: &str) -> Option<f64> {
    Some((stat_field(stat, 14)? + stat_field(stat, 15)?) as f64 / TICKS_PER_SECOND)
}

fn loopback_bytes(devices: &str) -> Option<f64> {
    devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_figures_are_read_from_their_columns() {
        let stat = "77 (a) b 1) S 42 77 77 0 -1 4194560 900 0 3 0 250 31 7 9 20 0 5 0";
        assert_eq!((stat_field(stat, 4), stat_seconds(stat)), (Some(42), Some(2.81)));
        assert_eq!(loopback_bytes(" face |bytes\n  vlo: 5 1\n    lo:1234567890 8 0\n"), Some(1_234_567_890.0));
    }
}
