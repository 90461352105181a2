//! A rate limit, by the generic cell rate algorithm.

/// How much a sender that was idle may send at once: a second's worth.
const BURST_NS: u64 = 1_000_000_000;

/// Spaces a sender's messages. A batch passes whole once the earlier ones are paid for, so no batch is too large to pass.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    messages_per_s: u64,
    /// When all that has passed is paid for.
    paid_at_ns: u64,
}

impl Pace {
    /// With a full burst.
    #[must_use]
    pub fn new(messages_per_s: u64) -> Self {
        Self { messages_per_s: messages_per_s.max(1), paid_at_ns: 0 }
    }

    /// Its rate.
    #[must_use]
    pub const fn messages_per_s(&self) -> u64 {
        self.messages_per_s
    }

    /// How long the next batch would have to wait.
    #[must_use]
    pub fn wait_ns(&self, now_ns: u64) -> u64 {
        self.paid_at_ns.saturating_sub(now_ns.saturating_add(BURST_NS - 1))
    }

    /// Whether it has its full burst again.
    #[must_use]
    pub const fn is_rested(&self, now_ns: u64) -> bool {
        self.paid_at_ns <= now_ns
    }

    /// Books a batch, and returns how long it has to wait.
    pub fn book(&mut self, now_ns: u64, messages: u64) -> u64 {
        let wait_ns = self.wait_ns(now_ns);
        let cost_ns = (u128::from(messages) * 1_000_000_000).div_ceil(self.messages_per_s.into());
        self.paid_at_ns = self.paid_at_ns.max(now_ns).saturating_add(cost_ns.try_into().unwrap_or(u64::MAX));
        wait_ns
    }
}
