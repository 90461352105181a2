//! Safe mode at a node's first start. Shell scripts stand in for the device processes.

use ringfleet_gpu::process::GpuConfig;

use super::*;

const FAILS_ITS_CHECK: &str = r#"printf '{"fault":{"cause":"failed_check","text":"2 + 2 gave 5"}}' >&0"#;
const LIMIT: Duration = Duration::from_secs(60);

/// What came of a first start.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// The setting that each start of `gpu-0` saw.
    starts: Vec<String>,
    suspects: BTreeMap<String, String>,
    error: Option<String>,
    /// What `/readyz` says.
    not_ready: String,
}

/// Starts a node until it gives up or `gpu-0`, which runs `script`, is suspect. Its `peers` never answer.
fn first_start(setting: &str, script: &str, peers: usize) -> Outcome {
    let state = tempfile::tempdir().expect("a folder");
    let seen = state.path().join("seen");
    // A start that is still under way would hold up the end of the runtime.
    let peer = format!("until [ -e {}/over ]; do sleep 0.05; done", state.path().display());
    let member = |at: usize| {
        let own = format!("echo ${} >>{}; {script}", safe_mode::VARIABLE, seen.display());
        let args = ["-c", if at == 0 { &own } else { &peer }].map(Into::into).into();
        let env = vec![(safe_mode::VARIABLE.into(), setting.into())];
        (format!("gpu-{at}"), Launch { program: "/bin/sh".into(), args, env, limit: LIMIT })
    };
    let config = DeviceConfig::Group { members: (0..=peers).map(member).collect(), wanted: GpuConfig::DEFAULT };
    let folder = state.path().to_owned();
    let main = |env: Env| async move {
        let types = TypeRegistry::new([]).expect("no types");
        let (mut devices, shared) =
            (Devices::new(&env, &[config], &types, Some(folder.clone())), Shared::new(&env, "n1"));
        let is_suspect = async {
            while shared.snapshot().device_health.suspect.is_empty() {
                env.sleep(Duration::from_millis(5)).await;
            }
        };
        let error = tokio::select! {
            started = devices.start(&shared) => Some(started.err().expect("no device works").to_string()),
            waited = env.timeout(LIMIT, is_suspect) => waited.map(|()| None).expect("it fails for good"),
        };
        std::fs::write(folder.join("over"), "").expect("written");
        (suspects(&env, &folder).expect("readable"), error, shared.not_ready().unwrap_or_default())
    };
    let (suspects, error, not_ready) = Env::run_tokio(1, main).expect("a runtime");
    let starts = std::fs::read_to_string(seen).unwrap_or_default().lines().map(str::to_owned).collect();
    Outcome { starts, suspects, error, not_ready }
}

#[test]
fn a_gpu_that_fails_its_first_check_is_tried_once_in_safe_mode_and_no_peer_is_blamed() {
    let why = "2 + 2 gave 5 (in safe mode because of: 2 + 2 gave 5)";
    let suspects = BTreeMap::from([("gpu-0".to_owned(), why.to_owned())]);
    let not_ready = format!("the node has not joined; suspect devices: gpu-0; gpu-0: {why}");
    let expected = Outcome { starts: vec!["auto".into(), "on".into()], suspects, error: None, not_ready };
    for peers in [0, 2] {
        assert_eq!(first_start("auto", FAILS_ITS_CHECK, peers), expected, "{peers} peers");
    }
}

#[test]
fn a_gpu_whose_linked_kernel_faults_is_told_so_and_tried_again_before_safe_mode() {
    let linked = r#"printf '{"fault":{"cause":"linked_kernel","text":"an illegal address"}}' >&0"#;
    let script = format!(
        "if [ \"${LINK_FAILURE_VARIABLE}\" = 'an illegal address' ]; then {FAILS_ITS_CHECK}; else {linked}; fi"
    );
    let outcome = first_start("auto", &script, 0);
    assert_eq!(outcome.starts, ["auto", "auto", "on"]);
    assert_eq!(outcome.suspects["gpu-0"], "2 + 2 gave 5 (in safe mode because of: 2 + 2 gave 5)");
}

#[test]
fn a_first_start_that_safe_mode_does_not_cover_ends_the_node() {
    for (setting, script, starts, cause) in [
        ("auto", "kill -9 $$", 1, "SIGKILL"),
        ("auto", r#"printf '{"fault":{"text":"out of memory"}}' >&0"#, 1, "out of memory"),
        ("off", FAILS_ITS_CHECK, 1, "2 + 2 gave 5"),
        ("yes", FAILS_ITS_CHECK, 0, "RINGFLEET_GPU_SAFE_MODE is `yes`; it can be auto, on or off"),
    ] {
        let outcome = first_start(setting, script, 0);
        let is_named = outcome.error.as_ref().is_some_and(|error| error.contains(cause));
        assert!(is_named && outcome.starts.len() == starts && outcome.suspects.is_empty(), "{outcome:?}");
    }
}
