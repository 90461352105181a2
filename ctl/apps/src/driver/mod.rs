//! What the demo needs from an application, and the helpers that the applications' drivers share.

pub(crate) mod ask;
pub(crate) mod checks;
pub(crate) mod dialect;
pub(crate) mod dice;
pub(crate) mod feed;
pub(crate) mod half_way;
pub(crate) mod input;
pub(crate) mod output;
pub(crate) mod plot;
pub(crate) mod progress;
pub(crate) mod reading;
pub(crate) mod source;
pub(crate) mod stream;
pub(crate) mod subscriber;
mod survey;
pub(crate) mod wide;

use std::time::Duration;

use ringfleet_client::{Client, Session};
use ringfleet_config::error::CtlResult;
use ringfleet_env::Env;
use ringfleet_gateway::console::Page;

use crate::driver::checks::Checks;
use crate::driver::half_way::HalfWay;
use crate::driver::output::{Csv, Written};
use crate::driver::progress::Progress;

/// What an application works with while it runs.
#[derive(Clone, Copy)]
pub struct Stage<'a> {
    /// Time and tasks.
    pub env: &'a Env,
    /// The session that tells and asks.
    pub session: &'a Session,
    /// An operator's client, to put tables.
    pub operator: &'a Client,
    /// Where it says how far it is.
    pub progress: &'a Progress,
    /// Where it waits for what happens half-way.
    pub half_way: &'a HalfWay,
    /// How long the stream takes at least, if it must leave time for something.
    pub span_min: Option<Duration>,
}

/// An application. Its input has been read, as far as that finds errors: a wrong one should not start a cluster.
pub(crate) trait Application {
    /// What is known when it has run: what its results are judged by.
    type Told;

    /// The name of the document of its actor sets, and its text.
    const SETS: (&'static str, &'static str);
    /// What its progress counts, in the plural.
    const UNIT: &'static str;

    /// The manifests, if they depend on the input.
    fn sets(&self) -> String {
        Self::SETS.1.to_owned()
    }

    /// How many of them there will be.
    fn units(&self) -> u64;

    /// Writes its rows as they were understood, for `--dry-run`. Not every input has rows.
    fn write_input(&mut self, _csv: &mut Csv<'_>) -> Written {
        Ok(())
    }

    /// Runs it. Half-way calls [`HalfWay::reach`], and before it ends waits for [`HalfWay::wait_done`].
    async fn run(self, stage: &Stage<'_>) -> CtlResult<Self::Told>;

    /// One line on what was told.
    fn summary(told: &Self::Told, took: Duration) -> String;

    /// Asks for the results when nothing is in flight, prints them, and checks them against another computation.
    async fn judge(told: Self::Told, stage: &Stage<'_>, checks: &mut Checks) -> CtlResult;
}

/// An application with a page in the console, for `--serve`. `ctl/console/src/apps` has the pages.
pub(crate) trait Served: Application {
    /// How long its input is spread out by default.
    const SPAN: Duration = Duration::from_secs(60);

    /// The page's data. Fails if the page cannot show this input.
    fn page(&self) -> CtlResult<Page>;

    /// What must be done before the page is opened.
    async fn prepare(&self, _stage: &Stage<'_>) -> CtlResult {
        Ok(())
    }

    /// Streams the input, while the page is open.
    async fn feed(self, stage: &Stage<'_>) -> CtlResult;
}
