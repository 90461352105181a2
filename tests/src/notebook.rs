//! An actor with real records and a topic, for the tests of the gateway and the Python client.

#![allow(missing_docs, reason = "the names say it all")]

use ringfleet_actor::prelude::*;

pub const NOTES: Topic<Memo> = Topic::new("test.notebook");

#[message]
pub struct Memo {
    pub id: u64,
    pub text: BoundedString<200>,
    pub urgent: bool,
    pub weight: f64,
    pub wide: u128,
    pub tags: BoundedVec<u16, 4>,
}

/// Publishes the note and replies with it.
#[actor(name = "test.notebook", max_sends = 2)]
#[derive(Default)]
pub struct Notebook {
    notes: u64,
    last: BoundedString<200>,
}

#[handlers]
impl Notebook {
    fn on_memo(&mut self, m: &Memo, ctx: &mut Ctx) {
        self.notes += 1;
        self.last = m.text;
        ctx.publish(NOTES, m);
        ctx.reply(m);
    }
}
