//! Shadows: copies of running shards that a device keeps in its own memory while a checkpoint reads them (C5).
//!
//! ```text
//!   Halt ── answer ── Include* ── Copy ── answer ── Proceed ── (Read ── answer)* ── Drop
//!        └────────────────── workers handle nothing ─────────┘
//! ```
//!
//! One ticket names all steps of a shadow. From `Halt` until `Proceed` a driver submits no other control but `Lease`, `Budget`, `Shed`
//! and `Stop`: halted workers flush no routes, so it could wait for ever in front of `Proceed`.

use crate::ids::{SetId, ShardId, ShardIndex};

/// A step of [`crate::Control::Shadow`]. `Halt`, `Copy` and `Read` are answered by [`crate::Status::Shadow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShadowStep {
    /// Every worker stops between two batches, once it has no broadcast half delivered. With the answer, all that workers have sent
    /// to egress is there to be polled.
    Halt,
    /// The next `Copy` covers this set.
    Include(SetId),
    /// The workers copy the actors and timers of the sets' open shards, and the messages between these sets that wait in the device.
    /// It fails without room, and unless the `Halt` was answered.
    Copy,
    /// Workers continue. It also cancels a `Halt` or a `Copy`, whose answer may then be left out.
    Proceed,
    /// Hands out the image of a shard, which is empty if the shadow lacks that shard; or with `None` the messages, as envelopes in each
    /// sender's order. It fails if the device has dropped the shadow because its actors needed the memory.
    Read(Option<ShardId>),
    /// Frees the shadow.
    Drop,
}

impl ShadowStep {
    /// Whether it belongs between a `Halt` and the end of that halt.
    #[must_use]
    pub const fn is_for_halted(self) -> bool {
        matches!(self, Self::Include(_) | Self::Copy | Self::Proceed)
    }

    /// The fields `set` and `small` of its word.
    pub(crate) const fn encode(self) -> (u16, [u16; 2]) {
        match self {
            Self::Halt => (0, [0, 1]),
            Self::Include(set) => (set.0, [0, 2]),
            Self::Copy => (0, [0, 3]),
            Self::Proceed => (0, [0, 4]),
            Self::Read(None) => (0, [0, 5]),
            Self::Read(Some(shard)) => (shard.set.0, [shard.index.0, 6]),
            Self::Drop => (0, [0, 7]),
        }
    }

    pub(crate) const fn parse(set: u16, [index, code]: [u16; 2]) -> Option<Self> {
        Some(match code {
            1 => Self::Halt,
            2 => Self::Include(SetId(set)),
            3 => Self::Copy,
            4 => Self::Proceed,
            5 => Self::Read(None),
            6 => Self::Read(Some(ShardId::new(SetId(set), ShardIndex(index)))),
            7 => Self::Drop,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ShadowStep::{Copy, Drop, Halt, Include, Proceed, Read};
    use super::*;
    use crate::{Control, Status};

    #[test]
    fn every_step_survives_a_control_word_and_a_status_word() {
        let shard = ShardId::new(SetId(3), ShardIndex(9));
        for step in [Halt, Include(shard.set), Copy, Proceed, Read(None), Read(Some(shard)), Drop] {
            let control = Control::Shadow { ticket: u64::MAX, step };
            assert_eq!(Control::decode(&control.encode()), Ok(control));
            let status = Status::Shadow { ticket: 7, step, is_done: step != Copy };
            assert_eq!(Status::decode(&status.encode()), Ok(status));
        }
        assert_eq!([0, 8].map(|code| ShadowStep::parse(0, [0, code])), [None, None]);
    }
}
