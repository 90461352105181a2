//! The valuation of a book, as a sequence of jobs. It does not care who runs them.

use super::book::{Book, POSITIONS_MAX};
use super::pricing;
use super::risk::{self, Search};
use super::samples::{Contract, Loss, PAIRS};
use super::statistics::Estimate;
use super::stream::{JOBS_MAX, Job, Sums};

/// The Philox blocks of one invocation: some milliseconds on a CPU.
const BATCH_BLOCKS: u32 = 1 << 16;
/// The paths of one stream for one job: each iteration has its own 32-bit counter.
pub const STREAM_PATHS_MAX: u64 = 1 << 31;

const _: () = assert!(POSITIONS_MAX + risk::JOBS <= JOBS_MAX);

/// Everything beside the book that the results depend on.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The Philox key.
    pub seed: u64,
    /// The least number of paths for each option, and of scenarios.
    pub paths: u64,
    /// The actors that share them.
    pub streams: u32,
    /// The horizon of the risk, in trading days.
    pub days: f64,
    /// The level of the value at risk, above 0.5 and below 1.
    pub confidence: f64,
}

/// The value of one unit of a position, and its derivatives by the spot, the volatility, the rate and time in years.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[allow(missing_docs, reason = "the usual names")]
pub struct Priced {
    pub price: Estimate,
    pub delta: Estimate,
    pub gamma: Estimate,
    pub vega: Estimate,
    pub rho: Estimate,
    pub theta: Estimate,
    /// How many times the paths plain sampling would need for the same error of the price.
    pub variance_ratio: f64,
}

/// The losses of a book. The errors are those of sampling scenarios, given the Greeks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Risk {
    /// The loss that is not exceeded at the level of confidence.
    pub value_at_risk: Estimate,
    /// The mean of the losses beyond it.
    pub expected_shortfall: Estimate,
    /// How many times the scenarios plain sampling would need for the same error.
    pub variance_ratio: f64,
}

/// A valuation in progress: run [`Valuation::next_job`] and [`Valuation::record`] its sums, until there is none.
#[derive(Clone, Debug)]
pub struct Valuation {
    /// The book.
    pub book: Book,
    /// The settings.
    pub settings: Settings,
    /// The positions that are done.
    pub priced: Vec<Priced>,
    /// The risk, once all is done.
    pub risk: Option<Risk>,
    /// The jobs that are done, with their sums.
    pub finished: Vec<(Job, Sums)>,
    search: Option<Search>,
}

impl Settings {
    /// The first job of a run, if it prices this contract.
    #[must_use]
    pub fn pricing_job(&self, contract: Contract) -> Job {
        Job { contract, ..self.job(2 * PAIRS, contract.steps) }
    }

    /// The first job of a run, if it samples this loss.
    #[must_use]
    pub fn risk_job(&self, loss: &Loss) -> Job {
        Job { loss: *loss, ..self.job(1, loss.blocks) }
    }

    /// A job with so many paths and Philox blocks in each iteration.
    fn job(&self, paths: u32, blocks: u32) -> Job {
        let of_stream = self.paths.div_ceil(u64::from(paths) * u64::from(self.streams)).min(STREAM_PATHS_MAX) as u32;
        let batches = of_stream.div_ceil(BATCH_BLOCKS / blocks);
        let seed = [self.seed as u32, (self.seed >> 32) as u32];
        Job { seed, streams: self.streams, batches, iterations: of_stream.div_ceil(batches), ..Job::default() }
    }
}

impl Job {
    /// The iterations of all streams.
    #[must_use]
    pub fn total_iterations(&self) -> u64 {
        u64::from(self.streams) * u64::from(self.batches) * u64::from(self.iterations)
    }

    /// Its paths or scenarios.
    #[must_use]
    pub fn paths(&self) -> u64 {
        self.total_iterations() * if self.contract.steps == 0 { 1 } else { 2 * u64::from(PAIRS) }
    }
}

impl Valuation {
    /// Nothing is simulated yet.
    #[must_use]
    pub fn new(book: Book, settings: Settings) -> Self {
        let mut valuation = Self { book, settings, priced: Vec::new(), risk: None, finished: Vec::new(), search: None };
        valuation.take_exact_steps();
        valuation
    }

    /// The jobs of the whole valuation, at most.
    #[must_use]
    pub fn jobs(&self) -> usize {
        self.book.positions.iter().filter(|position| position.option.is_some()).count() + risk::JOBS
    }

    /// What to run next.
    #[must_use]
    pub fn next_job(&self) -> Option<Job> {
        let job = match self.book.positions.get(self.priced.len()) {
            Some(position) => {
                let spot = self.book.underlyings[position.underlying].spot;
                self.settings.pricing_job(pricing::contract(&position.option?, spot))
            }
            None => self.settings.risk_job(&self.search.as_ref()?.model()),
        };
        Some(Job { index: self.finished.len() as u32, sequence: self.priced.len() as u32, ..job })
    }

    /// Takes the sums of [`Valuation::next_job`].
    pub fn record(&mut self, job: &Job, sums: &Sums) {
        self.finished.push((*job, *sums));
        if let Some(search) = &mut self.search {
            self.risk = search.record(sums, job.paths() as f64);
            self.search.take_if(|_| self.risk.is_some());
        } else if let Some(position) = self.book.positions.get(self.priced.len())
            && let Some(terms) = &position.option
        {
            let spot = self.book.underlyings[position.underlying].spot;
            self.priced.push(pricing::priced(terms, spot, sums, 0.5 * job.paths() as f64));
            self.take_exact_steps();
        }
    }

    /// The value of the positions that are done.
    #[must_use]
    pub fn value(&self) -> Estimate {
        let values = self.book.positions.iter().zip(&self.priced).map(|(held, it)| it.price.times(held.quantity));
        let (value, variance) = values.fold((0.0, 0.0), |sums, it| (sums.0 + it.value, sums.1 + it.error * it.error));
        Estimate { value, error: f64::sqrt(variance) }
    }

    /// Goes on up to the next thing that needs a job.
    fn take_exact_steps(&mut self) {
        while let Some(position) = self.book.positions.get(self.priced.len()) {
            if position.option.is_some() {
                return;
            }
            let price = Estimate::exact(self.book.underlyings[position.underlying].spot);
            self.priced.push(Priced { price, delta: Estimate::exact(1.0), variance_ratio: 1.0, ..Priced::default() });
        }
        match Search::new(&self.book, &self.priced, self.settings.days, self.settings.confidence) {
            Ok(search) => self.search = Some(search),
            Err(loss) => {
                let loss = Estimate::exact(loss);
                self.risk = Some(Risk { value_at_risk: loss, expected_shortfall: loss, variance_ratio: 1.0 });
            }
        }
    }
}
