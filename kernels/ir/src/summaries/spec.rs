//! The settings of a summary, from a user's options or from a layout.

use std::fmt;

use ringfleet_abi::limits::STATE_BYTES_MAX;

use super::Kind;

/// About 100 years.
const DURATION_MS_MAX: u64 = 36_500 * 86_400_000;
const MANTISSA_BITS: u64 = 52;
/// The words of a bucket of [`Kind::Rolling`], and those that a state has left for its events and buckets.
const FOLDED_WORDS: u64 = 9;
const ROLLING_WORDS_MAX: u64 = STATE_BYTES_MAX as u64 / 8 - 4;
/// The statistics of [`Kind::Buckets`], each with the bits of the columns that it needs.
const COLUMNS: [(&str, u64); 6] =
    [("count", 0), ("sum", 1), ("mean", 1), ("variance", 3), ("minimum", 4), ("maximum", 8)];
/// Beyond its length, a ring of [`Kind::Buckets`] has the bucket that a window's start cuts, and one for late events.
const SPARE_SLOTS: u64 = 2;

/// A kind with its settings. Its text, such as `sliding_13_300000_12`, is stored in layouts and must keep its meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spec {
    /// The data structure.
    pub kind: Kind,
    /// The length of the state's arrays.
    pub size: usize,
    /// See [`Definition::settings`](super::Definition::settings).
    pub settings: [u64; 2],
}

impl fmt::Display for Spec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_{}_{}", self.kind.definition().name, self.size, self.settings[0], self.settings[1])
    }
}

/// Reads a whole number with the unit `ms`, `s`, `m`, `h` or `d`.
///
/// # Errors
/// If the text is no such duration. The message says what to write instead.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let unit = units.iter().find(|(name, _)| *name == unit).map(|(_, ms)| *ms);
    let ms = number.parse::<u64>().ok().zip(unit).and_then(|(number, unit)| number.checked_mul(unit));
    ms.filter(|ms| *ms <= DURATION_MS_MAX)
        .ok_or_else(|| format!("`{text}` is no duration of at most 100 years; write one like 500ms, 30s, 5m, 1h or 7d"))
}

/// The options that have not been read yet.
struct Options<'a>(Vec<(&'a str, &'a str)>);

impl Options<'_> {
    fn take(&mut self, name: &str) -> Option<&str> {
        self.0.iter().position(|(known, _)| *known == name).map(|at| self.0.remove(at).1)
    }

    fn number(&mut self, name: &str, default: f64) -> Result<f64, String> {
        let Some(text) = self.take(name) else { return Ok(default) };
        text.parse().ok().filter(|it: &f64| it.is_finite()).ok_or_else(|| format!("`{name}` is a number, not `{text}`"))
    }
}

fn count(name: &str, text: &str) -> Result<u64, String> {
    let count = text.parse().ok().filter(|count| (1..=STATE_BYTES_MAX as u64).contains(count));
    count.ok_or_else(|| format!("`{name}` is from 1 to {STATE_BYTES_MAX}, not `{text}`"))
}

/// The size and the settings of a window of `span` buckets. The ring has at least one more bucket, for late events.
fn window(length: &str, span: u64, options: &mut Options<'_>) -> Result<(u64, [u64; 2]), String> {
    let length_ms = duration_ms(length)?;
    if length_ms == 0 || !length_ms.is_multiple_of(span) {
        return Err(format!("{length} cannot be divided into {span} buckets of whole milliseconds"));
    }
    let (width_ms, lateness_ms) = (length_ms / span, options.take("lateness").map_or(Ok(0), duration_ms)?);
    Ok((span + lateness_ms.div_ceil(width_ms).max(1), [width_ms, span]))
}

fn positive_ms(name: &str, text: &str) -> Result<u64, String> {
    Some(duration_ms(text)?).filter(|ms| *ms > 0).ok_or_else(|| format!("the {name} is at least 1ms"))
}

