//! Finds the GPUs that `--devices auto` takes, and why others are left out.
//!
//! The probe runs `ringfleet doctor` in a child process: an agent must never load the driver, which can hang.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ringfleet_gpu::cuda::look::GpuSeen;
use serde::Deserialize;

/// How long `doctor` may take. After that it is killed, and no GPU is used.
const DOCTOR_LIMIT: Duration = Duration::from_secs(20);

/// The GPUs of this machine.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Gpus {
    /// Ordinals of the usable ones.
    pub(crate) usable: Vec<u32>,
    /// Why each other one is left out, as sentences for the user. Python's `LocalCluster` knows them by `no GPU is used: ` and `gpu:N is not used: `.
    pub(crate) left_out: Vec<String>,
}

impl Gpus {
    /// No usable GPU, for this reason.
    pub(crate) fn none(reason: &str) -> Self {
        Self { usable: Vec::new(), left_out: vec![format!("no GPU is used: {reason}")] }
    }
}

/// Asks the `doctor` of `program`. `None` if the machine has neither an NVIDIA GPU nor the driver's device files.
pub(crate) fn probe(program: &Path) -> Option<Gpus> {
    if !["/dev/nvidiactl", "/dev/dxg"].iter().any(|file| Path::new(file).exists()) {
        let reason = "the NVIDIA GPU has no driver here; install release 525 or later, or give this container the GPU";
        return has_nvidia_gpu(Path::new("/sys/bus/pci/devices")).then(|| Gpus::none(reason));
    }
    Some(
        report_of(program)
            .map_or_else(|reason| Gpus::none(&format!("`ringfleet doctor` failed: {reason}")), Doctor::gpus),
    )
}

/// Whether one of these PCI devices is a display controller by NVIDIA. Its data-centre GPUs have that class too.
fn has_nvidia_gpu(devices: &Path) -> bool {
    std::fs::read_dir(devices).into_iter().flatten().flatten().any(|device| {
        let read = |name| std::fs::read_to_string(device.path().join(name)).unwrap_or_default();
        read("vendor").trim() == "0x10de" && read("class").starts_with("0x03")
    })
}

/// The UUID of each visible GPU by device name. `None` if the `doctor` of `program` fails or sees no GPU.
pub(crate) fn gpu_uuids(program: &Path) -> Option<BTreeMap<String, String>> {
    let gpus = report_of(program).ok()?.gpus;
    (!gpus.is_empty()).then(|| gpus.into_iter().map(|gpu| (format!("gpu-{}", gpu.ordinal), gpu.uuid)).collect())
}

fn report_of(program: &Path) -> Result<Doctor, String> {
    let mut doctor = Command::new(program);
    doctor.args(["doctor", "-o", "json"]);
    ask_doctor(doctor, DOCTOR_LIMIT)
}

/// What `doctor` says, if it does within `limit`; a driver that hangs may keep it for ever.
fn ask_doctor(mut doctor: Command, limit: Duration) -> Result<Doctor, String> {
    let doctor = doctor.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = doctor.spawn().map_err(|error| format!("starting it: {error}"))?;
    let stdout = child.stdout.take();
    let (said, hear) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut text = Vec::new();
        let read = stdout.map_or(Ok(0), |mut stdout| stdout.read_to_end(&mut text));
        // Nobody listens any more when it was too late.
        let _ = said.send(read.map(|_| text));
    });
    let heard = hear.recv_timeout(limit);
    if heard.is_err() {
        // It has ended by itself otherwise.
        let _ = child.kill();
    }
    // What hangs in the driver ends whenever it can.
    std::thread::spawn(move || drop(child.wait()));
    let text = heard.map_err(|_| format!("no answer within {limit:?}; it was killed"))?;
    let text = text.map_err(|error| format!("reading its output: {error}"))?;
    serde_json::from_slice(&text).map_err(|error| format!("invalid report: {error}"))
}

/// The fields of doctor's report that the probe reads.
#[derive(Debug, Deserialize)]
struct Doctor {
    usable: Vec<u32>,
    findings: Vec<Finding>,
    #[serde(default)]
    gpus: Vec<GpuSeen>,
}

