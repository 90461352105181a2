//! What operators replace: the table of thresholds, and the model.

use ringfleet_actor::prelude::*;
use ringfleet_actor::{Model, Table};

/// The thresholds. Only the first row counts, and without one [`DEFAULT_RULES`] apply.
pub const RULES: Table<Rules> = Table::new("txmon.rules");

/// Scores each purchase and transfer by its [`FEATURES`]. Before its first version nothing is scored.
pub const MODEL: Model<12> = Model::new("txmon.model").named(&FEATURES);

/// The names of the model's features, in order.
pub const FEATURES: [&str; 12] = [
    "cents",
    "is_transfer",
    "hour",
    "seconds_since_last",
    "ratio_to_mean",
    "earlier_payments",
    "hour_payments",
    "hour_cents",
    "day_payments",
    "day_payees",
    "is_known_payee",
    "is_other_country",
];

/// What an alert is about.
#[plain]
#[repr(u8)]
#[derive(Debug, Default, PartialOrd, Ord)]
pub enum Rule {
    /// Many payments, or large ones, in a short time.
    #[default]
    Velocity,
    /// Cash deposits just below what is reported.
    Structuring,
    /// Money that comes back to where it came from.
    RoundTrip,
    /// One payment far above the account's mean.
    Amount,
    /// Transactions in two countries in a short time.
    Geography,
    /// Transfers from many payers on one day.
    FanIn,
    /// Transfers to many payees in a short time.
    FanOut,
    /// A high score.
    Model,
}

/// The thresholds of all rules. Every value is valid: none fails an actor.
#[plain]
#[derive(Debug, PartialEq)]
pub struct Rules {
    /// Payments within this time count together, and an alert mutes the rule for as long.
    pub velocity_window_ms: u32,
    /// More payments than this are an alert. An account remembers 16.
    pub velocity_count: u32,
    /// So is a larger sum than this.
    pub velocity_cents: u32,
    /// Deposits within this time count together.
    pub structuring_window_ms: u32,
    /// So many are an alert: 1 to 8.
    pub structuring_count: u32,
    /// The least deposit that counts.
    pub structuring_from_cents: u32,
    /// Deposits count if they are below this.
    pub structuring_below_cents: u32,
    /// A round trip takes less than this: at most three days.
    pub round_trip_window_ms: u32,
    /// The most transfers of a round trip: at most 8.
    pub round_trip_hops: u32,
    /// The least transfer that is followed.
    pub round_trip_cents: u32,
    /// How much of the first transfer may be lost on the way.
    pub round_trip_loss_percent: u32,
    /// The least payment that is an alert.
    pub amount_cents: u32,
    /// It must also be so many times the mean of the account's earlier payments.
    pub amount_factor: u32,
    /// A change of country in less than this is an alert.
    pub geography_window_ms: u32,
    /// Transfers from so many payers on one day are an alert. An account tells 16 apart.
    pub fan_in_payers: u32,
    /// Their least sum.
    pub fan_in_cents: u32,
    /// Transfers within this time count together, and an alert mutes the rule for as long.
    pub fan_out_window_ms: u32,
    /// Transfers to so many payees are an alert.
    pub fan_out_payees: u32,
    /// Their least sum.
    pub fan_out_cents: u32,
    /// The least score that is an alert.
    pub model_score: f32,
    /// How long such an alert mutes the model.
    pub model_mute_ms: u32,
}

/// The thresholds while [`RULES`] is empty.
pub const DEFAULT_RULES: Rules = Rules {
    velocity_window_ms: 3_600_000,
    velocity_count: 12,
    velocity_cents: 1_500_000,
    structuring_window_ms: 259_200_000,
    structuring_count: 3,
    structuring_from_cents: 900_000,
    structuring_below_cents: 1_000_000,
    round_trip_window_ms: 259_200_000,
    round_trip_hops: 4,
    round_trip_cents: 100_000,
    round_trip_loss_percent: 10,
    amount_cents: 2_000_000,
    amount_factor: 10,
    geography_window_ms: 3_600_000,
    fan_in_payers: 10,
    fan_in_cents: 500_000,
    fan_out_window_ms: 86_400_000,
    fan_out_payees: 10,
    fan_out_cents: 500_000,
    model_score: 0.5,
    model_mute_ms: 86_400_000,
};