/// The size and the settings of an exact window. It has one more bucket than its length needs, for the one that an edge cuts.
fn rolling(length: &str, options: &mut Options<'_>) -> Result<(u64, [u64; 2]), String> {
    let capacity = count("capacity", options.take("capacity").unwrap_or("200"))?;
    let buckets = count("buckets", options.take("buckets").unwrap_or("8"))?;
    let folded = FOLDED_WORDS * (buckets + 1);
    let most = ROLLING_WORDS_MAX.saturating_sub(folded) / 2;
    if capacity > most {
        return Err(format!(
            "a state has at most {STATE_BYTES_MAX} bytes, which hold {most} events beside {buckets} buckets; lower `capacity` or `buckets`"
        ));
    }
    Ok((2 * capacity + folded, [positive_ms("length", length)?, capacity]))
}

/// The size of lean buckets with this `shape`.
fn lean_words(shape: u64) -> u64 {
    (shape >> 4).div_ceil(2) + (shape >> 4) * u64::from((shape & 15).count_ones())
}

/// The size and the settings of lean buckets.
fn lean(length: &str, options: &mut Options<'_>) -> Result<(u64, [u64; 2]), String> {
    let step_ms = positive_ms("step", options.take("step").ok_or("`step` is missing, as in `step = \"1h\"`")?)?;
    let slots = positive_ms("length", length)?.div_ceil(step_ms) + SPARE_SLOTS;
    let mut shape = slots << 4;
    for name in options.take("keep").unwrap_or("sum").split(',').map(str::trim) {
        let known = COLUMNS.iter().find(|(known, _)| *known == name);
        shape |=
            known.ok_or_else(|| format!("`keep` lists any of {}, not `{name}`", COLUMNS.map(|it| it.0).join(", ")))?.1;
    }
    let bytes = 8 * (1 + lean_words(shape));
    if bytes > STATE_BYTES_MAX as u64 {
        return Err(format!(
            "{slots} buckets would take {bytes} bytes, and a state has at most {STATE_BYTES_MAX}; take a longer `step`, or keep less"
        ));
    }
    Ok((lean_words(shape), [step_ms, shape]))
}

/// The size and the settings of a histogram that keeps the fewest mantissa bits with which it meets the error bound.
fn quantiles(high: &str, options: &mut Options<'_>) -> Result<(u64, [u64; 2]), String> {
    let (low, error) = (options.number("low", 0.0)?, options.number("error", 0.05)?);
    let high = high.parse::<f64>().ok().filter(|high| high.is_finite() && *high >= 0.0 && low <= 0.0);
    let high = high.ok_or("the range of quantiles must include 0")?;
    let bits = (0..=12).find(|bits| 0.5 / f64::from(1 << bits) <= error).ok_or("`error` is at least 0.0002")?;
    let shift = MANTISSA_BITS - bits;
    let buckets = |size: f64| (((1.0 + size).to_bits() - 1.0_f64.to_bits()) >> shift) + 1;
    let negatives = if low < 0.0 { buckets(-low) } else { 0 };
    Ok((negatives + buckets(high), [shift, negatives]))
}

impl Spec {
    /// Reads options such as `[("sliding", "1h"), ("buckets", "12")]`, of which the first names the kind.
    ///
    /// # Errors
    /// If an option is unknown or out of range. The message names it.
    pub fn of_options(options: &[(&str, &str)]) -> Result<Self, String> {
        let (&(name, value), rest) = options.split_first().unwrap_or((&("", ""), &[]));
        let mut rest = Options(rest.to_vec());
        let (kind, (size, settings)) = match name {
            "sliding" => {
                let span = count("buckets", rest.take("buckets").unwrap_or("12"))?;
                (Kind::Window, window(value, span, &mut rest)?)
            }
            "tumbling" => (Kind::Window, window(value, 1, &mut rest)?),
            "rolling" => (Kind::Rolling, rolling(value, &mut rest)?),
            "buckets" => (Kind::Buckets, lean(value, &mut rest)?),
            "decay" => (Kind::Decay, (1, [duration_ms(value)?, 0])),
            "last" => (Kind::Last, (count(name, value)?, [0; 2])),
            "distinct" => (Kind::Distinct, (count(name, value)?, [0; 2])),
            "quantiles" => (Kind::Quantiles, quantiles(value, &mut rest)?),
            "top" => (Kind::Top, (count(name, value)?, [0; 2])),
            "map" => (Kind::Map, (count(name, value)?, [0; 2])),
            "alarm" if value.is_empty() => (Kind::Alarm, (1, [0; 2])),
            _ => {
                let kinds = "sliding, tumbling, rolling, buckets, decay, last, distinct, quantiles, top or map";
                return Err(format!("the first option is one of {kinds}, as in `sliding = \"1h\"`"));
            }
        };
        if let Some((other, _)) = rest.0.first() {
            return Err(format!("`{name}` takes no further option `{other}`"));
        }
        let spec = Self { kind, size: size as usize, settings };
        spec.check().map(|()| spec)
    }

