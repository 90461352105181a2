//! `montecarlo.stream`: one of the actors that share each job's samples.

use ringfleet_actor::prelude::*;
use ringfleet_actor::reduction::{Reduction, reduction};

use super::samples::{Contract, Loss, SUMS, paths, scenario};

/// The jobs of one run.
pub const JOBS_MAX: usize = 512;
/// The code of the fault for a job that is out of order or has no batches.
pub const BAD_JOB: u16 = 1;

/// Work for every stream. Each queues its jobs, so a replay may deliver them all at once.
#[message]
#[derive(Debug, Default, PartialEq)]
pub struct Job {
    /// The Philox key.
    pub seed: [u32; 2],
    /// Its number, from 0.
    pub index: u32,
    /// A word of the Philox counter. Jobs with the same one draw the same numbers.
    pub sequence: u32,
    /// The streams have the keys `0..streams`.
    pub streams: u32,
    /// The invocations of each stream.
    pub batches: u32,
    /// The iterations of each invocation.
    pub iterations: u32,
    /// The option to price. If it has no steps, the job samples `loss`.
    pub contract: Contract,
    /// The loss to sample.
    pub loss: Loss,
}

/// The sums over a job's samples, as [`paths`] and [`scenario`] list them.
#[reduction]
#[derive(Debug, Default, PartialEq)]
pub struct Sums {
    /// The values.
    #[reduce(sum)]
    pub of: [f64; SUMS],
}

/// From a stream to itself: run the next batch.
#[message]
pub struct NextBatch {}

/// Asks for [`JobStatus`].
#[message]
pub struct JobAsked {
    /// The job.
    pub index: u32,
}

/// How far a stream is.
#[message]
#[derive(Debug)]
pub struct JobStatus {
    /// The sums of all streams, if the job is done.
    pub sums: Sums,
    /// The batches that it has run, plus the jobs that are done.
    pub steps: u64,
}

/// A stream of samples.
#[actor(name = "montecarlo.stream", width = block, max_sends = 1)]
pub struct Stream {
    totals: Reduction<Sums>,
    /// Its share of the current job.
    own: Sums,
    results: [Sums; JOBS_MAX],
    jobs: [Job; JOBS_MAX],
    steps: u64,
    queued: u32,
    batch: u32,
}

#[handlers]
impl Stream {
    fn on_job(&mut self, m: &Job, ctx: &mut Ctx) {
        if m.index != self.queued || m.batches == 0 {
            ctx.fail(BAD_JOB)
        }
        self.jobs[m.index as usize] = *m;
        self.queued += 1;
        if self.done() == m.index {
            ctx.tell(Stream::at(ctx.key()), &NextBatch {});
        }
    }

    fn on_next_batch(&mut self, _m: &NextBatch, ctx: &mut Ctx) {
        let index = self.done() as usize;
        let sums = Self::sample(&self.jobs[index], self.batch, ctx.key() as u32);
        for at in 0..SUMS {
            self.own.of[at] += sums[at];
        }
        self.batch += 1;
        self.steps += 1;
        if self.batch < self.jobs[index].batches {
            ctx.tell(Stream::at(ctx.key()), &NextBatch {});
        } else {
            self.totals.contribute(self.jobs[index].streams, &self.own, ctx);
        }
    }

    #[completes(totals)]
    fn finished(&mut self, sums: &Sums, ctx: &mut Ctx) {
        let done = self.done();
        self.results[done as usize - 1] = *sums;
        self.own.of = [0.0; SUMS];
        self.batch = 0;
        self.steps += 1;
        if done < self.queued {
            ctx.tell(Stream::at(ctx.key()), &NextBatch {});
        }
    }

    fn on_job_asked(&mut self, m: &JobAsked, ctx: &mut Ctx) {
        let sums = self.results[m.index as usize % JOBS_MAX];
        ctx.reply(&JobStatus { sums, steps: self.steps })
    }

    fn done(&self) -> u32 {
        self.totals.round() as u32 - self.totals.is_waiting() as u32
    }

    /// The sums of one batch.
    fn sample(job: &Job, batch: u32, stream: u32) -> [f64; SUMS] {
        let first = batch * job.iterations;
        let (mut s0, mut s1, mut s2, mut s3) = (0.0_f64, 0.0_f64, 0.0_f64, 0.0_f64);
        let (mut s4, mut s5, mut s6, mut s7) = (0.0_f64, 0.0_f64, 0.0_f64, 0.0_f64);
        let (mut s8, mut s9, mut s10, mut s11) = (0.0_f64, 0.0_f64, 0.0_f64, 0.0_f64);
        let (mut s12, mut s13, mut s14, mut s15) = (0.0_f64, 0.0_f64, 0.0_f64, 0.0_f64);
        for i in par(0..job.iterations as usize) {
            let counter = [first + i as u32, stream, job.sequence];
            let sums = if job.contract.steps == 0 {
                scenario(&job.loss, counter, job.seed)
            } else {
                paths(&job.contract, counter, job.seed)
            };
            s0 += sums[0] as f64;
            s1 += sums[1] as f64;
            s2 += sums[2] as f64;
            s3 += sums[3] as f64;
            s4 += sums[4] as f64;
            s5 += sums[5] as f64;
            s6 += sums[6] as f64;
            s7 += sums[7] as f64;
            s8 += sums[8] as f64;
            s9 += sums[9] as f64;
            s10 += sums[10] as f64;
            s11 += sums[11] as f64;
            s12 += sums[12] as f64;
            s13 += sums[13] as f64;
            s14 += sums[14] as f64;
            s15 += sums[15] as f64;
        }
        [s0, s1, s2, s3, s4, s5, s6, s7, s8, s9, s10, s11, s12, s13, s14, s15]
    }
}
