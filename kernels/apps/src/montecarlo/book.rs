//! A book of positions under the Black-Scholes model.

use super::samples::FACTORS_MAX;

/// The positions of a book. The remaining jobs of a run are for its risk.
pub const POSITIONS_MAX: usize = 500;
/// The prices that an Asian option averages.
pub const FIXINGS_MAX: u32 = 1024;
/// The largest volatility times the root of the maturity. Beyond it, paths too rare to be sampled carry the price.
pub const SPREAD_MAX: f64 = 2.0;
/// The trading days of a year.
pub const TRADING_DAYS: f64 = 252.0;

/// Something that has a price.
#[derive(Clone, Debug, PartialEq)]
pub struct Underlying {
    /// Its name.
    pub name: String,
    /// Today's price.
    pub spot: f64,
    /// The standard deviation of its log return over a year, for the book's risk.
    pub volatility: f64,
}

/// A call or put on the average of `fixings` equally spaced prices, the last of them at maturity.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Terms {
    /// Whether it is a call.
    pub is_call: bool,
    /// The strike.
    pub strike: f64,
    /// The maturity.
    pub years: f64,
    /// 1 for a European option.
    pub fixings: u32,
    /// The volatility at which it is priced.
    pub volatility: f64,
    /// The continuous interest rate.
    pub rate: f64,
    /// The underlying's continuous yield: dividends, or the foreign interest rate.
    pub dividend: f64,
}

/// A holding.
#[derive(Clone, Debug, PartialEq)]
pub struct Position {
    /// Its name.
    pub name: String,
    /// An index of [`Book::underlyings`].
    pub underlying: usize,
    /// Negative if it is short.
    pub quantity: f64,
    /// `None` for the underlying itself.
    pub option: Option<Terms>,
}

/// Positions in at most [`FACTORS_MAX`] underlyings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Book {
    /// What the positions depend on.
    pub underlyings: Vec<Underlying>,
    /// The correlations of their log returns.
    pub correlations: Vec<Vec<f64>>,
    /// At most [`POSITIONS_MAX`].
    pub positions: Vec<Position>,
}

const _: () = assert!(FACTORS_MAX.is_multiple_of(4), "a Philox block has four numbers");

/// The yearly volatilities and the correlations of daily price series of one length, oldest first.
#[must_use]
pub fn calibrate(series: &[Vec<f64>]) -> (Vec<f64>, Vec<Vec<f64>>) {
    let centred = |prices: &Vec<f64>| {
        let returns: Vec<f64> = prices.windows(2).map(|days| ringfleet_actor::math::ln(days[1] / days[0])).collect();
        let mean = returns.iter().sum::<f64>() / returns.len() as f64;
        returns.iter().map(|value| value - mean).collect()
    };
    let returns: Vec<Vec<f64>> = series.iter().map(centred).collect();
    let covariance = |a: usize, b: usize| {
        returns[a].iter().zip(&returns[b]).map(|(a, b)| a * b).sum::<f64>() / (returns[a].len() as f64 - 1.0)
    };
    let daily: Vec<f64> = (0..series.len()).map(|at| covariance(at, at).sqrt()).collect();
    let correlation = |a: usize, b: usize| match daily[a] * daily[b] {
        _ if a == b => 1.0,
        // A pegged price moves with nothing.
        0.0 => 0.0,
        scale => covariance(a, b) / scale,
    };
    let correlations = (0..series.len()).map(|a| (0..series.len()).map(|b| correlation(a, b)).collect()).collect();
    (daily.iter().map(|deviation| deviation * TRADING_DAYS.sqrt()).collect(), correlations)
}
