//! What a node needs of an image to migrate it.

use std::sync::Arc;

use bytemuck::{bytes_of, pod_read_unaligned};
use twox_hash::XxHash64;

use super::{DIGEST_BYTES, Head, Image, PendingTimer, seal};

#[doc(hidden)]
impl Image {
    /// Wraps bytes without copying them.
    #[must_use]
    pub fn from_shared(bytes: Arc<Vec<u8>>) -> Self {
        Self(bytes)
    }

    /// The bytes, without a copy.
    #[must_use]
    pub fn into_shared(self) -> Arc<Vec<u8>> {
        self.0
    }

    /// The numbers of actors and timers that the header claims.
    #[must_use]
    pub fn counts(&self) -> (u32, u32) {
        self.unchecked_head().map_or((0, 0), |head| (self.staged().map_or(head.actors, |it| it.actors), head.timers))
    }

    /// Changes the delay of every timer. A corrupt image is returned unchanged, so that its restore fails.
    #[must_use]
    pub fn with_timer_delays(self, delay_ms: impl Fn(u32) -> u32) -> Self {
        let Some(head) = self.unchecked_head().filter(|head| head.timers > 0) else { return self };
        let body = &self.0[..self.0.len() - DIGEST_BYTES];
        if body.len() < head.states_at() || XxHash64::oneshot(0, body) != self.digest() {
            return self;
        }
        let mut changed = Vec::with_capacity(self.0.len());
        changed.extend_from_slice(body);
        for bytes in changed[head.timers_at()..head.states_at()].chunks_mut(size_of::<PendingTimer>()) {
            let timer: PendingTimer = pod_read_unaligned(bytes);
            bytes.copy_from_slice(bytes_of(&PendingTimer { delay_ms: delay_ms(timer.delay_ms), ..timer }));
        }
        seal(changed)
    }

    pub(super) fn unchecked_head(&self) -> Option<Head> {
        self.0.get(..size_of::<Head>()).map(pod_read_unaligned)
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Envelope, KeySpace, ShardIndex};

    use super::super::{Builder, Schema};
    use super::*;

    #[test]
    fn delays_change_and_a_corrupt_image_gets_no_new_checksum() {
        let schema = Schema::new(7, KeySpace::Hashed, 1, ShardIndex(0), 99, 8);
        let image = |delay_ms| Builder::new(schema).finish(&[PendingTimer::new(Envelope::default(), delay_ms, false)]);
        assert_eq!(image(20).counts(), (0, 1));
        assert_eq!(image(20).with_timer_delays(|delay_ms| delay_ms - 5), image(15));
        for at in 0..image(20).bytes().len() {
            let mut bytes = image(20).bytes().to_vec();
            bytes[at] ^= 2;
            for corrupt in [Image::from(bytes[..at].to_vec()), Image::from(bytes)] {
                assert_eq!(corrupt.clone().with_timer_delays(|_| 0), corrupt);
            }
        }
    }
}
