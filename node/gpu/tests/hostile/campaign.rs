//! Runs the conformance tests under fresh seeds. A seed is read when a kernel is launched, so each kernel is compiled only once.
//!
//! ```sh
//! RINGFLEET_CAMPAIGN_MINUTES=60 cargo test -p ringfleet-gpu --test on_gpu -- --ignored --nocapture full_emulator_campaign
//! ```

use std::hash::{BuildHasher, RandomState};

use ringfleet_abi::hash::mix64;
use ringfleet_env::{Clock, SystemClock};

use crate::emulated::{self, CHECKED, Run, SEED};

const MINUTES: &str = "RINGFLEET_CAMPAIGN_MINUTES";
/// Only tests with this text in their path take part.
const FILTER: &str = "RINGFLEET_CAMPAIGN_FILTER";
const NS_PER_MINUTE: f64 = 60e9;

/// Each conformance test in each setting in which the `emulator` part runs it.
fn cases() -> Vec<Run> {
    let filter = std::env::var(FILTER).unwrap_or_default();
    let each = |run: Run| run.tests.clone().into_iter().map(move |test| Run { tests: vec![test], ..run.clone() });
    let cases = emulated::planned("conformance::", "full_emulator").into_iter().flat_map(each);
    cases.filter(|case| case.tests[0].contains(&filter)).collect()
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_campaign() {
    let minutes: f64 = std::env::var(MINUTES).map_or(1.0, |text| text.parse().expect("a number of minutes"));
    // Checked, unless the environment says otherwise.
    let build = std::env::var(CHECKED.0).unwrap_or_else(|_| CHECKED.1.into());
    let first: u64 =
        std::env::var(SEED).map_or_else(|_| RandomState::new().hash_one(0) >> 24, |text| text.parse().expect("a seed"));
    let mut cases = cases();
    assert!(!cases.is_empty(), "{FILTER} leaves no test");
    // A short campaign gets a different sample each time.
    for at in 1..cases.len() {
        cases.swap(at, (mix64(first.wrapping_add(at as u64)) % (at as u64 + 1)) as usize);
    }
    println!("{} cases for {minutes} minutes, {build} builds, from {SEED}={first}", cases.len());

    let began_ns = SystemClock.monotonic_ns();
    let elapsed = || (SystemClock.monotonic_ns() - began_ns) as f64 / NS_PER_MINUTE;
    let (mut seeds, mut failures) = (0, Vec::new());
    for case in cases.iter().cycle() {
        let (mut case, seed) = (case.clone(), first.wrapping_add(seeds));
        case.variables.extend([(SEED.into(), seed.to_string()), (CHECKED.0.into(), build.clone())]);
        let result = case.try_run();
        seeds += 1;
        let verdict = if result.is_ok() { "ok" } else { "FAILED" };
        println!("{:6.1} min  seed {seed}  {verdict}  {} on {} GPUs", elapsed(), case.tests[0], case.gpus);
        if let Err(output) = result {
            println!("{output}");
            failures.push(case.command());
        }
        if elapsed() >= minutes {
            break;
        }
    }
    println!("{seeds} seeds in {:.1} minutes, {} failed", elapsed(), failures.len());
    assert!(failures.is_empty(), "to repeat the failures:\n{}", failures.join("\n"));
}
