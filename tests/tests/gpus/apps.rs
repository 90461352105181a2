//! The actors of `kernels/apps` on one GPU. `bench app` and `demo` fail unless they give the bits of their serial references.

use std::process::Command;

use crate::{binary, emulated};

fn bench(arguments: &str) {
    let output =
        Command::new(binary()).args(["bench", "app", "--devices", "gpu:0"]).args(arguments.split(' ')).output();
    let output = output.expect("it starts");
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs a GPU"]
fn tiles_have_the_bits_of_the_reference_on_a_gpu() {
    bench(&format!("wavesim --side {} --steps {}", emulated::sized(1000, 160), emulated::sized(400, 8)));
}

#[test]
#[ignore = "needs a GPU"]
fn cubes_have_the_bits_of_the_reference_on_a_gpu() {
    bench(&format!("wavesim --volume --side {} --steps {}", emulated::sized(100, 40), emulated::sized(100, 4)));
}

#[test]
#[ignore = "needs a GPU"]
fn shallow_water_has_the_bits_of_the_reference_on_a_gpu() {
    let scene = tempfile::NamedTempFile::new().expect("a file");
    let text = "equation: shallow-water\nmedium: -4000\nsize: [20, 140]\ndegrees: true\norigin: [40, 0]\nspacing: 1\n\
                duration: 2000\nbumps: [{at: [50, 127], radius: 2, height: 1}]\ngauges: [{name: a, at: [50, 129]}]\n";
    std::fs::write(&scene, text).expect("written");
    let arguments = "demo --app wavesim --devices gpu:0 --nodes 1 --coordinators 1 --volatile --input";
    let output = Command::new(binary()).args(arguments.split(' ')).arg(scene.path()).output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs a GPU"]
fn streams_have_the_bits_of_the_reference_on_a_gpu() {
    for effect in ["denoise", "separate"] {
        bench(&format!("audio --effect {effect} --streams {} --blocks 1 --repeats 2", emulated::sized(512, 3)));
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_waves_and_sound_on_an_emulated_gpu() {
    let tests = [
        "tiles_have_the_bits_of_the_reference_on_a_gpu",
        "cubes_have_the_bits_of_the_reference_on_a_gpu",
        "shallow_water_has_the_bits_of_the_reference_on_a_gpu",
        "streams_have_the_bits_of_the_reference_on_a_gpu",
    ];
    emulated::run(1, module_path!(), &tests);
}

#[test]
#[ignore = "needs a GPU"]
fn samples_have_the_bits_of_the_reference_on_a_gpu() {
    bench(&format!("montecarlo --numbers {} --streams {}", emulated::sized(1 << 25, 1 << 14), emulated::sized(100, 6)));
}

/// The demo runs every phase of the ranges, and the forest.
#[test]
#[ignore = "needs a GPU"]
fn ranges_have_the_bits_of_the_reference_on_a_gpu() {
    let (edges, vertices) = (tempfile::NamedTempFile::new().expect("a file"), emulated::sized(40_000, 400));
    // Vertex 0 is a hub in both directions.
    let lines = (1..vertices).map(|at| format!("{at} {} 0.{at}\n{} 0 1\n0 {} 2\n", at * at % 397, at / 2, at / 3));
    std::fs::write(&edges, lines.collect::<String>()).expect("written");
    let arguments = "demo --app graph --devices gpu:0 --nodes 1 --coordinators 1 --volatile --edges";
    let output = Command::new(binary()).args(arguments.split(' ')).arg(edges.path()).output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_samples_and_graphs_on_an_emulated_gpu() {
    let tests = ["samples_have_the_bits_of_the_reference_on_a_gpu", "ranges_have_the_bits_of_the_reference_on_a_gpu"];
    emulated::run(1, module_path!(), &tests);
}

fn demonstrate(app: &str, input: &str) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, input).expect("written");
    let arguments = format!("demo --app {app} --devices gpu:0 --nodes 1 --coordinators 1 --volatile --input");
    let output = Command::new(binary()).args(arguments.split(' ')).arg(file.path()).output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs a GPU"]
fn cases_have_the_results_of_the_reference_on_a_gpu() {
    let events = emulated::sized(100_000, 600);
    // Later events have other activities and longer waits, which the learnt model reports.
    let row = |at: u64| {
        let (case, year) = (at * at % (events / 6 + 1), 1970 + at * at * 999 / (events * events));
        format!("{case},a{},{year}-01-01\n", at * 7 % 11 * at / events)
    };
    let rows = String::from_iter((0..events).map(row));
    demonstrate("procint", &format!("case,activity,time\n{rows}"));
}

#[test]
#[ignore = "needs a GPU"]
fn a_ledger_has_the_findings_of_the_reference_on_a_gpu() {
    let entry = |at: u64| {
        let (head, cents) = (format!("{at},2026-03-{:02}", 1 + at % 28), 50_000 * (1 + at % 3));
        format!("{head},a{},{cents}\n{head},a{},-{}\n", at * at % 5, at / 3 % 4, cents + u64::from(at == 7))
    };
    let rows = String::from_iter((0..emulated::sized(50_000, 500)).map(entry));
    demonstrate("accnet", &format!("entry,date,account,cents\n{rows}"));
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_cases_and_ledgers_on_an_emulated_gpu() {
    let tests =
        ["cases_have_the_results_of_the_reference_on_a_gpu", "a_ledger_has_the_findings_of_the_reference_on_a_gpu"];
    emulated::run(1, module_path!(), &tests);
}
