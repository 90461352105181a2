//! An actor that uses long messages, topics, broadcasts and deferred replies, and notices when they are out of order or damaged.

use ringfleet_actor::prelude::*;

/// The type's name, and that of its first set.
pub const SCRIBE: &str = "test.scribe";
/// The set to which scribes forward their notes.
pub const ARCHIVE: &str = "test.archive";
/// Every note that a scribe gets from a client.
pub const NOTES: Topic<Note> = Topic::new("test.notes");

/// 512 bytes. The notes to one actor are numbered from 1.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Note {
    /// Its number.
    pub seq: u64,
    /// 1: publish it. 2: forward it to [`ARCHIVE`]. 3: both.
    pub then: u64,
    /// `seq + i`.
    pub words: [u64; 62],
}

impl Note {
    /// An undamaged note.
    #[must_use]
    pub fn new(seq: u64, then: u64) -> Self {
        Self { seq, then, words: std::array::from_fn(|at| seq + at as u64) }
    }
}

/// A watermark: every actor has had this many notes.
#[message]
pub struct Mark {
    /// How many.
    pub notes: u64,
}

/// Asks for the last [`Note`].
#[message]
pub struct LastNote {}

/// Asks for a [`Note`] that is only sent at the next [`Mark`].
#[message]
pub struct AwaitMark {}

/// Fails the actor.
#[message]
pub struct Spill {}

/// The line on which [`Spill`] fails.
#[must_use]
pub fn spill_location() -> String {
    let line = include_str!("scribe.rs").lines().position(|line| line.trim() == "self.notes -= self.notes + 1;");
    format!("tests/src/scribe.rs:{}", line.map_or(0, |line| line + 1))
}

/// Counts notes and marks.
#[actor(name = "test.scribe", width = lane, init = zero)]
pub struct Scribe {
    /// Notes handled.
    pub notes: u64,
    /// Marks handled.
    pub marks: u64,
    /// Notes and marks that were out of order or damaged.
    pub wrong: u64,
    words: [u64; 62],
    is_awaited: u64,
    waiting: ReplyTo,
}

#[handlers]
impl Scribe {
    fn on_note(&mut self, m: &Note, ctx: &mut Ctx) {
        self.notes += 1;
        self.words = m.words;
        for (at, word) in m.words.iter().enumerate() {
            if m.seq != self.notes || *word != m.seq + at as u64 {
                self.wrong += 1;
            }
        }
        if m.then & 1 != 0 {
            ctx.publish(NOTES, m);
        }
        if m.then & 2 != 0 {
            ctx.tell(Scribe::in_set("test.archive", ctx.key()), &Note { seq: m.seq, then: 0, words: m.words });
        }
    }

    fn on_mark(&mut self, m: &Mark, ctx: &mut Ctx) {
        self.marks += 1;
        if m.notes != self.notes {
            self.wrong += 1;
        }
        if self.is_awaited != 0 {
            self.is_awaited = 0;
            ctx.reply_to(self.waiting, &Note { seq: self.notes, then: 0, words: self.words });
        }
    }

    fn on_last(&mut self, _m: &LastNote, ctx: &mut Ctx) {
        ctx.reply(&Note { seq: self.notes, then: 0, words: self.words });
    }

    fn on_await(&mut self, _m: &AwaitMark, ctx: &mut Ctx) {
        self.is_awaited = 1;
        self.waiting = ctx.defer_reply();
    }

    fn on_spill(&mut self, _m: &Spill, _ctx: &mut Ctx) {
        self.notes -= self.notes + 1;
    }
}
