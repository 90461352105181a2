//! The field that has the event time of a message.

use ringfleet_control::Scalar;

use crate::layout::{Kind, Layout};
use crate::rows::Rows;

const MILLISECOND: i128 = 1_000_000;

/// The byte offset of the event time in the messages of one layout.
#[derive(Clone, Copy, Debug)]
pub struct TimeField(usize);

impl Layout {
    /// The field of this name, which must hold milliseconds in 64 bits.
    pub fn time_field(&self, name: &str) -> Result<TimeField, String> {
        let Some(field) = self.fields.iter().find(|field| field.name == name && field.range().end <= self.bytes())
        else {
            let known = Vec::from_iter(self.fields.iter().map(|field| field.name.as_str()));
            return Err(format!("the message has no field `{name}` for its time; it has {}", known.join(", ")));
        };
        let is_word = matches!(field.kind, Kind::Number(Scalar::U64 | Scalar::I64));
        if !is_word || field.time_unit.is_some_and(|unit| unit != MILLISECOND) {
            return Err(format!("the time `{name}` must be milliseconds in an integer of 64 bits, such as `at_ms`"));
        }
        Ok(TimeField(field.range().start))
    }
}

impl TimeField {
    /// The time of one message. It is read as unsigned, so a negative time is greater than every valid one.
    #[must_use]
    #[inline]
    pub fn read(self, payload: &[u8]) -> u64 {
        payload[self.0..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }

    /// The time of each row.
    #[must_use]
    pub fn of(self, rows: &Rows) -> Vec<u64> {
        rows.iter().map(|(_, payload)| self.read(payload)).collect()
    }
}
