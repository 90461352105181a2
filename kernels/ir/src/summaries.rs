//! Windows, sketches and alarms: fields of a state that summarise events in a fixed size. `docs/develop/windows.md` is the manual.
//!
//! Each kind is written once, as an `impl` in the handler language. `#[summary]` compiles that source for devices, with `self.size`
//! and the kind's two settings as constants. This crate compiles the same source for exports and for CPython, with the size and the
//! settings as fields. A method must therefore neither fault nor panic, whatever the bytes of its state are.
//!
//! The names of a kind's fields are part of stored layouts, and those of its private methods and variables appear in packages.
//!
//! In a layout, a summary is a struct with one field whose name is its [`Spec`], so different settings make a different layout.

/// Declares a kind: `Name(its two settings) { its scalars; its arrays, by descending alignment } its public methods`.
///
/// It generates the host's struct, `read` to decode that from a state's bytes, and `call` to run a method by name on those bytes.
macro_rules! kind {
    (
        $(#[$doc:meta])*
        $name:ident($a:ident, $b:ident) { $($number:ident: $number_ty:ident),*; $($array:ident: $element:ident),* }
        $($method:ident($($arg:ident),*))*
    ) => {
        $(#[$doc])*
        #[allow(dead_code, reason = "not every kind has settings")]
        pub(super) struct $name {
            size: usize,
            $a: u64,
            $b: u64,
            $($number: $number_ty,)*
            $($array: Vec<$element>,)*
        }

        impl $name {
            pub(super) const FIELDS: &[super::Field] = &[
                $(super::Field { name: stringify!($number), ty: stringify!($number_ty), is_array: false },)*
                $(super::Field { name: stringify!($array), ty: stringify!($element), is_array: true },)*
            ];

            pub(super) fn read(spec: super::Spec, mut bytes: &[u8]) -> Self {
                Self {
                    size: spec.size,
                    $a: spec.settings[0],
                    $b: spec.settings[1],
                    $($number: super::words::take(&mut bytes),)*
                    $($array: (0..spec.size).map(|_| super::words::take(&mut bytes)).collect(),)*
                }
            }

            pub(super) fn call(spec: super::Spec, mut bytes: &mut [u8], method: &str, args: &[u64]) -> Option<Vec<u64>> {
                let mut state = Self::read(spec, bytes);
                let result = match (method, args) {
                    $((stringify!($method), &[$($arg),*]) => {
                        super::words::Words::into_words(state.$method($(super::words::Word::from_word($arg)),*))
                    })*
                    _ => return None,
                };
                $(super::words::put(&mut bytes, state.$number);)*
                $(state.$array.iter().for_each(|element| super::words::put(&mut bytes, *element));)*
                Some(result)
            }
        }
    };
}

mod alarm;
mod buckets;
mod decay;
mod distinct;
mod last;
mod map;
mod quantiles;
mod readable;
mod results;
mod rolling;
mod sliding;
mod spec;
#[cfg(test)]
mod tests;
mod top;
mod words;

pub use self::readable::Reading;
pub use self::spec::{Spec, duration_ms};

/// The data structure of a summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Statistics over a sliding or tumbling window.
    Window,
    /// An exponentially decaying sum.
    Decay,
    /// The latest values.
    Last,
    /// The number of distinct items, by HyperLogLog.
    Distinct,
    /// A log-linear histogram.
    Quantiles,
    /// The heavy hitters, by Space-Saving.
    Top,
    /// A number for each of a few keys.
    Map,
    /// A timer in event time.
    Alarm,
    /// The latest events, for exact statistics over any span.
    Rolling,
    /// Buckets with only the chosen statistics, for any span.
    Buckets,
}

/// A field of a kind's state.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// The field's name.
    pub name: &'static str,
    /// The Rust name of the field's type, or of its element type if it is an array.
    pub ty: &'static str,
    /// Whether the field is an array of [`Spec::size`] elements.
    pub is_array: bool,
}

type Call = fn(Spec, &mut [u8], &str, &[u64]) -> Option<Vec<u64>>;

/// The source code and the state layout of a kind.
#[derive(Debug)]
pub struct Definition {
    /// The kind's name, which is the first word of a [`Spec`].
    pub name: &'static str,
    /// The kind's source file, which ends with its `impl`.
    pub text: &'static str,
    /// The names that the source gives to the two settings.
    pub settings: [&'static str; 2],
    /// The fields of the state, in the order of their offsets.
    pub fields: &'static [Field],
    call: Call,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Self; 10] = [
        Self::Window,
        Self::Decay,
        Self::Last,
        Self::Distinct,
        Self::Quantiles,
        Self::Top,
        Self::Map,
        Self::Alarm,
        Self::Rolling,
        Self::Buckets,
    ];

    /// The kind's source code and state layout.
    #[must_use]
    pub fn definition(self) -> Definition {
        macro_rules! of {
            ($name:literal, $ty:ty, $a:literal, $b:literal) => {
                Definition {
                    name: $name,
                    text: include_str!(concat!("summaries/", $name, ".rs")),
                    settings: [$a, $b],
                    fields: <$ty>::FIELDS,
                    call: <$ty>::call,
                }
            };
        }
        match self {
            Self::Window => of!("sliding", sliding::Window, "width_ms", "span"),
            Self::Decay => of!("decay", decay::Decay, "half_life_ms", ""),
            Self::Last => of!("last", last::Last, "", ""),
            Self::Distinct => of!("distinct", distinct::Distinct, "", ""),
            Self::Quantiles => of!("quantiles", quantiles::Quantiles, "shift", "negatives"),
            Self::Top => of!("top", top::Top, "", ""),
            Self::Map => of!("map", map::Map, "", ""),
            Self::Alarm => of!("alarm", alarm::Alarm, "", ""),
            Self::Rolling => of!("rolling", rolling::Rolling, "length_ms", "capacity"),
            Self::Buckets => of!("buckets", buckets::Buckets, "step_ms", "shape"),
        }
    }
}

impl Spec {
    /// Runs a method on the host. The arguments are the bits of numbers, and so is the result, with a word for each field of a
    /// struct. `None` if there is no such method.
    ///
    /// # Panics
    /// If `state` is shorter than [`Spec::bytes`].
    pub fn call(self, state: &mut [u8], method: &str, args: &[u64]) -> Option<Vec<u64>> {
        (self.kind.definition().call)(self, state, method, args)
    }
}
