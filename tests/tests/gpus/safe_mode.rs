//! Safe mode through the real binary, with faults that only an emulated GPU can be given.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet_env::Env;
use ringfleet_proto::control::{AdminVerb, Durability, Keys};
use ringfleet_tests::bank::{self, Bank};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use serde_json::Value;

use crate::recovery::part;
use crate::support::{Streams, run};
use crate::{SETS, STREAMS, binary, emulated, homes};

/// Replaces the emulator's fault rules.
fn inject(rules: &str) -> Result<()> {
    let file = std::env::var("RINGFLEET_EMULATED_FAULTS").context("this test needs the emulator")?;
    std::fs::write(format!("{file}.next"), rules)?;
    Ok(std::fs::rename(format!("{file}.next"), file)?)
}

/// Runs a test of this module on emulated GPUs. Without the start check, a fault hits the kernel that serves.
fn emulate(gpus: u32, variables: &[(&str, &str)], test: &str) {
    let faults = emulated::Faults::new();
    let variables = [&[faults.variable(), ("RINGFLEET_GPU_START_CHECK", "off")][..], variables].concat();
    emulated::run_with(gpus, 4, &variables, module_path!(), &[test]);
}

async fn start(env: &Env, devices: &str, node_args: &[String]) -> Result<TestCluster> {
    let cluster = TestCluster::start(env, binary(), |config| {
        (config.coordinators, config.nodes, config.devices) = (1, 1, vec![devices.to_owned()]);
        config.node_args = node_args.to_vec();
    });
    cluster.await
}

