//! Many random schedules of larger parts of an agent and its devices. A seed repeats its schedules; where nothing can go on, shuttle says so.
//!
//! | module | what runs |
//! |---|---|
//! | [`device`] | the CPU device with its threads, and a driver that sleeps |
//! | [`pump`] | a pump with a thread, or in the agent's turns with the CPU device below it |
//! | [`untold_pump`] | the same pump, where an agent that hands something over believes that the pump has been told |
//! | [`hub`] | threads that start the processes of a group |
//! | [`quiet_hub`] | the same, where a change wakes one that waits and not all |
//!
//! Shuttle orders all atomics sequentially: what weaker orders do is loom's to find.

pub mod clock;
pub mod device;
pub mod hub;
pub mod pump;
pub mod quiet_hub;
pub(crate) mod sync;
pub mod untold_pump;

use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::{Config, MaxSteps, Runner};

/// Steps of one schedule; far more than one takes that ends.
const STEPS_MAX: usize = 2_000_000;
/// A worker's round in a build without optimisation.
const STACK_BYTES: usize = 512 << 10;

/// Runs `scenario` under so many schedules: half of them at random, half with few changes of the thread that goes first.
pub fn schedules(count: usize, scenario: impl Fn() + Send + Sync + Clone + 'static) {
    let config = || {
        let mut config = Config::new();
        config.stack_size = STACK_BYTES;
        config.max_steps = MaxSteps::FailAfter(STEPS_MAX);
        config.silence_warnings = true;
        config
    };
    let seed = ringfleet_seed::seed();
    Runner::new(RandomScheduler::new_from_seed(seed, count / 2), config()).run(scenario.clone());
    Runner::new(PctScheduler::new_from_seed(seed, PREEMPTIONS, count - count / 2), config()).run(scenario);
}

/// Changes of the thread that goes first, in the second half.
const PREEMPTIONS: usize = 3;
