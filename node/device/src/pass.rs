//! Taking egress from many rings, or many devices, in turn (C3, C9).
//!
//! Whoever drives a device acknowledges nothing before it has taken all that had been sent by a certain moment. While everybody goes on sending
//! something is always left; so a *pass* takes from each source what it had when the pass came to it, and then it is over. A source that gives
//! less than there is room for has given that, and so has the whole.
//!
//! A source's turn ends only behind a whole message. If the buffer is full before that, the next call begins with the rest.

use ringfleet_abi::Envelope;

/// A pass over several sources, again and again.
#[derive(Debug, Default)]
pub struct Pass {
    /// Sources that have given what they had.
    given: Vec<bool>,
    /// Whose turn is first.
    pub first: usize,
    /// Some may have more of what they had when it began.
    pub is_under_way: bool,
    /// The last call ended inside a message of the source `first`.
    is_cut: bool,
}

impl Pass {
    pub fn over(sources: usize) -> Self {
        Self { given: vec![false; sources], first: 0, is_under_way: false, is_cut: false }
    }

    /// Whether the next envelope has to continue a message.
    pub(crate) fn is_inside_a_message(&self) -> bool {
        self.is_cut
    }

    /// Takes from all sources, in order for each, and returns how much. Less than there is room for ends the pass.
    pub fn take(&mut self, envelopes: &mut [Envelope], mut take: impl FnMut(usize, &mut [Envelope]) -> usize) -> usize {
        let sources = self.given.len();
        let (mut taken, mut cut) = (0, (self.is_cut && envelopes.is_empty()).then_some(self.first));
        // A share of each first, so that nobody's ring stands still behind the others'; then whatever there is room for.
        for most in [envelopes.len().div_ceil(sources), envelopes.len()] {
            for source in (self.first..sources).chain(0..self.first) {
                let room = most.min(envelopes.len() - taken);
                if room == 0 || self.given[source] {
                    continue;
                }
                let count = take(source, &mut envelopes[taken..taken + room]);
                self.given[source] = count < room;
                taken += count;
                let missing = if count < room { 0 } else { envelopes[taken - 1].slots_after() };
                let room = missing.min(envelopes.len() - taken);
                if room > 0 {
                    let count = take(source, &mut envelopes[taken..taken + room]);
                    self.given[source] = count < room;
                    taken += count;
                }
                if room < missing {
                    cut = Some(source);
                }
            }
        }
        self.first = cut.unwrap_or((self.first + 1) % sources);
        self.is_cut = cut.is_some();
        self.is_under_way = taken == envelopes.len();
        if !self.is_under_way {
            self.given.fill(false);
        }
        taken
    }
}