fn ctl(cluster: &TestCluster, words: &str) -> Result<String> {
    let config = cluster.write_contexts(cluster.local.folder())?;
    let output =
        Command::new(binary()).args(["--config", &config, "--context", "viewer"]).args(words.split(' ')).output()?;
    ensure!(output.status.success(), "{words}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// The values of a label in the series of a metric that are not 0.
async fn labels(cluster: &TestCluster, metric: &str, label: &str) -> Result<Vec<String>> {
    let pages = cluster.pages().await?;
    let series = pages.iter().flat_map(|page| page.named(metric)).filter(|sample| sample.value != 0.0);
    Ok(series.filter_map(|sample| sample.label(label).map(str::to_owned)).collect())
}

/// Waits until all devices are up, those in safe mode have these causes, and `status` agrees. Returns its warnings.
async fn await_modes(cluster: &TestCluster, devices: i128, causes: &[&str]) -> Result<Vec<String>> {
    let settled = async {
        loop {
            let status: Value = serde_json::from_str(&ctl(cluster, "status -o json")?)?;
            let mut warnings: Vec<String> = serde_json::from_value(status["warnings"].clone())?;
            warnings.retain(|warning| warning.contains("safe mode: gpu-"));
            if labels(cluster, "ringfleet_gpu_safe_mode_info", "cause").await? == causes
                && cluster.metric("ringfleet_device_up").await? == devices
                && (status["healthy"] == true && warnings.is_empty() == causes.is_empty())
            {
                return Ok(warnings);
            }
            cluster.env.sleep(Duration::from_millis(500)).await;
        }
    };
    part(cluster, &format!("waiting for {devices} devices, in safe mode for {causes:?}"), settled).await
}

#[test]
#[ignore = "needs two emulated GPUs"]
fn one_gpu_of_a_group_goes_from_safe_mode_to_suspect_and_back() {
    run(async |env| {
        let cluster = start(&env, "gpu:0,1", &[]).await?;
        await_modes(&cluster, 2, &[]).await?;
        let incarnation = cluster.node("n1").await?.incarnation;

        inject("kernel-fault if=optional gpu=1")?;
        let warning = await_modes(&cluster, 2, &["kernel_fault"]).await?.concat();
        ensure!(warning.starts_with("node n1 has 1 GPU in safe mode: gpu-1 after a kernel fault: "), "{warning}");
        ensure!(labels(&cluster, "ringfleet_device_safe_mode", "device").await? == ["gpu-1"]);
        let text = ctl(&cluster, "get devices")?;
        ensure!(text.matches("  safe mode  ").count() == 1 && text.contains("(700)"), "{text}");
        let devices: Value = serde_json::from_str(&ctl(&cluster, "get devices -o json")?)?;
        ensure!(devices[0]["safe_mode"][0].is_null() && devices[1]["safe_mode"][0]["name"] == "gpu-1", "{devices}");

        // The two kinds of kernel exchange messages.
        for (set, shards) in SETS {
            cluster.apply_set(set, "test.stage", Keys::Dense { count: STREAMS }, shards, &[]).await?;
        }
        let ways: Vec<_> = homes(&cluster).await?.iter().map(|home| home.map(|(device, _)| device)).collect();
        ensure!(ways.contains(&[0, 1]) && ways.contains(&[1, 0]), "{ways:?}");
        let mut streams = Streams { session: cluster.session().await?, count: STREAMS, sent: 0 };
        streams.send(10).await?;
        streams.check(&cluster).await?;
        ensure!(cluster.metric("ringfleet_device_lost_total").await? == 1);

        inject("kernel-fault gpu=1")?;
        cluster.until("it is suspect", async || Ok(cluster.metric("ringfleet_device_suspect").await? == 1)).await?;
        let state = cluster.local.folder().join("n1/state");
        let suspects = ctl(&cluster, &format!("device suspects --state {}", state.display()))?;
        ensure!(suspects.contains("gpu-1") && suspects.contains("in safe mode"), "{suspects}");
        inject("")?;
        ctl(&cluster, &format!("device clear gpu-1 --state {}", state.display()))?;
        await_modes(&cluster, 2, &[]).await?;
        ensure!(cluster.node("n1").await?.incarnation == incarnation, "the node has rejoined");
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_kernel_fault_in_a_group() {
    emulate(2, &[], "one_gpu_of_a_group_goes_from_safe_mode_to_suspect_and_back");
}

#[test]
#[ignore = "needs an emulated GPU"]
fn a_journaled_set_survives_a_hang_and_its_checkpoints_drain() {
    run(async |env| {
        let cluster = start(&env, "gpu:0", &[]).await?;
        let opening = Bank::open_for_recoveries(&cluster, bank::manifest(Durability::Journal, 60_000));
        let bank = part(&cluster, "opening the bank", opening).await?;
        let before = bank::last_recovery(&cluster.client).await?;
        let hang = async {
            bank.served(4).await;
            inject("hang-worker block=router if=optional")?;
            await_modes(&cluster, 1, &["hang"]).await?;
            bank::recovered(&cluster, before).await?;
            bank.served(4).await;
            Ok(())
        };
        part(&cluster, "hanging under load", bank.during(hang)).await?;
        ensure!(labels(&cluster, "ringfleet_gpu_start_kernel_seconds", "source").await? == ["empty"]);

        let cuts = async |method| -> Result<f64> {
            let pages = cluster.pages().await?;
            let all = pages[0].named("ringfleet_node_checkpoint_cuts_total");
            Ok(all.filter(|sample| sample.label("method") == Some(method)).map(|sample| sample.value).sum())
        };
        let (drained, shadowed) = (cuts("drain").await?, cuts("shadow").await?);
        cluster.client.call(AdminVerb::Checkpoint { group: "default".into() }, PATIENCE).await?;
        let is_cut = async || Ok(cuts("drain").await? + cuts("shadow").await? > drained + shadowed);
        cluster.until("the checkpoint is counted", is_cut).await?;
        ensure!(cuts("shadow").await? == shadowed, "a GPU in safe mode took a shadow");
        part(&cluster, "the audit", bank.audit()).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_hang_under_load() {
    emulate(1, &[], "a_journaled_set_survives_a_hang_and_its_checkpoints_drain");
}

#[test]
#[ignore = "needs two emulated GPUs"]
fn a_hung_worker_is_reported_until_its_gpu_is_replaced() {
    run(async |env| {
        let cluster = start(&env, "gpu:0,1", &[]).await?;
        await_modes(&cluster, 2, &[]).await?;
        let stalled = async || cluster.metric("ringfleet_worker_stalled").await;
        inject("hang-worker block=1 if=optional gpu=1")?;
        cluster.until("the stall is reported", async || Ok(stalled().await? != 0)).await?;
        for label in ["device", "worker"] {
            ensure!(labels(&cluster, "ringfleet_worker_stalled", label).await? == ["1"], "another {label}");
        }
        ensure!(cluster.metric("ringfleet_device_lost_total").await? == 0, "it was replaced before it was reported");
        let warning = await_modes(&cluster, 2, &["hang"]).await?.concat();
        ensure!(warning.contains("gpu-1") && warning.contains("worker 1 made no progress"), "{warning}");
        cluster.until("the report has ended", async || Ok(stalled().await? == 0)).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_hung_worker_in_a_group() {
    emulate(2, &[], "a_hung_worker_is_reported_until_its_gpu_is_replaced");
}

#[test]
#[ignore = "needs an emulated GPU"]
fn a_first_launch_that_fails_gets_another_kernel_until_the_node_restarts() {
    run(async |env| {
        let cache = tempfile::tempdir()?;
        inject("launch-fails once")?;
        let mut cluster = start(&env, "gpu:0", &[format!("--cubin-cache={}", cache.path().display())]).await?;
        let warning = await_modes(&cluster, 1, &["kernel_fault"]).await?.concat();
        ensure!(warning.contains("cuLaunchKernel failed"), "{warning}");
        let is_kernel = |entry: &std::fs::DirEntry| entry.path().extension().is_some_and(|ending| ending == "cubin");
        let kernels = std::fs::read_dir(cache.path())?.flatten().filter(is_kernel).count();
        ensure!(kernels == 2, "{kernels} kernels were built for the two starts");

        cluster.local.stop("n1", PATIENCE).await?;
        cluster.local.start_and_wait("n1", env.now() + PATIENCE).await?;
        await_modes(&cluster, 1, &[]).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_failed_first_launch() {
    // These are safe mode's values, so only safe mode itself sets its kernel apart.
    let off = [("RINGFLEET_GPU_START", "empty"), ("RINGFLEET_GPU_HOT_PATH", "off"), ("RINGFLEET_GPU_TIMING", "off")];
    emulate(1, &off, "a_first_launch_that_fails_gets_another_kernel_until_the_node_restarts");
}

#[test]
#[ignore = "needs two emulated GPUs"]
fn an_nvshmem_group_restarts_with_only_the_failed_gpu_in_safe_mode() {
    run(async |env| {
        let cluster = start(&env, "gpu:0,1", &["--fabric=nvshmem".to_owned()]).await?;
        await_modes(&cluster, 2, &[]).await?;
        let before = cluster.node("n1").await?;
        ensure!(before.devices.len() == 1, "{before:?}");
        inject("kernel-fault if=optional gpu=1")?;
        await_modes(&cluster, 2, &["kernel_fault"]).await?;
        ensure!(labels(&cluster, "ringfleet_device_safe_mode", "device").await? == ["gpu-1"]);
        ensure!(cluster.node("n1").await?.incarnation == before.incarnation, "the node has rejoined");
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_kernel_fault_over_nvshmem() {
    emulate(2, &[], "an_nvshmem_group_restarts_with_only_the_failed_gpu_in_safe_mode");
}

#[test]
#[ignore = "needs an emulated GPU"]
fn safe_mode_on_request_overrides_the_switches_and_is_no_warning() {
    run(async |env| {
        inject("launch-fails if=optional")?;
        let cluster = start(&env, "gpu:0", &[]).await?;
        let text = ctl(&cluster, "get devices")?;
        ensure!(text.contains("on request: RINGFLEET_GPU_SAFE_MODE is on"), "{text}");
        let status = ctl(&cluster, "status")?;
        ensure!(!status.contains("safe mode") && cluster.metric("ringfleet_device_lost_total").await? == 0, "{status}");
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_safe_mode_on_request() {
    let on = ["RINGFLEET_GPU_SAFE_MODE", "RINGFLEET_GPU_CLUSTERS", "RINGFLEET_GPU_TIMING"].map(|name| (name, "on"));
    emulate(1, &on, "safe_mode_on_request_overrides_the_switches_and_is_no_warning");
}

#[test]
#[ignore = "needs an emulated GPU"]
fn a_gpu_that_fails_its_start_check_passes_it_in_safe_mode() {
    run(async |env| {
        inject("wrong-result if=optional")?;
        let cluster = start(&env, "gpu:0", &[]).await?;
        ensure!(cluster.metric("ringfleet_device_lost_total").await? == 1, "one start was to fail");
        await_modes(&cluster, 1, &["failed_check"]).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_failed_start_check() {
    emulate(1, &[("RINGFLEET_GPU_START_CHECK", "on")], "a_gpu_that_fails_its_start_check_passes_it_in_safe_mode");
}

#[test]
#[ignore = "needs an emulated GPU"]
fn the_self_test_fails_on_a_faulty_optional_path_and_passes_in_safe_mode() -> Result<()> {
    inject("wrong-result if=optional")?;
    let cache = tempfile::tempdir()?;
    for (mode, verdict) in [("off", "wrong_result"), ("on", "passed")] {
        let output = Command::new(binary())
            .args("doctor --self-test --devices gpu:0 --only plain -o json".split(' '))
            .env("RINGFLEET_GPU_SAFE_MODE", mode)
            .env("XDG_CACHE_HOME", cache.path())
            .output()?;
        let report: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        let test = &report["self_test"];
        ensure!(test["results"][0]["verdict"] == verdict, "{test}");
        ensure!(test["switches"]["RINGFLEET_GPU_SAFE_MODE"] == mode, "{test}");
        ensure!(output.status.success() == (verdict == "passed"), "{output:?}");
    }
    Ok(())
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_the_self_test_in_safe_mode() {
    emulate(1, &[], "the_self_test_fails_on_a_faulty_optional_path_and_passes_in_safe_mode");
}
