//! The sample applications against outside libraries. Each script in `tests/oracles` runs the demo, and compares its files.

use std::path::Path;
use std::process::Command;

use crate::support::BINARY;

/// Runs a script with the `python3` on the `PATH`, which needs `tests/oracles/requirements.txt`. One also needs hledger.
fn oracle(script: &str) {
    oracle_of(script, Path::new(BINARY));
}

/// The same for a script that reads a file.
pub fn oracle_of(script: &str, file: &Path) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("oracles").join(script);
    let output = Command::new("python3").arg(script).arg(file).output().expect("python3 is installed");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{stdout}\n{stderr}");
}

#[test]
#[ignore = "full tier: oracles"]
fn waves_are_those_of_numpy_and_of_the_exact_solutions() {
    oracle("wavesim.py");
}

#[test]
#[ignore = "full tier: oracles"]
fn sound_is_that_of_scipy() {
    oracle("audio.py");
}

#[test]
#[ignore = "full tier: oracles"]
fn prices_and_greeks_are_those_of_quantlib() {
    oracle("montecarlo.py");
}

#[test]
#[ignore = "full tier: oracles"]
fn ranks_depths_and_components_are_those_of_scipy() {
    oracle("graph.py");
}

#[test]
#[ignore = "full tier: oracles"]
fn graphs_variants_and_conformance_are_those_of_pm4py() {
    oracle("procint.py");
}

#[test]
#[ignore = "full tier: oracles"]
fn balances_are_those_of_hledger_and_cycles_those_of_networkx() {
    oracle("accnet.py");
}

#[test]
#[ignore = "full tier: oracles"]
fn files_are_read_as_the_libraries_that_write_them_read_them() {
    oracle("readers.py");
}
