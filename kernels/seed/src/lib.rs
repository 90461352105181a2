//! The seed of every test that draws random inputs: 0, or the number in `RINGFLEET_SEED`.
//!
//! | Kind of test | Use |
//! |---|---|
//! | proptest | `#![proptest_config(ringfleet_seed::cases!(200))]` |
//! | Fuzz target | [`fuzz!`] |
//! | A loop over seeds | [`seeds`] |
//! | Victims, pauses and other draws | [`Rng::seeded`] |
//!
//! Each prints the seed, and the test harness shows that line when the test fails.
//! The macros name proptest and bolero in their caller's crate, so that a crate builds only the one that it uses.

use std::ffi::OsStr;

const VARIABLE: &str = "RINGFLEET_SEED";

/// The seed of this run. Prints it.
///
/// # Panics
/// If the variable is not a number, so that a mistyped seed cannot pass as the default.
#[must_use]
pub fn seed() -> u64 {
    let seed = parse(std::env::var_os(VARIABLE).as_deref()).unwrap_or_else(|error| panic!("{error}"));
    println!("{VARIABLE}={seed}");
    seed
}

fn parse(value: Option<&OsStr>) -> Result<u64, String> {
    let Some(value) = value.filter(|value| !value.is_empty()) else { return Ok(0) };
    let number = value.to_str().and_then(|text| text.parse().ok());
    number.ok_or_else(|| format!("{VARIABLE} is {value:?}; it must be a whole number from 0 to {}", u64::MAX))
}

/// `count` consecutive seeds, from that of this run.
pub fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let first = seed();
    (0..count).map(move |at| first.wrapping_add(at))
}

/// SplitMix64. Its sequence does not change with the version of a dependency.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Starts from the seed of this run.
    #[must_use]
    pub fn seeded() -> Self {
        Self(seed())
    }

    /// The next number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`, or 0 if that is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.draw()) * u128::from(bound)) >> 64) as u64
    }

    /// An input of a fuzz target, of at most `max_len` bytes. Most are short, because a few changes get further into a decoder than many.
    pub fn plan(&mut self, max_len: usize) -> Vec<u8> {
        let longest = (8 << self.below(7)).min(max_len as u64);
        (0..self.below(longest + 1)).map(|_| self.draw().to_le_bytes()[0]).collect()
    }
}

/// The configuration of a `proptest!` block, with so many cases or proptest's default.
#[macro_export]
macro_rules! cases {
    ($($cases:expr)?) => {
        ::proptest::test_runner::Config {
            $(cases: $cases,)?
            rng_seed: ::proptest::test_runner::RngSeed::Fixed($crate::seed()),
            // A file of earlier failures would make one run depend on another.
            failure_persistence: None,
            ..::proptest::test_runner::Config::default()
        }
    };
}

/// Runs a fuzz target on so many seeded inputs, and then on its corpus.
///
/// With `BOLERO_RANDOM_ITERATIONS`, bolero adds unseeded inputs for 5 s, or for `BOLERO_RANDOM_TEST_TIME_MS`.
#[macro_export]
macro_rules! fuzz {
    (inputs: $inputs:expr, max_len: $max_len:expr, |$plan:ident| $body:expr) => {{
        #[allow(unused_mut, reason = "only some targets keep state")]
        let mut target = |$plan: &[u8]| $body;
        let mut rng = $crate::Rng::seeded();
        for _ in 0..$inputs {
            target(&rng.plan($max_len));
        }
        // bolero's time limit also covers the corpus, which a slow machine must not cut short.
        let is_fuzzing = ::std::env::var_os("BOLERO_RANDOM_ITERATIONS").is_some();
        let limit = if is_fuzzing { ::std::time::Duration::from_secs(5) } else { ::std::time::Duration::MAX };
        ::bolero::check!().with_test_time(limit).with_iterations(0).with_max_len($max_len).for_each(target)
    }};
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::process::Command;

    use super::*;

    #[test]
    fn the_sequence_is_that_of_splitmix64() {
        let mut rng = Rng(0);
        assert_eq!([rng.draw(), rng.draw()], [0xE220_A839_7B1D_CDAF, 0x6E78_9E6A_A1B9_65F4]);
    }

    #[test]
    fn plans_have_every_length_up_to_the_limit() {
        let mut rng = Rng::seeded();
        let lengths: BTreeSet<usize> = (0..2000).map(|_| rng.plan(12).len()).collect();
        assert_eq!(lengths, (0..=12).collect());
    }

    #[test]
    fn a_test_binary_prints_the_seed_that_it_takes_from_the_environment() {
        let run = |value: Option<&str>| {
            let mut test = Command::new(std::env::current_exe().unwrap());
            test.args(["plans_have_every_length", "--nocapture"]).env_remove(VARIABLE);
            let done = test.envs(value.map(|value| (VARIABLE, value))).output().unwrap();
            (done.status.success(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
        };
        for (value, passes, words) in [
            (None, true, "RINGFLEET_SEED=0\n"),
            (Some(""), true, "RINGFLEET_SEED=0\n"),
            (Some("42"), true, "RINGFLEET_SEED=42\n"),
            (Some("-1"), false, "RINGFLEET_SEED is \"-1\"; it must be a whole number"),
        ] {
            let (passed, text) = run(value);
            assert!(passed == passes && text.contains(words), "{value:?}: {text}");
        }
    }
}
