//! C4 ask: one that is answered was handled, none is handled twice, and one that is refused is not handled, neither before nor later.

use super::Violation;
use crate::digest::Table;

/// An ask: its session, and its number there.
pub type Ask = (u64, u64);

/// What may become of an ask, one of them and once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// A handler has run for it.
    Handled,
    /// Its client was told that none has, or will.
    Refused,
}

/// The asks of which something has become.
#[derive(Debug, Default)]
pub struct Asks(Table<Ask, Fate>);

impl Asks {
    /// This has become of an ask.
    ///
    /// # Errors
    /// What broke.
    pub fn meet(&mut self, ask: Ask, fate: Fate) -> Result<(), Violation> {
        match self.0.insert(ask, fate) {
            Some(before) => Err(format!("C4: ask {} of session {} is {fate:?} after it was {before:?}", ask.1, ask.0)),
            None => Ok(()),
        }
    }

    /// Its client has a reply.
    ///
    /// # Errors
    /// What broke.
    pub fn answer(&self, ask: Ask) -> Result<(), Violation> {
        if self.0.get(&ask) != Some(&Fate::Handled) {
            return Err(format!("C4: ask {} of session {} was answered and not handled", ask.1, ask.0));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Fate::{Handled, Refused};
    use super::*;

    #[test]
    fn damaged_histories_are_flagged_and_good_ones_pass() {
        for (first, second) in [(Handled, Handled), (Handled, Refused), (Refused, Handled)] {
            let mut asks = Asks::default();
            assert!(asks.answer((1, 1)).is_err());
            asks.meet((1, 1), first).unwrap();
            asks.meet((2, 1), second).unwrap();
            assert_eq!(asks.answer((1, 1)).is_ok(), first == Handled);
            assert!(asks.meet((1, 1), second).unwrap_err().starts_with("C4: "));
        }
    }
}
