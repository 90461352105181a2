//! The checks of a demonstration, each told as it is made.

use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};

/// What was checked and what did not hold.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    failed: Vec<String>,
}

impl Checks {
    /// Says whether it holds, and why not.
    pub(crate) fn check(&mut self, what: &str, holds: bool, why: impl FnOnce() -> String) {
        if holds {
            out::say(format_args!("  ok      {what}"));
        } else {
            let why = why();
            out::say(format_args!("  FAILED  {what}: {why}"));
            self.failed.push(format!("{what}: {why}"));
        }
    }

    /// Whether none has failed so far.
    pub(crate) fn all_held(&self) -> bool {
        self.failed.is_empty()
    }

    /// Fails if any check did.
    pub(crate) fn conclude(self) -> CtlResult {
        match self.failed.first() {
            None => {
                out::say("all checks passed");
                Ok(())
            }
            Some(first) => {
                let cause = format!("{} checks failed; first: {first}", self.failed.len());
                Err(CtlError::failed("demo", cause))
            }
        }
    }
}
