//! Durable replies that their client has not received: those of a replay, and those that found no connection (C4, C5).
//!
//! The client resends an unacknowledged ask, the duplicate filter drops it, and the reply comes from here.

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::{Envelope, SessionId, ShardId};

use crate::node::NodeProto;
use crate::node::leaving::sender;
use crate::peer::Source;
use crate::wire::RunHeader;

/// Slots kept for one session and shard; the oldest are dropped.
const CHANNEL_SLOTS_MAX: usize = 4 << 10;
/// Slots kept in all; the oldest session's are dropped.
const SLOTS_MAX: usize = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct Unclaimed {
    by_channel: BTreeMap<(SessionId, ShardId), VecDeque<Envelope>>,
    slots: usize,
}

impl NodeProto {
    pub(super) fn keep_unclaimed(&mut self, reply: &Envelope) {
        let (Some((session, 1..)), Some(shard)) = (reply.to().as_client(), sender(&self.sets, reply)) else { return };
        let Unclaimed { by_channel, slots } = &mut self.durable.unclaimed;
        let replies = by_channel.entry((session, shard)).or_default();
        if replies.len() == CHANNEL_SLOTS_MAX {
            replies.pop_front();
        } else {
            *slots += 1;
        }
        replies.push_back(*reply);
        if *slots > SLOTS_MAX {
            *slots -= by_channel.pop_first().map_or(0, |(_, replies)| replies.len());
        }
    }

    /// A rollback undoes what these replies say, and its replay makes them again.
    pub(super) fn forget_unclaimed(&mut self, sets: &[u16]) {
        let Unclaimed { by_channel, slots } = &mut self.durable.unclaimed;
        by_channel.retain(|(_, shard), _| !sets.contains(&shard.set.0));
        *slots = by_channel.values().map(VecDeque::len).sum();
    }

    /// Sends as many of the newest replies as the client has duplicates to resend. It ignores those that it does not wait for.
    #[inline]
    pub(super) fn resend_unclaimed(&mut self, source: u32, of: Source, run: &RunHeader) {
        let Source::Client(session) = of else { return };
        let Some(mut replies) = self.durable.unclaimed.by_channel.remove(&(session, run.shard)) else { return };
        self.durable.unclaimed.slots -= replies.len();
        let duplicates = self.inbound.duplicates_from(source, run) as usize;
        let asks = replies.make_contiguous().chunk_by(|one, next| one.to_key == next.to_key);
        let wanted: usize = asks.rev().take(duplicates).map(<[Envelope]>::len).sum();
        replies.range(replies.len() - wanted..).for_each(|reply| _ = self.reply(reply));
    }
}
