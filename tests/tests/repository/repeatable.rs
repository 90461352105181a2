//! Tests take their random inputs from the seed of the run (`kernels/seed`), and set no tight bound on real time.

use crate::text::{Source, Token, files};

/// The mechanism itself, and code that only the full tier's `pipeline` builds.
const EXEMPT: &[&str] = &["kernels/seed/", "ctl/rpc/", "tests/tests/pipeline/"];
/// Names that draw from the system's generator, or from a seed that the environment cannot change.
const UNSEEDED: &[&str] = &["ProptestConfig", "RngSeed", "TestRunner", "check_random", "check_pct"];
/// Tests between real processes. Their `Env` draws from the system's generator.
const REAL_PROCESSES: &[&str] = &["tests/tests/blackbox/", "tests/tests/gpus/", "tests/src/bank.rs"];
/// Tests that may bound a duration: the simulator has no real time, and the tests of a GPU measure that hardware.
const MAY_BOUND_TIME: &[&str] = &["tests/sim/", "node/gpu/tests/cuda"];
/// A bound of at least so many seconds only turns a hang into a failure.
const HANG_SECONDS: u64 = 20;

fn begins(tokens: &[Token], pattern: &str) -> bool {
    pattern.split(' ').enumerate().all(|(at, text)| tokens.get(at).is_some_and(|token| token.text == text))
}

/// Whether the tokens begin with an upper bound on time that is a literal below [`HANG_SECONDS`].
fn is_tight_bound(tokens: &[Token]) -> bool {
    let Some(rest) = tokens.split_first().filter(|(first, _)| first.text == "<").map(|(_, rest)| rest) else {
        return false;
    };
    let rest = &rest[usize::from(begins(rest, "="))..];
    let number = rest.get(5).and_then(|token| token.text.replace('_', "").parse::<u64>().ok());
    [("secs", 1), ("millis", 1000), ("micros", 1_000_000)].iter().any(|(unit, per_second)| {
        begins(rest, &format!("Duration : : from_{unit} (")) && number.is_some_and(|it| it < HANG_SECONDS * per_second)
    })
}

/// Whether the tokens begin with an assertion whose condition has such a bound.
fn asserts_a_tight_bound(tokens: &[Token]) -> bool {
    if !begins(tokens, "assert ! (") && !begins(tokens, "ensure ! (") {
        return false;
    }
    let mut depth = 0;
    let mut condition = (2..tokens.len()).take_while(|&at| {
        depth += i32::from(tokens[at].text == "(") - i32::from(tokens[at].text == ")");
        depth > 1 || depth == 1 && tokens[at].text != ","
    });
    condition.any(|at| is_tight_bound(&tokens[at..]))
}

fn faults(source: &Source) -> Vec<String> {
    let is_in = |folders: &[&str]| folders.iter().any(|folder| source.path.starts_with(folder));
    if is_in(EXEMPT) {
        return Vec::new();
    }
    let (tokens, mut found) = (source.tokens(), Vec::new());
    let has_real_clock =
        tokens.iter().any(|token| ["run_tokio", "SystemClock", "elapsed"].contains(&token.text.as_str()));
    let is_timed = source.is_test() && !is_in(MAY_BOUND_TIME) && (has_real_clock || is_in(REAL_PROCESSES));
    let mut is_virtual = false;
    for at in 0..tokens.len() {
        let (rest, mut report) =
            (&tokens[at..], |what: &str| found.push(format!("{}:{}: {what}", source.path, tokens[at].line)));
        is_virtual = rest[0].text != "fn" && (is_virtual || rest[0].text.ends_with("virtual_time"));
        if begins(rest, "proptest !") && !begins(&rest[2..], "{ # ! [ proptest_config ( ringfleet_seed : : cases !") {
            report("begin the block with #![proptest_config(ringfleet_seed::cases!(..))]");
        }
        if begins(rest, "bolero : :") {
            report("use ringfleet_seed::fuzz!, because bolero's inputs have no fixed seed");
        }
        if UNSEEDED.contains(&rest[0].text.as_str()) || is_in(REAL_PROCESSES) && begins(rest, "env . random_below") {
            report("take the seed from ringfleet_seed");
        }
        if is_timed && !is_virtual && asserts_a_tight_bound(rest) {
            report("a bound on real time; count work, or use ringfleet_virtual_time");
        }
    }
    found
}

#[test]
fn every_random_input_is_seeded_and_no_test_asserts_a_short_real_duration() {
    let found: Vec<_> = files(".rs").iter().flat_map(faults).collect();
    assert!(found.is_empty(), "\n  {}", found.join("\n  "));
}

#[test]
fn contrast_each_unrepeatable_form_is_found_and_its_replacement_is_not() {
    const TEST: &str = "node/tests/a.rs";
    for (path, bad, good, words) in [
        (
            TEST,
            "proptest! { fn f() {} }",
            "proptest! { #![proptest_config(ringfleet_seed::cases!(5))] }",
            "begin the block",
        ),
        (TEST, "fn f() { proptest!(|(a in 0..3)| {}) }", "use proptest::prelude::*;", "begin the block"),
        (TEST, "fn f() { TestRunner::default() }", "// TestRunner", "take the seed"),
        ("node/src/a.rs", "fn f() { bolero::check!() }", "fn f() { ringfleet_seed::fuzz!() }", "fuzz!"),
        ("tests/tests/blackbox/a.rs", "fn f() { env.random_below(3) }", "fn f() { rng.below(3) }", "take the seed"),
        (
            TEST,
            "fn f() { assert!(began.elapsed() <= Duration::from_millis(1_500)) }",
            "fn f() { assert!(began.elapsed() < Duration::from_secs(60)); while a < Duration::from_secs(1) {} }",
            "real time",
        ),
        (
            "tests/tests/blackbox/a.rs",
            "fn e() { run_in_virtual_time() } fn f() { ensure!(took < Duration::from_secs(2), \"slow\") }",
            "fn f() { run_in_virtual_time(); ensure!(took < Duration::from_secs(2), \"slow\") }",
            "real time",
        ),
    ] {
        let found = faults(&Source::fabricated(path, bad));
        assert!(matches!(&found[..], [one] if one.contains(words)), "{bad}: {found:?}");
        assert_eq!(faults(&Source::fabricated(path, good)), [""; 0]);
    }
}
