//! `accnet.account`: the totals of one account, and Benford's test on its amounts.

use ringfleet_actor::prelude::*;

/// The share of each first digit `d`: the decimal logarithm of `1 + 1/d`.
pub const BENFORD: [f64; 9] = [
    std::f64::consts::LOG10_2,
    0.176_091_259_055_681_24,
    0.124_938_736_608_299_93,
    0.096_910_013_008_056_42,
    0.079_181_246_047_624_82,
    0.066_946_789_630_613_22,
    0.057_991_946_977_686_73,
    0.051_152_522_447_381_29,
    0.045_757_490_560_675_14,
];
/// Fewer amounts are not judged.
pub const AMOUNTS_MIN: u32 = 100;
/// Chance exceeds this once in a thousand, with eight degrees of freedom.
pub const CHI_SQUARE_MAX: f64 = 26.124;
/// The mean absolute deviation of the shares that still conforms. With many amounts, chi-square alone would flag any account.
pub const DEVIATION_MAX: f64 = 0.015;

/// Postings with one first digit.
#[message]
pub struct Booked {
    /// The sum of the debits, in cents.
    #[combine(sum)]
    pub debits: i64,
    /// The sum of the credits, as a positive number.
    #[combine(sum)]
    pub credits: i64,
    /// How many postings.
    #[combine(sum)]
    pub postings: u32,
    /// 0 for an amount of zero.
    pub digit: u32,
}

/// Asks for the [`Statement`].
#[message]
pub struct StatementAsked {}

/// An account's totals.
#[message]
#[derive(Debug, Default, PartialEq)]
pub struct Statement {
    /// The sum of its debits, in cents.
    pub debits: i64,
    /// The sum of its credits, as a positive number.
    pub credits: i64,
    /// Pearson's statistic of the first digits.
    pub chi_square: f64,
    /// The mean absolute deviation of their shares.
    pub deviation: f64,
    /// Its postings by first digit. Those of zero come first.
    pub digits: [u32; 10],
    /// All its postings.
    pub postings: u32,
    /// If it fails Benford's test, the digit with the highest z-score; otherwise 0.
    pub excess_digit: u32,
}

/// One account.
#[actor(name = "accnet.account", max_sends = 1, init = zero)]
pub struct Account {
    debits: i64,
    credits: i64,
    digits: [u32; 10],
    postings: u32,
}

#[handlers]
impl Account {
    fn on_booked(&mut self, m: &Booked, _ctx: &mut Ctx) {
        self.debits += m.debits;
        self.credits += m.credits;
        self.digits[m.digit as usize] += m.postings;
        self.postings += m.postings;
    }

    fn on_statement_asked(&mut self, _m: &StatementAsked, ctx: &mut Ctx) {
        let amounts = self.postings - self.digits[0];
        let (mut chi_square, mut deviation, mut highest, mut excess_digit) = (0.0_f64, 0.0_f64, 0.0_f64, 0_u32);
        if amounts != 0 {
            for digit in 1..10_u32 {
                let share = BENFORD[digit as usize - 1];
                let expected = share * amounts as f64;
                let excess = self.digits[digit as usize] as f64 - expected;
                chi_square += excess * excess / expected;
                deviation += excess.abs() / amounts as f64 / 9.0;
                let score = excess / (expected * (1.0 - share)).sqrt();
                if score > highest {
                    highest = score;
                    excess_digit = digit;
                }
            }
        }
        if amounts < AMOUNTS_MIN || chi_square <= CHI_SQUARE_MAX || deviation <= DEVIATION_MAX {
            excess_digit = 0;
        }
        ctx.reply(&Statement {
            debits: self.debits,
            credits: self.credits,
            chi_square,
            deviation,
            digits: self.digits,
            postings: self.postings,
            excess_digit,
        })
    }
}
