//! `procint.prefix`: a sequence of activities with which cases have begun.
//!
//! The prefixes form a tree, whose root has the key 0 and no actor. The cases of a variant are those that have reached its prefix and
//! none of its children. So the variants are current without a message that ends a case.

use ringfleet_actor::prelude::*;

/// Cases have reached this prefix.
#[message]
pub struct Extended {
    /// The key of the prefix that they had before.
    pub parent: u64,
    /// How many there are.
    #[combine(sum)]
    pub cases: u32,
    /// The activity that they added.
    pub activity: u16,
}

/// The key is the hash of the parent's key and the last activity.
#[actor(name = "procint.prefix", max_sends = 1, init = zero)]
pub struct Prefix {
    /// The key of the prefix without the last activity.
    pub parent: u64,
    /// The cases that have reached it.
    pub cases: u32,
    /// The last activity.
    pub activity: u16,
}

#[handlers]
impl Prefix {
    fn on_extended(&mut self, m: &Extended, ctx: &mut Ctx) {
        // Two prefixes with one hash.
        if self.cases != 0 && (self.parent != m.parent || self.activity != m.activity) {
            ctx.fail(1)
        }
        self.parent = m.parent;
        self.activity = m.activity;
        self.cases += m.cases;
    }
}
