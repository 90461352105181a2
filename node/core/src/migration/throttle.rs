//! Throttles migrations: decides when the next shards may leave this node.
//!
//! A source sends one batch at a time, and cools down after it in proportion to the messages that the node took in meanwhile. Shards wait
//! for their turn while they still run. Slowing the copy itself would lengthen their pause.

use ringfleet_proto::now::NS_PER_MS;

use super::{Context, Migration, Step};
use crate::limits::{COOLDOWN_FACTOR_MAX, COOLDOWN_MS_MAX, COOLDOWN_NS_PER_MESSAGE, TURN_IDLE_MS};

/// A sample of the clock, and of the messages that the node has taken in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoadSample {
    ns: u64,
    messages: u64,
}

impl LoadSample {
    pub fn of(cx: &Context<'_>) -> Self {
        Self { ns: cx.now.mono_ns, messages: cx.ledger.client_in + cx.ledger.node_in + cx.ledger.egress_in }
    }
}

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The sample up to which migrations have been charged. Migrations that overlap are charged once.
    charged: LoadSample,
    cooldown_end_ns: u64,
    pub is_off: bool,
}

impl Throttle {
    /// Extends the cooldown for a shard that was copied from or to this node between these samples.
    pub fn charge(&mut self, began: LoadSample, now: LoadSample) {
        let from = began.max(std::mem::replace(&mut self.charged, now));
        let for_messages = now.messages.saturating_sub(from.messages).saturating_mul(COOLDOWN_NS_PER_MESSAGE);
        let cooldown_ns = for_messages.min(now.ns.saturating_sub(from.ns).saturating_mul(COOLDOWN_FACTOR_MAX));
        self.cooldown_end_ns =
            self.cooldown_end_ns.max(now.ns).saturating_add(cooldown_ns).min(now.ns + COOLDOWN_MS_MAX * NS_PER_MS);
    }

    /// When the next batch may be paused, unless one of `all` makes progress before.
    pub fn next_turn_ns(&self, all: &[Migration]) -> u64 {
        let sending = all.iter().filter(|migration| migration.is_sending());
        let idle_ns = sending.map(|migration| migration.progress_ns + TURN_IDLE_MS * NS_PER_MS);
        idle_ns.fold(if self.is_off { 0 } else { self.cooldown_end_ns }, u64::max)
    }
}

impl Migration {
    /// Whether the shard is paused, and not all of it has been given to the link yet.
    fn is_sending(&self) -> bool {
        let has_more = match &self.upload {
            Some(upload) => !upload.is_sent(),
            None => matches!(self.step, Step::Pausing(_)),
        };
        has_more && !self.is_target && !self.failed && !self.view.phase.is_decided()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The end of the cooldown in ms, after migrations that each ran between two times in ms while so many messages came in each ms.
    fn cooldown_end_ms(messages_per_ms: u64, migrations: &[(u64, u64)]) -> u64 {
        let at = |ms| LoadSample { ns: ms * NS_PER_MS, messages: ms * messages_per_ms };
        let mut throttle = Throttle::default();
        migrations.iter().for_each(|&(began, ended)| throttle.charge(at(began), at(ended)));
        throttle.next_turn_ns(&[]) / NS_PER_MS
    }

    #[test]
    fn a_cooldown_grows_with_the_load_up_to_its_bounds() {
        let as_long = NS_PER_MS / COOLDOWN_NS_PER_MESSAGE;
        let cooldowns = [0, as_long, 1000 * as_long].map(|load| cooldown_end_ms(load, &[(100, 110)]) - 110);
        assert_eq!(cooldowns, [0, 10, 10 * COOLDOWN_FACTOR_MAX]);
        assert_eq!(cooldown_end_ms(as_long, &[(0, 60_000)]), 60_000 + COOLDOWN_MS_MAX);
    }

    #[test]
    fn migrations_that_overlap_are_charged_once() {
        let as_long = NS_PER_MS / COOLDOWN_NS_PER_MESSAGE;
        assert_eq!(cooldown_end_ms(as_long, &[(100, 110), (100, 110), (105, 112)]), 110 + 12);
    }
}
