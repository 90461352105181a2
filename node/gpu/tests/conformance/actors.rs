//! The actors of the conformance tests. Each folds what it gets into a digest that depends on the order.

use ringfleet_actor::prelude::*;

#[message]
pub struct Mark {
    pub number: u64,
}
/// Two slots.
#[message]
pub struct Note {
    pub number: u64,
    pub words: [u64; 4],
}
/// Sixteen slots.
#[message]
pub struct Blob {
    pub words: [u64; 64],
}
/// Is published and sent back.
#[message]
pub struct Echo {
    pub words: [u64; 13],
}
/// Sends `to` a `Mark`, a `Note` and a `Blob` for each number from `left` down to 1.
#[message]
pub struct Stream {
    pub to: u64,
    pub left: u64,
}
/// Sends `to` the mark 1, every `Scribe` the note 2, `to` the mark 3, and every `Tally` the mark 4.
#[message]
pub struct Shout {
    pub to: u64,
}
#[message]
pub struct Wait {}
#[message]
pub struct Wake {}
#[message]
pub struct Report {}
#[message]
pub struct Later {
    pub delay_ms: u32,
}
#[message]
pub struct Divide {
    pub by: u64,
}
#[message]
pub struct Flag {
    pub on: bool,
}
#[message]
pub struct Quit {}

pub const ECHOES: Topic<Echo> = Topic::new("test.echoes");
pub const DIGESTS: Topic<Mark> = Topic::new("test.digests");

pub const FOLD_FACTOR: u64 = 1_000_003;

#[device_fn]
fn fold(digest: u64, word: u64) -> u64 {
    digest.wrapping_mul(FOLD_FACTOR).wrapping_add(word)
}

/// One-slot messages only: alone, it runs in a kernel without long messages.
#[actor(name = "test.tally", width = lane, max_sends = 1)]
pub struct Tally {
    digest: u64,
    constant: [u64; 4],
}

impl Default for Tally {
    fn default() -> Self {
        Self { digest: 0, constant: [11, 12, 13, 14] }
    }
}

/// Where `Tally` divides.
pub const DIVISION_LINE: u32 = line!() + 5;

#[handlers]
impl Tally {
    fn on_divide(&mut self, m: &Divide, _ctx: &mut Ctx) {
        self.digest /= m.by;
    }
    fn on_mark(&mut self, m: &Mark, _ctx: &mut Ctx) {
        self.digest = fold(self.digest, m.number);
    }
    fn on_report(&mut self, _m: &Report, ctx: &mut Ctx) {
        ctx.publish(DIGESTS, &Mark { number: self.digest });
    }
    fn on_later(&mut self, m: &Later, ctx: &mut Ctx) {
        ctx.after(m.delay_ms, &Mark { number: 99 });
    }
    fn on_flag(&mut self, m: &Flag, _ctx: &mut Ctx) {
        self.constant[0] = m.on as u64;
    }
    fn on_quit(&mut self, _m: &Quit, ctx: &mut Ctx) {
        ctx.stop();
    }
}

#[actor(name = "test.scribe", width = lane, max_sends = 4)]
#[derive(Default)]
pub struct Scribe {
    digest: u64,
    waiting: ReplyTo,
}

#[handlers]
impl Scribe {
    fn on_mark(&mut self, m: &Mark, _ctx: &mut Ctx) {
        self.digest = fold(self.digest, m.number);
    }
    fn on_note(&mut self, m: &Note, _ctx: &mut Ctx) {
        self.digest = fold(fold(self.digest, m.number), m.words[3]);
    }
    fn on_blob(&mut self, m: &Blob, _ctx: &mut Ctx) {
        for at in 0..64 {
            self.digest = fold(self.digest, m.words[at]);
        }
    }
    fn on_echo(&mut self, m: &Echo, ctx: &mut Ctx) {
        ctx.publish(ECHOES, &Echo { words: m.words });
        ctx.reply(&Echo { words: m.words });
    }
    fn on_stream(&mut self, m: &Stream, ctx: &mut Ctx) {
        let mut words = [0_u64; 64];
        for at in 0..64 {
            words[at] = m.left + at as u64;
        }
        ctx.tell(Scribe::at(m.to), &Mark { number: m.left });
        ctx.tell(Scribe::at(m.to), &Note { number: m.left, words: [0, 0, 0, 7] });
        ctx.tell(Scribe::at(m.to), &Blob { words });
        if m.left > 1 {
            ctx.tell(Scribe::at(ctx.key()), &Stream { to: m.to, left: m.left - 1 });
        }
    }
    fn on_shout(&mut self, m: &Shout, ctx: &mut Ctx) {
        ctx.tell(Scribe::at(m.to), &Mark { number: 1 });
        ctx.broadcast(Scribe::all(), &Note { number: 2, words: [0, 0, 0, 7] });
        ctx.tell(Scribe::at(m.to), &Mark { number: 3 });
        ctx.broadcast(Tally::all(), &Mark { number: 4 });
    }
    fn on_flag(&mut self, m: &Flag, ctx: &mut Ctx) {
        ctx.broadcast(Scribe::all_in("test.wide"), &Blob { words: [0; 64] });
        if m.on {
            ctx.broadcast(Scribe::all_in("test.wide"), &Mark { number: 0 });
        }
    }
    fn on_wait(&mut self, _m: &Wait, ctx: &mut Ctx) {
        self.waiting = ctx.defer_reply();
    }
    fn on_wake(&mut self, _m: &Wake, ctx: &mut Ctx) {
        ctx.reply_to(self.waiting, &Note { number: self.digest, words: [1, 2, 3, 4] });
    }
}

/// Sends one short message to each kind of destination.
#[actor(name = "test.sender", width = lane, max_sends = 3)]
#[derive(Default)]
pub struct Sender {
    sent: u64,
}

#[handlers]
impl Sender {
    fn on_stream(&mut self, m: &Stream, ctx: &mut Ctx) {
        ctx.tell(Sender::at(m.to), &Mark { number: m.left });
        ctx.publish(DIGESTS, &Mark { number: m.left });
        ctx.reply(&Mark { number: m.left });
        self.sent += 3;
    }
    fn on_mark(&mut self, _m: &Mark, _ctx: &mut Ctx) {}
}
