//! Splits the CPU time of all processes among the stages of an event's way.

use ringfleet_commands::metrics::Metrics;
use ringfleet_config::error::CtlResult;

use crate::cluster::usage::{family, process_seconds, stage_seconds, thread_seconds};
use crate::testbed::Testbed;

/// `other` is what the rest leave of the total.
pub(super) const STAGES: [&str; 10] =
    ["client", "link", "loop", "pump", "journal", "handler", "output", "checkpoint", "reader", "other"];

/// The CPU seconds so far.
#[derive(Debug)]
pub(super) struct Clocks {
    /// Of this process, which runs the producers and the reader.
    own: f64,
    /// Of the coordinator, the node and its device processes.
    cluster: f64,
    workers: f64,
    pump_threads: f64,
    /// Each node's page, which has the time of its tasks.
    pub(super) pages: Vec<Metrics>,
}

impl Clocks {
    pub(super) async fn read(bed: &Testbed) -> CtlResult<Self> {
        let pages = bed.metrics().await?;
        let started = bed.local.processes().iter().filter_map(|process| u32::try_from(process.pid?).ok());
        let pids = Vec::from_iter(started.flat_map(family));
        let threads = |prefixes: &[&str]| pids.iter().map(|pid| thread_seconds(*pid, prefixes)).sum();
        Ok(Self {
            own: process_seconds(std::process::id()).unwrap_or(0.0),
            cluster: pids.iter().filter_map(|pid| process_seconds(*pid)).sum(),
            workers: threads(&["ringfleet-w"]),
            pump_threads: threads(&["pump-", "ingress-"]),
            pages,
        })
    }

    /// The seconds since `before` in all, and for each of [`STAGES`]. The reader has taken `reader` of them.
    pub(super) fn since(&self, before: &Self, reader: f64) -> (f64, [Option<f64>; STAGES.len()]) {
        let own = self.own - before.own;
        let total = own + self.cluster - before.cluster;
        let of_nodes = |it: &Self, stage| it.pages.iter().map(|page| stage_seconds(page, stage)).sum::<Option<f64>>();
        let tasks = |stage| Some(of_nodes(self, stage)? - of_nodes(before, stage)?);
        let mut stages = STAGES.map(|stage| match stage {
            // The time of a process is rounded down to hundredths of a second, so a difference may be negative.
            "client" => Some((own - reader).max(0.0)),
            "pump" => Some(tasks(stage)? + self.pump_threads - before.pump_threads),
            "handler" => Some(self.workers - before.workers),
            "reader" => Some(reader),
            "other" => None,
            _ => tasks(stage),
        });
        stages[STAGES.len() - 1] = Some((total - stages.iter().flatten().sum::<f64>()).max(0.0));
        (total, stages)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stages_add_up_to_the_total_and_those_that_a_node_does_not_time_count_as_other() {
        let clocks = |scale: f64| {
            let line = |stage| format!("ringfleet_stage_cpu_seconds_total{{stage=\"{stage}\"}} {scale}\n");
            let pages = vec![Metrics::parse(&["link", "pump"].map(line).concat())];
            Clocks { own: 3.0 * scale, cluster: 20.0 * scale, workers: 5.0 * scale, pump_threads: 2.0 * scale, pages }
        };
        let expected = [Some(2.5), Some(1.0), None, Some(3.0), None, Some(5.0), None, None, Some(0.5), Some(11.0)];
        assert_eq!(clocks(2.0).since(&clocks(1.0), 0.5), (23.0, expected));
    }
}