#[derive(Debug, Deserialize)]
struct Finding {
    what: String,
    state: String,
    seen: String,
    hint: String,
}

impl Doctor {
    fn gpus(self) -> Gpus {
        let is_gpu = |what: &str| what.strip_prefix("gpu ").is_some_and(|ordinal| ordinal.parse::<u32>().is_ok());
        let has_good_gpu = self.findings.iter().any(|finding| is_gpu(&finding.what) && finding.state == "ok");
        let reason = |Finding { what, seen, hint, .. }: &Finding| match what.as_str() {
            // Installing it would not help.
            "nvrtc" if !has_good_gpu => None,
            "driver" | "nvrtc" | "gpu" if self.usable.is_empty() => {
                Some(format!("no GPU is used: {what}: {seen}; {hint}"))
            }
            _ => {
                let ordinal: u32 = what.strip_prefix("gpu ")?.parse().ok()?;
                (!self.usable.contains(&ordinal)).then(|| format!("gpu:{ordinal} is not used: {hint}"))
            }
        };
        let left_out = self.findings.iter().filter(|finding| finding.state != "ok").filter_map(reason).collect();
        Gpus { usable: self.usable, left_out }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left_out(usable: &[u32], findings: &[[&str; 4]]) -> Vec<String> {
        let finding = |words: &[&str; 4]| {
            let [what, state, seen, hint] = words.map(str::to_owned);
            Finding { what, state, seen, hint }
        };
        Doctor { usable: usable.to_vec(), gpus: Vec::new(), findings: findings.iter().map(finding).collect() }
            .gpus()
            .left_out
    }

    #[test]
    fn a_gpu_that_is_left_out_has_its_reason() {
        let (good, optional) = (["gpu 0", "ok", "H200", ""], ["nvshmem", "absent", "not found", "optional"]);
        assert_eq!(
            left_out(&[0], &[good, optional, ["gpu 1", "warning", "P100", "too old"]]),
            ["gpu:1 is not used: too old"]
        );
        let old_compiler = ["nvrtc", "warning", "12.4", "version 13 is needed"];
        assert_eq!(
            left_out(&[], &[good, optional, old_compiler]),
            ["no GPU is used: nvrtc: 12.4; version 13 is needed"]
        );
        assert_eq!(
            left_out(&[], &[["gpu 0", "warning", "P100", "too old"], old_compiler]),
            ["gpu:0 is not used: too old"]
        );
    }

    #[test]
    fn a_gpu_without_a_driver_is_found_among_the_pci_devices() {
        let devices = tempfile::tempdir().expect("a folder");
        let add = |name: &str, vendor: &str, class: &str| {
            let device = devices.path().join(name);
            std::fs::create_dir(&device).expect("a folder");
            std::fs::write(device.join("vendor"), format!("{vendor}\n")).expect("written");
            std::fs::write(device.join("class"), format!("{class}\n")).expect("written");
            has_nvidia_gpu(devices.path())
        };
        assert!(!add("another vendor's GPU", "0x8086", "0x030000"));
        assert!(!add("an NVSwitch", "0x10de", "0x068000"));
        assert!(add("a T4", "0x10de", "0x030200"));
    }

    #[test]
    fn a_doctor_that_hangs_is_killed_and_one_that_says_nothing_of_use_is_told_of() {
        let shell = |script: &str| {
            let mut command = Command::new("/bin/sh");
            command.args(["-c", script]);
            command
        };
        let hangs = ask_doctor(shell("exec sleep 600"), Duration::from_millis(200)).expect_err("too late");
        assert!(hangs.contains("no answer within 200ms"), "{hangs}");
        let failed = ask_doctor(shell("echo broken; exit 1"), DOCTOR_LIMIT).expect_err("invalid report");
        assert!(failed.contains("invalid report"), "{failed}");
        assert_eq!(
            ask_doctor(shell("echo '{\"usable\": [0, 2], \"findings\": []}'; exit 1"), DOCTOR_LIMIT).map(Doctor::gpus),
            Ok(Gpus { usable: vec![0, 2], left_out: Vec::new() })
        );
    }
}
