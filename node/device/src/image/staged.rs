//! The image of a shard whose records stay in GPU memory, in a staging slot of two GPUs of one group (C8). It is never stored or sent to
//! another node.
//!
//! ```text
//!   Head, without actors | PendingTimer x timers | generation x timers | Staged | checksum
//! ```

use bytemuck::{Pod, Zeroable, bytes_of, pod_read_unaligned};
use ringfleet_abi::TransferError;
use twox_hash::XxHash64;

use super::{DIGEST_BYTES, Head, Image, PendingTimer, Schema, seal};

const MAGIC: [u8; 8] = *b"RFSTAGE1";

/// Where the records are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Pod, Zeroable)]
#[repr(C)]
pub struct Staged {
    /// What the slot's header holds once the copy is complete.
    pub token: u64,
    /// Size of the records.
    pub bytes: u64,
    /// The staging slot.
    pub slot: u32,
    /// Active actors among the records.
    pub actors: u32,
}

/// A timer with the generation of the actor that set it.
pub type StagedTimer = (PendingTimer, u64);

#[doc(hidden)]
impl Image {
    /// Timers are in firing order.
    #[must_use]
    pub fn of_staged(schema: Schema, staged: Staged, timers: &[StagedTimer]) -> Self {
        let mut bytes =
            bytes_of(&Head { magic: MAGIC, schema, floor: 0, actors: 0, timers: timers.len() as u32 }).to_vec();
        bytes.extend(timers.iter().flat_map(|(timer, _)| bytes_of(timer)));
        bytes.extend(timers.iter().flat_map(|(_, generation)| generation.to_le_bytes()));
        bytes.extend(bytes_of(&staged));
        seal(bytes)
    }

    /// Where the image claims that its records are. `None` if it contains them.
    #[must_use]
    pub fn staged(&self) -> Option<Staged> {
        self.unchecked_head().filter(|head| head.magic == MAGIC)?;
        let end = self.0.len() - DIGEST_BYTES;
        Some(pod_read_unaligned(&self.0[end - size_of::<Staged>()..end]))
    }

    /// Checks a staged image and returns its timers.
    ///
    /// # Errors
    /// `Damaged` or `Mismatch`.
    pub fn staged_timers(&self, schema: &Schema) -> Result<Vec<StagedTimer>, TransferError> {
        let head = self.unchecked_head().ok_or(TransferError::Damaged)?;
        let body = &self.0[..self.0.len() - DIGEST_BYTES];
        let length = head.states_at() + head.timers as usize * size_of::<u64>() + size_of::<Staged>();
        if body.len() != length || XxHash64::oneshot(0, body) != self.digest() {
            return Err(TransferError::Damaged);
        }
        if head.magic != MAGIC || head.schema != *schema {
            return Err(TransferError::Mismatch);
        }
        let timers = body[head.timers_at()..head.states_at()].chunks_exact(size_of::<PendingTimer>());
        let generations = body[head.states_at()..].chunks_exact(size_of::<u64>());
        Ok(timers.map(pod_read_unaligned).zip(generations.map(pod_read_unaligned)).collect())
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Envelope, KeySpace, ShardIndex};

    use super::*;

    #[test]
    fn a_staged_image_keeps_generations_when_delays_change_and_shows_any_corruption() {
        let schema = Schema::new(7, KeySpace::Hashed, 1, ShardIndex(0), 99, 8);
        let timers = |delay_ms| [3, 4].map(|it| (PendingTimer::new(Envelope::default(), delay_ms, false), it));
        let staged = Staged { token: 9, bytes: 64, slot: 1, actors: 5 };
        let image = Image::of_staged(schema, staged, &timers(20)).with_timer_delays(|delay_ms| delay_ms - 5);
        assert_eq!((image.staged(), image.counts()), (Some(staged), (5, 2)));
        assert_eq!(image.staged_timers(&schema), Ok(timers(15).into()));
        assert_eq!(image.clone().open(&schema, 0).err(), Some(TransferError::Mismatch));
        for at in 0..image.bytes().len() {
            let mut bytes = image.bytes().to_vec();
            bytes[at] ^= 2;
            for corrupt in [Image::from(bytes[..at].to_vec()), Image::from(bytes)] {
                assert_eq!(corrupt.staged_timers(&schema), Err(TransferError::Damaged), "{:?}", corrupt.staged());
            }
        }
    }
}
