//! The sends of code that has no Rust types.

use ringfleet_abi::limits::TIMER_DELAY_MS_MAX;
use ringfleet_abi::{ActorId, Combiner, Flags, SetId};

use crate::{Ctx, Fault, Target};

/// A message as bytes.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    pub kind: u16,
    pub combiner: Combiner,
    /// It is no bulk message.
    pub payload: &'a [u8],
}

/// A call of `Ctx` that sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sending {
    Tell,
    Reply,
    ReplyTo,
    After,
    Publish,
    Broadcast,
    TellMember,
    BroadcastMembers,
}

impl Sending {
    /// The call with this name in `ringfleet_ir::ctx::CALLS`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "tell" => Self::Tell,
            "reply" => Self::Reply,
            "reply_to" => Self::ReplyTo,
            "after" => Self::After,
            "publish" => Self::Publish,
            "broadcast" => Self::Broadcast,
            "__tell_member" => Self::TellMember,
            "__broadcast_members" => Self::BroadcastMembers,
            _ => return None,
        })
    }

    /// Does what the method of that name does, given the words of its other arguments.
    ///
    /// # Errors
    /// As that method.
    #[inline(always)]
    pub fn send(self, ctx: &mut Ctx<'_>, [first, second]: [u64; 2], message: Outgoing<'_>) -> Result<(), Fault> {
        let member = |key| ActorId::new(SetId::NONE, key);
        let (target, to, flags) = match self {
            Self::Tell => (Target::Tag(first as u32), member(second), Flags::NONE),
            Self::TellMember => (Target::Tag(ctx.own_tag()), member(first), Flags::NONE),
            Self::Broadcast => (Target::Tag(first as u32), member(0), Flags::BROADCAST),
            Self::BroadcastMembers => (Target::Tag(ctx.own_tag()), member(0), Flags::BROADCAST),
            Self::Publish => (Target::Set(SetId::CLIENT), ActorId::topic(first as u32), Flags::NONE),
            Self::After if first > TIMER_DELAY_MS_MAX.into() => return Err(Fault::DelayTooLong),
            Self::After => (Target::Timer { delay_ms: first as u32 }, ctx.me(), Flags::NONE),
            Self::Reply => {
                let (to, is_ask) = (ctx.defer_reply().sender(), ctx.incoming().flags().has(Flags::ASK));
                (Target::Set(to.set), to, if is_ask { Flags::REPLY } else { Flags::NONE })
            }
            Self::ReplyTo => {
                let to = ActorId::new(SetId(second as u16), first);
                if to == ctx.sender() {
                    let _ = ctx.defer_reply();
                }
                (Target::Set(to.set), to, if to.set == SetId::CLIENT { Flags::REPLY } else { Flags::NONE })
            }
        };
        ctx.send_bytes(target, to, message, flags)
    }
}
