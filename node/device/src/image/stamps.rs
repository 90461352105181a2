//! The timestamps in an image, for state that a wrong clock has stamped.

use bytemuck::{bytes_of, pod_read_unaligned};
use ringfleet_abi::{Envelope, Hlc};

use super::{Actor, DIGEST_BYTES, Head, Image, PendingTimer, seal};

#[doc(hidden)]
impl Image {
    /// The latest timestamp that it claims to hold. Nothing is checked, and the states are not read.
    #[must_use]
    pub fn newest_stamp(&self) -> Hlc {
        let Some(head) = self.unchecked_head().filter(|head| head.states_at() <= self.0.len()) else { return Hlc(0) };
        let actors = self.0[size_of::<Head>()..head.timers_at()].chunks_exact(size_of::<Actor>());
        let timers = self.0[head.timers_at()..head.states_at()].chunks_exact(size_of::<PendingTimer>());
        let actors = actors.map(|bytes| pod_read_unaligned::<Actor>(bytes).hlc());
        let timers =
            timers.map(|bytes| bytemuck::cast::<_, Envelope>(pod_read_unaligned::<PendingTimer>(bytes).envelope).hlc);
        Hlc(actors.chain(timers).fold(head.floor, u64::max))
    }

    /// The same actors and timers with no timestamp after `limit`. A corrupt image is returned unchanged, so that its restore fails.
    #[must_use]
    pub fn with_stamps_up_to(self, limit: Hlc) -> Self {
        let Ok(contents) = self.clone().read() else { return self };
        let head = Head { floor: contents.head.floor.min(limit.0), ..contents.head };
        let mut bytes = Vec::with_capacity(self.0.len());
        bytes.extend_from_slice(bytes_of(&head));
        for (mut actor, _) in contents.actors() {
            actor.stamp = (actor.stamp & Actor::FAILED) | actor.hlc().min(limit.0);
            // A window of restarts holds the time of its start above its count, as a timestamp does.
            let window = Hlc(actor.window);
            if actor.failure().is_none() && window.wall_ms() > limit.wall_ms() {
                actor.window = Hlc::from_wall_ms(limit.wall_ms()).0 | u64::from(window.counter());
            }
            bytes.extend_from_slice(bytes_of(&actor));
        }
        for timer in contents.timers() {
            let envelope: Envelope = bytemuck::cast(timer.envelope);
            let envelope = bytemuck::cast(Envelope { hlc: envelope.hlc.min(limit.0), ..envelope });
            bytes.extend_from_slice(bytes_of(&PendingTimer { envelope, ..timer }));
        }
        bytes.extend_from_slice(&self.0[head.states_at()..self.0.len() - DIGEST_BYTES]);
        seal(bytes)
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{KeySpace, ShardIndex};

    use super::super::{Builder, Schema};
    use super::*;

    /// An image whose floor, active actor, failed actor and timer have these times.
    fn image(times_ms: [u64; 4]) -> Image {
        let [floor, active, failed, timer] = times_ms.map(|ms| Hlc::from_wall_ms(ms).0);
        let mut builder = Builder::new(Schema::new(7, KeySpace::Hashed, 1, ShardIndex(0), 99, 3));
        builder.raise_floor(floor);
        builder.push(Actor { key: 1, stamp: active, drawn: 6, window: active | 2 }, &[1, 2, 3]);
        builder.push(Actor { key: 2, stamp: failed | Actor::FAILED, drawn: 0, window: 1 << 40 }, &[4, 5, 6]);
        builder.finish(&[PendingTimer::new(Envelope { kind: 1, hlc: timer, ..Envelope::default() }, 20, false)])
    }

    #[test]
    fn each_late_stamp_is_found_and_lowered_and_nothing_else_changes() {
        let limit = Hlc::from_wall_ms(1_000);
        for late in 0..4 {
            let with = |ms| image(std::array::from_fn(|at| if at == late { ms } else { 500 }));
            assert_eq!(with(9_000).newest_stamp(), Hlc::from_wall_ms(9_000));
            assert_eq!(with(9_000).with_stamps_up_to(limit), with(1_000));
        }
        let mut corrupt = image([9_000; 4]).bytes().to_vec();
        corrupt[60] ^= 1;
        assert_eq!(Image::from(corrupt.clone()).with_stamps_up_to(limit).bytes(), corrupt);
        assert_eq!(Image::from(corrupt[..70].to_vec()).newest_stamp(), Hlc(0));
    }
}
