//! Reductions and barriers over the actors `0..members` of a set. `docs/develop/wide-actors.md` is the manual.
//!
//! The members form a tree in key order: the first key of a range is its root, and the rest is cut into up to four ranges.
//!
//! ```text
//!   0 ─┬─ 1 ─┬─ 2        A member merges its own value with the results of its ranges, left to right, and tells its parent.
//!      │     └─ 3        Member 0 broadcasts the result.
//!      ├─ 4 ─┬─ 5
//!      │     └─ 6        Each part also carries the messages that its range has sent less those it has received. Later receipts go
//!      └─ 7 ─── ..       straight to member 0, which waits for a balance of zero.
//! ```
//!
//! `#[handlers]` writes the handlers of these messages, which call the functions below. All of a round is actor state and ordinary messages,
//! so devices, migration and checkpoints know nothing of it.
#![allow(unsafe_code, reason = "`#[plain]` implements the traits that describe a struct's bytes")]

pub use ringfleet_macros::reduction;
use ringfleet_macros::{device_fn, plain};

use crate::ctx::Ctx;
use crate::fault::Fault;
use crate::message::AnyMessage;
use crate::plain::Plain;

/// The code of the fault when a member contributes before it has the result of its last round.
pub const STILL_WAITING: u16 = 65_520;
/// The code of the fault when an actor's key is not below `members`.
pub const NOT_A_MEMBER: u16 = 65_521;
/// The code of the fault when two members give different numbers of members in one round.
pub const MEMBERS_DIFFER: u16 = 65_522;
/// The code of the fault when more messages are received than sent, or one is of a round that the member has not reached.
pub const MISCOUNTED: u16 = 65_523;
/// The code of the fault when a member restarts at a round that it has used.
pub const ROUND_REUSED: u16 = 65_524;

/// The largest value of a reduction, in bytes. The rest of a message is its header.
pub const VALUE_BYTES_MAX: usize = 480;
/// The ranges below one member.
const FAN_IN: u32 = 4;
/// The values that a member holds: its own, and one for each range.
#[doc(hidden)]
pub const VALUES: usize = 1 + FAN_IN as usize;

/// The value of a reduction. Implemented by `#[reduction]`.
#[diagnostic::on_unimplemented(message = "`{Self}` cannot be reduced", note = "put `#[reduction]` on the struct")]
pub trait Reducible: AnyMessage {
    /// What each member holds.
    #[doc(hidden)]
    type State: Plain;

    /// Merges `right`, which belongs to higher keys, into this value.
    ///
    /// # Errors
    /// The fault with which a member would fail.
    fn merge(&mut self, right: &Self) -> Result<(), Fault>;
}

/// A field of an actor's state with which it takes part in reductions of `T`.
pub type Reduction<T> = <T as Reducible>::State;

/// A field of an actor's state with which it takes part in barriers.
#[plain]
#[derive(Debug, Default)]
pub struct Barrier {
    #[doc(hidden)]
    pub progress: Progress,
}

/// The result of a round in which member `k` contributes `values[k]`, bit for bit.
///
/// # Errors
/// The fault of a merge, or [`Fault::OutOfBounds`] if there are no values.
pub fn fold<T: Reducible>(values: &[T]) -> Result<T, Fault> {
    let (&(mut result), rest) = values.split_first().ok_or(Fault::OutOfBounds)?;
    for range in rest.chunks(rest.len().div_ceil(FAN_IN as usize).max(1)) {
        result.merge(&fold(range)?)?;
    }
    Ok(result)
}

/// One member's view of the rounds.
#[doc(hidden)]
#[plain]
#[derive(Debug, Default)]
pub struct Progress {
    /// The round of its next contribution.
    pub round: u64,
    /// Messages of that round that it has sent, less those that it has received.
    unsettled: i64,
    /// The round whose parts it gathers. Its ranges can be there before it is.
    open: u64,
    /// The sum of those parts' balances.
    balance: i64,
    members: u32,
    /// A bit for each value that is there.
    gathered: u16,
    /// 1 from its contribution until the result.
    pub waiting: u16,
}

/// What travels with a value on its way up.
#[doc(hidden)]
#[plain]
pub struct Head {
    pub round: u64,
    balance: i64,
    pub members: u32,
    /// Its place among the receiver's values.
    pub slot: u32,
}

/// A member's finished part of a round.
#[doc(hidden)]
#[plain]
pub struct Closed {
    pub head: Head,
    pub parent: u32,
    /// How many values to merge; 0 if something is still missing.
    pub values: u32,
}

