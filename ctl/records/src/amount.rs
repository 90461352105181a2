//! Amounts as ledgers and spreadsheets write them: `($1,250.00)`, `1.250,00- €`, `12.50 CR`, `5%`, or `-` for zero.

use crate::number::{self, Ambiguous, Punctuation};

const MINUSES: [char; 4] = ['-', '\u{2212}', '\u{2013}', '\u{2014}'];
const CURRENCY_SIGNS: &str = "$€£¥₹₩₽₺₪₫₴₦₱฿￥";
const CURRENCY_WORDS: [&str; 7] = ["kr", "kr.", "Fr.", "zł", "Kč", "Ft", "RMB"];
/// A decimal that has so many digits comes from a binary float, and nobody has rounded it.
const FLOAT_DIGITS: usize = 15;

/// An exact amount of money.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Amount {
    /// In units of the last decimal.
    pub units: i64,
    /// The sign or code that it was written with, if any.
    pub currency: String,
    /// Whether `CR` or `DR` follows it.
    pub is_credit: Option<bool>,
    /// Whether the error of a binary float was removed, as from `0.30000000000000004`.
    pub is_rounded: bool,
}

/// A number apart from what surrounds it.
#[derive(Debug, Default)]
pub(crate) struct Parts<'a> {
    /// Without a sign. `0` for a lone dash.
    digits: &'a str,
    is_negative: bool,
    pub currency: String,
    pub is_percent: bool,
    is_credit: Option<bool>,
}

fn is_currency(text: &str) -> bool {
    let is_code = |text: &str| text.bytes().all(|byte| byte.is_ascii_uppercase());
    match text.strip_suffix(|c| CURRENCY_SIGNS.contains(c)) {
        Some(country) => country.len() <= 3 && is_code(country),
        None => iso_currency::Currency::from_code(text).is_some() || CURRENCY_WORDS.contains(&text),
    }
}

impl<'a> Parts<'a> {
    /// `None` unless the text around the digits is at most one negation, and a currency, a side or a percent sign.
    pub fn of(text: &'a str) -> Option<Self> {
        let is_digit = |c: char| c.is_ascii_digit();
        let (Some(mut start), Some(mut end)) = (text.find(is_digit), text.rfind(is_digit).map(|last| last + 1)) else {
            let (before, after) = text.split_once(MINUSES)?;
            let currency = format!("{}{}", before.trim(), after.trim());
            let is_zero = currency.is_empty() || is_currency(&currency);
            return is_zero.then_some(Self { digits: "0", currency, ..Self::default() });
        };
        if text[..start].strip_suffix(['.', ',']).is_some_and(|before| !before.ends_with(char::is_alphabetic)) {
            start -= 1;
        }
        end += usize::from(&text[end..] == ".");
        let (before, after) = (&text[..start], &text[end..]);
        let count = |signs: &[char]| before.matches(signs).count() + after.matches(signs).count();
        let brackets = usize::from(before.contains('(') && after.contains(')'));
        let negations = brackets + count(&MINUSES);
        if count(&['(', ')']) != 2 * brackets || negations + count(&['+']) > 1 || after.contains('+') {
            return None;
        }
        let word =
            |text: &str| text.replace(|c: char| c.is_whitespace() || MINUSES.contains(&c) || "()+".contains(c), "");
        let (before, mut after) = (word(before), word(after));
        let is_credit = ["DR", "CR"].iter().position(|side| after.eq_ignore_ascii_case(side)).map(|at| at == 1);
        let is_percent = before.is_empty() && after == "%";
        if is_credit.is_some() || is_percent {
            after.clear();
        }
        let currency = match (before.is_empty(), after.is_empty()) {
            (true, true) => String::new(),
            (false, false) => return None,
            _ => Some(before + &after).filter(|it| is_currency(it))?,
        };
        Some(Self { digits: &text[start..end], is_negative: negations == 1, currency, is_percent, is_credit })
    }

