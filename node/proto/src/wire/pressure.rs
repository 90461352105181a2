//! `Pressure` frames: a node tells the others whose clients must wait (C9). Each frame replaces the one before it.
//!
//! `kind, all: u16, count: u32`, then `count` times `set: u16, shedding: u16` in ascending order of sets.

use std::collections::BTreeMap;

use ringfleet_abi::SetId;

use super::{WireError, begin, u16_at, u32_at};

pub(super) const KIND_PRESSURE: u16 = 32;
/// The first version with `Pressure` frames.
pub const PRESSURE_SINCE: u16 = 3;
/// Sets in one frame. A node with more congested sets asks all clients to wait.
pub const PRESSURE_SETS_MAX: usize = 256;

/// The backpressure that one node asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// All clients and timers wait.
    pub all: bool,
    /// Sets whose clients wait, and whether each is being shed.
    pub sets: BTreeMap<SetId, bool>,
}

impl Pressure {
    /// Appends the frame to `buffer`.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        begin(buffer, KIND_PRESSURE, self.all.into(), self.sets.len() as u32);
        for (set, &shedding) in &self.sets {
            buffer.extend_from_slice(&set.0.to_le_bytes());
            buffer.extend_from_slice(&u16::from(shedding).to_le_bytes());
        }
    }
}

/// A validated frame.
#[derive(Clone, Copy, Debug)]
pub struct PressureFrame<'a> {
    all: bool,
    body: &'a [u8],
}

impl PressureFrame<'_> {
    /// Its contents.
    #[must_use]
    pub fn pressure(&self) -> Pressure {
        Pressure { all: self.all, sets: self.entries().map(|(set, shedding)| (SetId(set), shedding == 1)).collect() }
    }

    fn entries(&self) -> impl Iterator<Item = (u16, u16)> {
        self.body.as_chunks::<4>().0.iter().map(|entry| (u16_at(entry, 0), u16_at(entry, 2)))
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<PressureFrame<'_>, WireError> {
    let (kind, all, count) = ("pressure", u16_at(bytes, 2), u32_at(bytes, 4) as usize);
    let frame = PressureFrame { all: all == 1, body: &bytes[8..] };
    if count > PRESSURE_SETS_MAX || frame.body.len() != 4 * count {
        return Err(WireError::Length { kind, bytes: bytes.len() });
    }
    if all > 1 || frame.entries().any(|(_, shedding)| shedding > 1) {
        return Err(WireError::Field { kind, field: "flag" });
    }
    if !frame.entries().is_sorted_by(|one, next| one.0 < next.0) {
        return Err(WireError::Field { kind, field: "set" });
    }
    Ok(frame)
}
