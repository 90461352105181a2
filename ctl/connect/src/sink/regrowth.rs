//! When a destination that has made its batches smaller tries larger ones again.
//!
//! One bad record must not slow all later ones. But a limit of the receiver lasts, so each try that fails is followed by a longer pause.

/// The writes that must be accepted before the first try, and at most before a later one.
const WRITES_MIN: u32 = 16;
const WRITES_MAX: u32 = 1 << 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct Regrowth {
    accepted: u32,
    needed: u32,
    is_trying: bool,
}

impl Default for Regrowth {
    fn default() -> Self {
        Self { accepted: 0, needed: WRITES_MIN, is_trying: false }
    }
}

impl Regrowth {
    /// Notes a batch that was refused.
    pub(super) fn refuse(&mut self) {
        let needed = if self.is_trying { WRITES_MAX.min(self.needed * 4) } else { self.needed };
        *self = Self { accepted: 0, needed, is_trying: false };
    }

    /// Notes a batch that was accepted. Returns whether the next may be larger.
    pub(super) fn accept(&mut self) -> bool {
        self.accepted += 1;
        if self.is_trying && self.accepted >= WRITES_MIN {
            self.needed = WRITES_MIN;
        }
        let may_grow = self.accepted >= self.needed;
        if may_grow {
            (self.accepted, self.is_trying) = (0, true);
        }
        may_grow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_try_lengthens_the_pause_and_one_that_holds_ends_it() {
        let mut regrowth = Regrowth::default();
        let pauses = [true, true, true, false, false].map(|is_refused| {
            if is_refused {
                regrowth.refuse();
            }
            (1..).find(|_| regrowth.accept())
        });
        assert_eq!(pauses, [16, 64, 256, 16, 16].map(Some));
    }
}
