//! The temporary local cluster that benchmarks run on.

use std::time::Duration;

use ringfleet_client::Session;
use ringfleet_commands::app::Cluster;
use ringfleet_commands::cmd::tell;
use ringfleet_commands::http;
use ringfleet_commands::metrics::{Metrics, SETTLED_AFTER};
use ringfleet_commands::settings::asked_to_stop;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Env;
use ringfleet_link::Role;
use ringfleet_local::cluster::{LocalCluster, LocalConfig};

/// How long any one step of a benchmark may take.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(600);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const ATTEMPT: &str = "running the benchmark's cluster";

/// A running cluster of real processes, and an operator's connection to it.
pub(crate) struct Testbed {
    pub(crate) local: LocalCluster,
    pub(crate) cluster: Cluster,
}

impl Testbed {
    /// Starts one coordinator and one node, unless `configure` says otherwise, and runs `measure` until it ends or a signal arrives.
    /// No process or file is left behind.
    pub(crate) async fn run<T>(
        env: &Env,
        configure: impl FnOnce(&mut LocalConfig),
        measure: impl AsyncFnOnce(&mut Self) -> CtlResult<T>,
    ) -> CtlResult<T> {
        Self::run_with(env, &[], configure, measure).await
    }

    /// [`Testbed::run`], with environment variables for the processes.
    pub(crate) async fn run_with<T>(
        env: &Env,
        variables: &[(&str, &str)],
        configure: impl FnOnce(&mut LocalConfig),
        measure: impl AsyncFnOnce(&mut Self) -> CtlResult<T>,
    ) -> CtlResult<T> {
        // A report reads the logs of a step that has failed, and removes the folder itself.
        let is_kept = std::env::var_os(crate::report::FOLDER_VARIABLE).is_some();
        let folder = tempfile::Builder::new().prefix("ringfleet-bench-").disable_cleanup(is_kept).tempdir();
        let folder = folder.map_err(|error| CtlError::failed(ATTEMPT, error))?;
        let mut config =
            LocalConfig { coordinators: 1, nodes: 1, ..LocalConfig::new(folder.path().to_owned(), "bench") };
        configure(&mut config);
        let mut local = LocalCluster::create(env, &config)?;
        variables.iter().for_each(|(name, value)| local.set_variable(name, value));
        let cluster = Cluster::of(env, &local.context(Role::Operator), 6 * STEP_TIMEOUT)?;
        let mut bed = Self { local, cluster };
        let measuring = async {
            bed.local.start_all()?;
            bed.local.wait_ready(env.now() + STEP_TIMEOUT).await?;
            measure(&mut bed).await
        };
        let outcome = tokio::select! {
            outcome = measuring => outcome,
            () = asked_to_stop() => Err(CtlError::failed(ATTEMPT, "interrupted")),
        };
        // While the coordinator still answers: otherwise the sessions' tasks keep retrying, and outlive the certificate files.
        bed.cluster.client.close(CLOSE_TIMEOUT).await;
        // A GPU has to be free before the next cluster starts. Other nodes are killed on drop, which spares them a final checkpoint.
        if config.devices.iter().any(|devices| devices.contains("gpu")) {
            bed.local.stop_all(STOP_TIMEOUT).await?;
        }
        outcome
    }

    pub(crate) async fn session(&self) -> CtlResult<Session> {
        tell::open_session(&self.cluster).await
    }

    /// Creates the sets of a YAML file and waits until they take messages.
    #[cfg(feature = "demo")]
    pub(crate) async fn apply_manifests(&self, yaml: &str) -> CtlResult {
        use ringfleet_commands::cmd::apply;
        use ringfleet_commands::document;

        for manifest in document::parse("the benchmark's manifests", yaml)? {
            apply::apply_with_policy(&self.cluster, manifest.set, manifest.policy, &manifest.place, true).await?;
        }
        Ok(())
    }

    /// The metrics of each node.
    pub(crate) async fn metrics(&self) -> CtlResult<Vec<Metrics>> {
        let mut pages = Vec::new();
        for node in self.local.nodes() {
            let page = http::get(&self.cluster.env, &node.http.to_string(), "/metrics", STEP_TIMEOUT).await?;
            pages.push(Metrics::parse(&page));
        }
        Ok(pages)
    }

    /// The sum of a metric over all nodes and labels.
    pub(crate) async fn metric(&self, name: &str) -> CtlResult<i128> {
        Ok(self.metrics().await?.iter().map(|page| page.sum(name)).sum())
    }

    pub(crate) fn has_gpu(&self) -> bool {
        self.local.nodes().any(|node| node.setting("--devices").is_some_and(|devices| devices.contains("gpu")))
    }

    /// Waits until every GPU has replaced its fast-compile kernel with the optimised one.
    pub(crate) async fn wait_for_final_code(&self) -> CtlResult {
        if !self.has_gpu() {
            return Ok(());
        }
        let env = &self.cluster.env;
        let deadline = env.now() + STEP_TIMEOUT;
        while env.now() < deadline {
            env.sleep(SETTLED_AFTER).await;
            if self.metric("ringfleet_device_code_hurried").await? == 0 {
                return Ok(());
            }
        }
        Err(CtlError::failed(ATTEMPT, format!("the optimised GPU kernel was not built within {STEP_TIMEOUT:?}")))
    }

    /// [`memory_bytes`] of a node's agent.
    pub(crate) fn node_memory_bytes(&self, node: &str, field: &str) -> Option<u64> {
        memory_bytes(self.local.process(node).ok()?.pid?.try_into().ok()?, field)
    }
}

/// A field of a process's status, such as `VmHWM:`. `None` if the kernel does not have it.
pub(crate) fn memory_bytes(pid: u32, field: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(status.split_once(field)?.1.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}
