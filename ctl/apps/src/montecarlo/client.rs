//! Runs jobs on the streams.

use ringfleet_actor::AnyActor;
use ringfleet_app_actors::montecarlo::stream::{Job, JobAsked, JobStatus, Stream, Sums};
use ringfleet_config::error::CtlResult;

use crate::driver::Stage;
use crate::driver::wide::{ask_until, dense_set, tell};

pub(super) fn sets(streams: u32) -> String {
    dense_set(Stream::TYPE_NAME, streams.into(), streams.into())
}

/// The one client of a set of streams.
#[derive(Default)]
pub(super) struct Runner {
    /// What [`JobStatus::steps`] is once all jobs so far are done.
    steps: u64,
}

impl Runner {
    /// Runs the next job, and waits for its sums.
    pub(super) async fn run(&mut self, stage: &Stage<'_>, job: &Job) -> CtlResult<Sums> {
        for key in 0..job.streams {
            tell::<Stream, _>(stage, key.into(), job).await?;
        }
        self.steps += u64::from(job.batches) + 1;
        let question = JobAsked { index: job.index };
        Ok(ask_until::<Stream, _, JobStatus>(stage, 0, &question, self.steps, |status| status.steps).await?.sums)
    }
}

/// Where two sums first differ in their bits.
pub(super) fn difference(ours: &Sums, reference: &Sums) -> Option<String> {
    let at = ours.of.iter().zip(reference.of).position(|(a, b)| a.to_bits() != b.to_bits())?;
    Some(format!("sum {at} is {:e} instead of {:e}", ours.of[at], reference.of[at]))
}
