//! The buffer that holds a handler's sends until it returns.
//!
//! A failed invocation sends nothing, so sends wait here (C3, C7). A worker reuses one buffer for every message, so only bulk
//! messages can make it allocate. `max_sends` and `BULK_SENT_BYTES_MAX` bound what one invocation can send (C9).

use ringfleet_abi::limits::{MAX_SENDS_LIMIT, MESSAGE_SLOTS_MAX};
use ringfleet_abi::{Combiner, Envelope, SetId};

/// Where a send goes. The envelope holds the rest: the key, and the set unless it is only known by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// An actor of the set whose name has this tag (`fnv1a32`). The worker resolves it and fills in `to_set`. With
    /// `Flags::BROADCAST`, all active actors of that set.
    Tag(u32),
    /// An actor of this set, a client or a topic; `to_set` is filled in.
    Set(SetId),
    /// The actor itself, after this many milliseconds; `to_set` is filled in.
    Timer {
        /// The delay.
        delay_ms: u32,
    },
}

/// The sends of one invocation, in order. It has one entry per slot, and the slots of a message are adjacent.
#[derive(Clone, Debug)]
pub struct SendBuffer {
    messages: usize,
    targets: Vec<Target>,
    envelopes: Vec<Envelope>,
    /// The slots that may merge, in order.
    combiners: Vec<(usize, Combiner)>,
}

impl Default for SendBuffer {
    fn default() -> Self {
        Self::new()
    }
}

impl SendBuffer {
    /// An empty buffer.
    #[must_use]
    pub fn new() -> Self {
        const SLOTS: usize = MAX_SENDS_LIMIT * MESSAGE_SLOTS_MAX;
        Self {
            messages: 0,
            targets: Vec::with_capacity(SLOTS),
            envelopes: Vec::with_capacity(SLOTS),
            combiners: Vec::with_capacity(MAX_SENDS_LIMIT),
        }
    }

    /// The number of messages.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.messages
    }

    /// The number of slots that the messages take.
    #[must_use]
    #[inline]
    pub fn slots(&self) -> usize {
        self.envelopes.len()
    }

    /// Whether the buffer has no messages.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.messages == 0
    }

    /// Removes all sends.
    #[inline]
    pub fn clear(&mut self) {
        self.messages = 0;
        self.targets.clear();
        self.envelopes.clear();
        self.combiners.clear();
    }

    /// Targets and slots, in order and of equal length. The slots can be changed: a worker fills in `to_set` where
    /// the target is a [`Target::Tag`].
    #[inline]
    pub fn parts_mut(&mut self) -> (&[Target], &mut [Envelope]) {
        (&self.targets, &mut self.envelopes)
    }

    /// Whether a message in it may merge with others.
    #[must_use]
    #[inline]
    pub fn has_combiners(&self) -> bool {
        !self.combiners.is_empty()
    }

    /// [`SendBuffer::parts_mut`], and the positions of the slots that may merge, in order, each with its combiner.
    #[inline]
    pub fn parts_with_combiners(&mut self) -> (&[Target], &mut [Envelope], &[(usize, Combiner)]) {
        (&self.targets, &mut self.envelopes, &self.combiners)
    }

    /// The last message may merge with others.
    #[inline]
    pub(crate) fn allow_merge(&mut self, combiner: Combiner) {
        self.combiners.push((self.envelopes.len() - 1, combiner));
    }

    /// The slots, in order.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (Target, &Envelope)> {
        self.targets.iter().copied().zip(&self.envelopes)
    }

    /// Appends a message of one slot; `false` if the buffer is full.
    #[inline]
    pub(crate) fn push(&mut self, target: Target, slot: Envelope) -> bool {
        if self.messages >= MAX_SENDS_LIMIT {
            return false;
        }
        self.messages += 1;
        self.targets.push(target);
        self.envelopes.push(slot);
        true
    }

    /// The same for a message of several slots.
    pub(crate) fn push_split(&mut self, target: Target, header: Envelope, payload: &[u8]) -> bool {
        if self.messages >= MAX_SENDS_LIMIT {
            return false;
        }
        self.messages += 1;
        header.split_into(payload, &mut self.envelopes);
        self.targets.resize(self.envelopes.len(), target);
        true
    }
}