/// Begins the member's next round, and returns the head of its own value.
#[doc(hidden)]
#[device_fn]
pub fn enter(progress: &mut Progress, members: u32, ctx: &mut Ctx) -> Head {
    if progress.waiting != 0 {
        ctx.fail(STILL_WAITING)
    }
    if ctx.key() >= members as u64 {
        ctx.fail(NOT_A_MEMBER)
    }
    let head = Head { round: progress.round, balance: progress.unsettled, members, slot: 0 };
    progress.round += 1;
    progress.unsettled = 0;
    progress.waiting = 1;
    head
}

/// Whether this is the open round. A later one takes its place: the earlier one was abandoned.
#[device_fn]
fn reach(progress: &mut Progress, round: u64) -> bool {
    if round > progress.open {
        progress.open = round;
        progress.balance = 0;
        progress.gathered = 0;
    }
    round == progress.open
}

/// Counts a part, unless it is of an earlier round or repeats one, as after a member has lost its state.
#[doc(hidden)]
#[device_fn]
pub fn admit(progress: &mut Progress, head: &Head, ctx: &mut Ctx) -> bool {
    if !reach(progress, head.round) {
        return false;
    }
    if progress.gathered != 0 && progress.members != head.members {
        ctx.fail(MEMBERS_DIFFER)
    }
    let bit = 1_u16 << head.slot;
    if progress.gathered & bit != 0 {
        return false;
    }
    progress.members = head.members;
    progress.gathered |= bit;
    progress.balance += head.balance;
    true
}

/// The place of a member in the tree: its parent, its slot there, and how many values it merges.
#[device_fn]
fn place(key: u32, members: u32) -> (u32, u32, u32) {
    let (mut parent, mut slot, mut first, mut rest) = (0_u32, 0_u32, 0_u32, members - 1);
    while first != key {
        let length = (rest - 1) / FAN_IN + 1;
        let range = (key - first - 1) / length;
        parent = first;
        slot = range + 1;
        first += 1 + range * length;
        rest = length.min(rest - range * length) - 1;
    }
    let ranges = if rest == 0 { 0 } else { (rest - 1) / ((rest - 1) / FAN_IN + 1) + 1 };
    (parent, slot, 1 + ranges)
}

/// Ends the member's part of the open round if nothing is missing.
#[doc(hidden)]
#[device_fn]
pub fn close(progress: &mut Progress, ctx: &mut Ctx) -> Closed {
    let head = Head { round: progress.open, balance: progress.balance, members: progress.members, slot: 0 };
    let mut closed = Closed { head, parent: 0, values: 0 };
    if progress.gathered & 1 == 0 {
        return closed;
    }
    let (parent, slot, values) = place(ctx.key() as u32, progress.members);
    if progress.gathered.count_ones() != values || (ctx.key() == 0 && progress.balance > 0) {
        return closed;
    }
    if ctx.key() == 0 && progress.balance < 0 {
        ctx.fail(MISCOUNTED)
    }
    reach(progress, head.round + 1);
    closed.head.slot = slot;
    closed.parent = parent;
    closed.values = values;
    closed
}

/// Whether the member waits for the result of this round, which then ends.
#[doc(hidden)]
#[device_fn]
pub fn release(progress: &mut Progress, round: u64, members: u32, ctx: &mut Ctx) -> bool {
    if progress.waiting == 0 || round != progress.round - 1 {
        return false;
    }
    if ctx.key() >= members as u64 {
        ctx.fail(MEMBERS_DIFFER)
    }
    progress.waiting = 0;
    true
}

/// Counts messages that the next round waits for.
#[doc(hidden)]
#[device_fn]
pub fn count_sent(progress: &mut Progress, count: u32) {
    progress.unsettled += count as i64;
}

/// Counts a message as handled. Returns whether member 0 must be told, because the member's balance has already left.
#[doc(hidden)]
#[device_fn]
pub fn count_received(progress: &mut Progress, round: u64, ctx: &mut Ctx) -> bool {
    if round > progress.round {
        ctx.fail(MISCOUNTED)
    }
    if round == progress.round {
        progress.unsettled -= 1;
        return false;
    }
    progress.waiting != 0 && round + 1 == progress.round
}

/// On member 0: counts a message that was handled after its receiver had contributed.
#[doc(hidden)]
#[device_fn]
pub fn count_late(progress: &mut Progress, round: u64) {
    if reach(progress, round) {
        progress.balance -= 1;
    }
}

/// Abandons the open round, and makes `round` the next.
#[doc(hidden)]
#[device_fn]
pub fn restart(progress: &mut Progress, round: u64, ctx: &mut Ctx) {
    if round < progress.round {
        ctx.fail(ROUND_REUSED)
    }
    progress.round = round;
    progress.unsettled = 0;
    progress.waiting = 0;
    reach(progress, round);
}

#[cfg(test)]
mod tests;
