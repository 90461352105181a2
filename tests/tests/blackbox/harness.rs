//! Short runs of the fault harness; longer ones by `cargo run -p ringfleet-tests --bin faults` (docs/internals/testing.md).
//! They run one at a time, because each takes the machine's network and cgroups.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use ringfleet_tests::faults::{self, Options, plan::Severity};

use crate::support::{BINARY, run};

/// How long faults begin in one run.
const SPAN: Duration = Duration::from_secs(12);

/// Held by the test that runs.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

#[test]
#[ignore = "full tier: faults"]
fn full_faults_gentle_faults_change_nothing() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    run(async |env| -> Result<()> {
        faults::run(&env, BINARY, &Options { require_all: true, ..Options::new(1, Severity::Gentle, SPAN) }).await?;
        Ok(())
    });
}

#[test]
#[ignore = "full tier: faults"]
fn full_faults_harsh_faults_lose_what_is_reported_and_nothing_else() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    run(async |env| -> Result<()> {
        faults::run(&env, BINARY, &Options { require_all: true, ..Options::new(2, Severity::Harsh, SPAN) }).await?;
        Ok(())
    });
}

/// Also: a coordinator that cannot write ends and says why, and nothing that it had acknowledged is gone; a node that has no room for its log
/// goes on, and one whose lease ends handles nothing more; who is killed for want of memory is declared lost and comes back.
#[test]
#[ignore = "full tier: faults"]
fn full_faults_each_fault_by_itself_does_what_it_should_and_loses_nothing_silently() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    run(async |env| -> Result<()> {
        let options = Options { each: true, require_all: true, ..Options::new(3, Severity::Harsh, SPAN) };
        faults::run(&env, BINARY, &options).await?;
        Ok(())
    });
}
