//! Long messages and broadcasts.

use ringfleet_actor::prelude::*;

use crate::fold;
use crate::relay::{Mark, Stream};

/// Two slots.
#[message]
pub struct Note {
    /// Any bits.
    pub words: [u64; 5],
}

/// Sixteen slots, the most that a long message has.
#[message]
pub struct Letter {
    /// Any bits.
    pub words: [u64; 64],
}

/// Asks for a [`Letter`] that depends on the ordered digest.
#[message]
pub struct Collect {}

/// Broadcasts a [`News`].
#[message]
pub struct Announce {
    /// Any bits.
    pub value: u64,
}

/// Is added to a sum.
#[message]
pub struct News {
    /// Any bits.
    pub value: u64,
}

/// Streams messages of 1, 2 and 16 slots.
#[actor(name = "selftest.courier", width = lane, max_sends = 4)]
#[derive(Default)]
pub struct Courier {
    ordered: u64,
    news: u64,
}

#[device_fn]
fn letter(seed: u64) -> Letter {
    let mut words = [0_u64; 64];
    for at in 0..64 {
        words[at] = fold(seed, at as u64);
    }
    Letter { words }
}

#[handlers]
impl Courier {
    fn on_stream(&mut self, m: &Stream, ctx: &mut Ctx) {
        let value = fold(m.seed, m.left);
        ctx.tell(Courier::at(m.to), &Mark { value });
        ctx.tell(Courier::at(m.to), &Note { words: [value, 1, 2, 3, !value] });
        ctx.tell(Courier::at(m.to), &letter(value));
        if m.left > 1 {
            ctx.tell(Courier::at(ctx.key()), &Stream { seed: m.seed, to: m.to, left: m.left - 1 });
        }
    }

    fn on_mark(&mut self, m: &Mark, _ctx: &mut Ctx) {
        self.ordered = fold(self.ordered, m.value);
    }

    fn on_note(&mut self, m: &Note, _ctx: &mut Ctx) {
        for word in m.words {
            self.ordered = fold(self.ordered, word);
        }
    }

    fn on_letter(&mut self, m: &Letter, _ctx: &mut Ctx) {
        for at in 0..64 {
            self.ordered = fold(self.ordered, m.words[at]);
        }
    }

    fn on_collect(&mut self, _m: &Collect, ctx: &mut Ctx) {
        ctx.reply(&letter(self.ordered));
    }

    fn on_announce(&mut self, m: &Announce, ctx: &mut Ctx) {
        ctx.broadcast(Courier::all(), &News { value: m.value });
    }

    fn on_news(&mut self, m: &News, _ctx: &mut Ctx) {
        self.news = self.news.wrapping_add(m.value);
    }
}
