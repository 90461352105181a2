use ringfleet_actor::TypeRegistry;
use ringfleet_actor::testing::TestRuntime;

use super::book::{Book, Position, Terms, Underlying, calibrate};
use super::risk::Search;
use super::stream::{JobAsked, JobStatus, Stream};
use super::valuation::{Priced, Settings, Valuation};
use super::{Estimate, samples, serial, statistics};

const CALL: Terms =
    Terms { is_call: true, strike: 100.0, years: 1.0, fixings: 1, volatility: 0.2, rate: 0.05, dividend: 0.0 };
const SETTINGS: Settings = Settings { seed: 7, paths: 20_000, streams: 3, days: 10.0, confidence: 0.99 };

/// Positions in two underlyings at 100, as `(underlying, quantity, option)`.
fn book(positions: &[(usize, f64, Option<Terms>)]) -> Book {
    let underlying = |volatility| Underlying { name: String::new(), spot: 100.0, volatility };
    let position = |&(underlying, quantity, option)| Position { name: String::new(), underlying, quantity, option };
    Book {
        underlyings: vec![underlying(0.2), underlying(0.3)],
        correlations: vec![vec![1.0, 0.5], vec![0.5, 1.0]],
        positions: positions.iter().map(position).collect(),
    }
}

/// Runs the first `jobs` jobs serially.
fn valued(book: Book, settings: Settings, jobs: usize) -> Valuation {
    let mut valuation = Valuation::new(book, settings);
    while let Some(job) = valuation.next_job().filter(|job| (job.index as usize) < jobs) {
        valuation.record(&job, &serial::sums(&job));
    }
    valuation
}

#[track_caller]
fn assert_covers(estimate: Estimate, exact: f64, share_max: f64) {
    assert!((estimate.value - exact).abs() < 4.0 * estimate.error, "{estimate:?} is not {exact}");
    assert!(estimate.error < share_max * exact.abs(), "{estimate:?} is too uncertain");
}

#[test]
fn the_streams_give_the_serial_bits_even_if_all_jobs_arrive_at_once() {
    let asian = Terms { is_call: false, strike: 80.0, fixings: 3, ..CALL };
    let positions = [(0, -5.0, Some(CALL)), (1, 2.0, None), (1, 3.0, Some(asian))];
    let valuation = valued(book(&positions), Settings { paths: 900, streams: 6, ..SETTINGS }, usize::MAX);
    let mut jobs: Vec<_> = valuation.finished.iter().map(|(job, _)| *job).collect();
    assert_eq!(jobs.len(), valuation.jobs());
    jobs[1].batches = 3;
    (jobs[2].iterations, jobs[2].batches) = (4200, 1);
    let mut runtime = TestRuntime::new(TypeRegistry::new(super::types()).expect("one type"));
    for stream in (0..6).rev() {
        jobs.iter().for_each(|job| runtime.tell(Stream::at(stream), job));
    }
    assert_eq!(runtime.failed, []);
    for job in &jobs {
        let status: JobStatus = runtime.request(Stream::at(4), &JobAsked { index: job.index }).expect("a reply");
        assert_eq!((status.steps, status.sums), (2 * jobs.len() as u64 + 2, serial::sums(job)), "job {}", job.index);
    }
}

#[test]
fn normal_numbers_invert_the_distribution_function() {
    for low in (0..23).map(|bit| 1 << bit).chain([0, 0x7f_ffff, 0x55_5555]) {
        let number = f64::from(samples::normal(low | 1 << 31).run().expect("no fault"));
        let tail = (f64::from(low) + 0.5) / f64::from(1 << 24);
        assert!((statistics::normal_cdf(number) / tail - 1.0).abs() < 2e-5, "{low}: {number}");
    }
}

/// The values are those of QuantLib 1.44.
#[test]
fn prices_and_greeks_cover_the_known_values() {
    let positions = [CALL, Terms { strike: 250.0, ..CALL }, Terms { fixings: 5, ..CALL }].map(|it| (0, 1.0, Some(it)));
    let [call, far, asian] = valued(book(&positions), SETTINGS, 3).priced[..] else { panic!("three positions") };
    assert_covers(call.price, 10.450_583_572, 0.003);
    assert_covers(call.delta, 0.636_830_651, 0.005);
    assert_covers(call.gamma, 0.018_762_017, 0.02);
    assert_covers(call.vega, 37.524_034_69, 0.02);
    assert_covers(call.rho, 53.232_481_55, 0.005);
    assert_covers(call.theta, -6.414_027_546, 0.02);
    assert_covers(far.price, 4.799_157_625e-5, 0.01);
    assert_covers(asian.price, 6.704_720_950, 0.001);
    assert!(call.variance_ratio > 10.0 && far.variance_ratio > 1e4 && asian.variance_ratio > 300.0);
}

#[test]
fn the_risk_of_a_linear_book_covers_the_normal_quantile() {
    let risk = valued(book(&[(0, 3.0, None), (1, -1.0, None)]), SETTINGS, usize::MAX).risk.expect("done");
    let deviation = ((60.0 * 60.0 - 60.0 * 30.0 + 30.0 * 30.0) * 10.0 / 252.0_f64).sqrt();
    assert_covers(risk.value_at_risk, 2.326_347_874 * deviation, 0.003);
    assert_covers(risk.expected_shortfall, 2.665_214_220 * deviation, 0.003);
    assert!(risk.variance_ratio > 20.0);
}

#[test]
fn the_risk_of_pure_gamma_covers_the_chi_squared_quantiles() {
    // Over a year, the first underlying has a standard deviation of 20.
    let priced = Priced { gamma: Estimate { value: 2.0 / 400.0, error: 0.0 }, ..Priced::default() };
    for (quantity, exact) in [(-1.0, 6.634_896_601), (1.0, -0.000_157_087_858)] {
        let mut search = Search::new(&book(&[(0, quantity, None)]), &[priced], 252.0, 0.99).expect("some risk");
        let step = |_| {
            let job = SETTINGS.risk_job(&search.model());
            search.record(&serial::sums(&job), job.paths() as f64)
        };
        assert_covers((0..super::risk::JOBS).find_map(step).expect("done").value_at_risk, exact, 0.05);
    }
}

#[test]
fn a_book_without_exposure_has_no_risk_and_no_jobs() {
    let valuation = Valuation::new(book(&[(0, 3.0, None), (0, -3.0, None)]), SETTINGS);
    assert_eq!((valuation.next_job(), valuation.risk.map(|risk| risk.value_at_risk.value)), (None, Some(0.0)));
}

#[test]
fn calibration_finds_volatilities_and_correlations() {
    let up_and_down = vec![1.0, 0.01_f64.exp(), 1.0, 0.01_f64.exp(), 1.0];
    let inverse = up_and_down.iter().map(|price| price.powi(-2)).collect();
    let (volatilities, correlations) = calibrate(&[up_and_down, inverse, vec![3.0; 5]]);
    let first = 0.01 * (252.0 * 4.0 / 3.0_f64).sqrt();
    let expected = [first, 2.0 * first, 0.0, 1.0, -1.0, 0.0];
    let found = [&volatilities[..], &correlations[0]].concat();
    assert!(found.iter().zip(expected).all(|(a, b)| (a - b).abs() < 1e-12), "{found:?}");
}