    /// Parses a spec's text, as a layout stores it.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        let [kind, size, a, b] = *Vec::from_iter(name.split('_')) else { return None };
        let kind = Kind::ALL.into_iter().find(|it| it.definition().name == kind)?;
        let spec = Self { kind, size: size.parse().ok()?, settings: [a.parse().ok()?, b.parse().ok()?] };
        spec.check().ok().map(|()| spec)
    }

    /// The spec with which the library of Python's compiler has each kind. Its numbers are markers, which that compiler replaces
    /// with a summary's own size and settings, so they must occur nowhere else in the source of a kind.
    #[must_use]
    pub fn template(kind: Kind) -> Self {
        Self { kind, size: 37, settings: [0x5EED_0001, 0x5EED_0002] }
    }

    fn check(self) -> Result<(), String> {
        let (size, [a, b]) = (self.size as u64, self.settings);
        let is_duration = (1..=DURATION_MS_MAX).contains(&a);
        match self.kind {
            _ if size == 0 || self.bytes() > STATE_BYTES_MAX => Err(format!(
                "it would take {} bytes for {size} entries, and a state has at most {STATE_BYTES_MAX}",
                self.bytes()
            )),
            Kind::Window if a == 0 || !(1..=size).contains(&b) => Err("it has no window".to_owned()),
            Kind::Decay if a == 0 => Err("a half-life is at least 1ms".to_owned()),
            Kind::Distinct if size < 16 || !size.is_power_of_two() => {
                Err(format!("the registers are a power of two from 16 to 2048, not {size}"))
            }
            Kind::Quantiles if !(40..=MANTISSA_BITS).contains(&a) || b >= size => Err("it has no range".to_owned()),
            Kind::Rolling if !is_duration || !(1..size).contains(&b) || size < 2 * b + 2 * FOLDED_WORDS => {
                Err("it has no window".to_owned())
            }
            Kind::Buckets if !is_duration || b >> 4 <= SPARE_SLOTS || size != lean_words(b) => {
                Err("it has no window".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Whether the summary stores what this method needs. Lean buckets do so only for the statistics that they keep.
    #[must_use]
    pub fn keeps(self, method: &str) -> bool {
        let needs = COLUMNS.iter().find(|(name, _)| *name == method).map_or(0, |(_, bits)| *bits);
        self.kind != Kind::Buckets || self.settings[1] & needs == needs
    }

    /// The longest span with its lag, of a kind that is read with those.
    #[must_use]
    pub fn length_ms(self) -> Option<u64> {
        match (self.kind, self.settings) {
            (Kind::Rolling, [length_ms, _]) => Some(length_ms),
            (Kind::Buckets, [step_ms, shape]) => Some(step_ms * ((shape >> 4) - SPARE_SLOTS)),
            _ => None,
        }
    }

    /// The size of the state, with padding.
    #[must_use]
    pub fn bytes(self) -> usize {
        let bytes = self.kind.definition().fields.iter().map(|field| {
            let each = field.ty[1..].parse::<usize>().unwrap_or(64) / 8;
            each * if field.is_array { self.size.min(1 << 48) } else { 1 }
        });
        bytes.sum::<usize>().next_multiple_of(8)
    }
}