    /// The decimal mark, if the digits allow only one. `1,234` and `1.234` allow both.
    pub fn decimal_mark(&self) -> Option<char> {
        let fits = |mark| {
            let plain = number::plain(self.digits, Punctuation::Mark(mark));
            plain.is_ok_and(|plain| plain.parse::<f64>().is_ok())
        };
        (fits('.') != fits(',')).then(|| if fits('.') { '.' } else { ',' })
    }

    /// The value, if it is a number and no side follows it.
    pub fn float(&self, punctuation: Punctuation) -> Result<Option<f64>, Ambiguous> {
        let plain = number::plain(self.digits, punctuation)?;
        let value = plain.parse::<f64>().ok().filter(|value| value.is_finite() && self.is_credit.is_none());
        Ok(value.map(|value| if self.is_negative { -value } else { value }))
    }

    /// `None` if it has further decimals, or the short exponent form that is a sign of a spreadsheet's rounding.
    pub fn amount(self, punctuation: Punctuation, decimals: u8) -> Result<Option<Amount>, Ambiguous> {
        let plain = number::plain(self.digits, punctuation)?;
        let exact = number::whole(&format!("{plain}e{decimals}")).and_then(|(_, units)| i64::try_from(units).ok());
        let mantissa = plain.split(['e', 'E']).next().unwrap_or_default();
        let rounded = || {
            let value = plain.parse::<f64>().ok()? * 10_f64.powi(decimals.into());
            let is_float = mantissa.bytes().filter(u8::is_ascii_digit).count() >= FLOAT_DIGITS;
            (is_float && value < 1e13 && (value - value.round()).abs() <= 1e-6 + value * 1e-15)
                .then_some(value.round() as i64)
        };
        Ok(exact.or_else(rounded).filter(|_| !self.is_percent).map(|units| Amount {
            units: if self.is_negative { -units } else { units },
            currency: self.currency,
            is_credit: self.is_credit,
            is_rounded: exact.is_none(),
        }))
    }
}

/// The decimal mark that a number or an amount proves, such as `,` for `1.250,00 €`.
#[must_use]
pub fn decimal_mark_of(text: &str) -> Option<char> {
    Parts::of(text.trim())?.decimal_mark()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cents(text: &str) -> Option<Amount> {
        let parts = Parts::of(text)?;
        let punctuation = parts.decimal_mark().map_or(Punctuation::Unknown, Punctuation::Mark);
        parts.amount(punctuation, 2).ok()?
    }

    #[test]
    fn an_amount_is_exact_in_every_spelling_or_refused() {
        for (text, units, currency) in [
            ("$1,250.00", 125_000, "$"),
            ("($1,250.00)", -125_000, "$"),
            ("US$ (.50)", -50, "US$"),
            ("1.250,00- €", -125_000, "€"),
            ("CHF \u{2212}1'250.5", -125_050, "CHF"),
            ("Fr.12.50", 1250, "Fr."),
            ("+12,5", 1250, ""),
            ("$ -", 0, "$"),
            ("0.30000000000000004", 30, ""),
            ("-1234567.8899999999", -123_456_789, ""),
            ("5.551115123125783e-17", 0, ""),
            ("1.250000000000000000e+03", 125_000, ""),
            ("90071992547409.93", (1 << 53) + 1, ""),
        ] {
            assert_eq!(cents(text).map(|it| (it.units, it.currency)), Some((units, currency.to_owned())), "{text}");
        }
        assert_eq!(cents("$5.00 Cr").and_then(|it| it.is_credit), Some(true));
        let refused = "1,250 1.250 0.005 0.3333333333333333 1.23457E+11 (-5) (5 --5 5% 1.2K 5MIO INV-1234 7PCS 12.- 1-2 $5€ 1,25,000.00 x";
        assert_eq!(refused.split(' ').find(|text| cents(text).is_some()), None);
    }
}
