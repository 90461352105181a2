//! Recovers state that a clock has stamped too far ahead (C6). Devices refuse such an image, and dead-letter such a message.
//!
//! A short lead is waited for, which keeps every actor's timestamps rising. A long one would keep the group down for as long, so those
//! timestamps are set back to the present.

use std::time::Duration;

use ringfleet_abi::Hlc;
use ringfleet_abi::limits::HLC_AHEAD_MS_MAX;
use ringfleet_gpu::image::Image;
use ringfleet_node_core::jobs::StoredShard;

use super::context::Context;

/// The longest lead that is waited for.
const WAIT_MS_MAX: u64 = 10_000;

/// Returns when devices accept every timestamp of these shards.
pub(super) async fn catch_up(context: &Context, shards: &mut [StoredShard]) {
    let env = &context.common.env;
    let newest_ms = shards.iter().map(|shard| newest(shard).wall_ms()).max().unwrap_or(0);
    let now_ms = env.wall_ms();
    let ahead_ms = newest_ms.saturating_sub(now_ms);
    if ahead_ms > WAIT_MS_MAX {
        tracing::warn!(
            group = context.group,
            ahead_ms,
            "the stored state was stamped by a clock that was ahead; setting its timestamps back"
        );
        shards.iter_mut().for_each(|shard| lower(shard, Hlc::from_wall_ms(now_ms)));
    } else if ahead_ms > HLC_AHEAD_MS_MAX {
        tracing::warn!(group = context.group, ahead_ms, "waiting for the clock to reach the stored state's timestamps");
        env.sleep(Duration::from_millis(ahead_ms)).await;
    }
}

fn newest(shard: &StoredShard) -> Hlc {
    let of_image = shard.image.as_ref().map_or(0, |image| Image::from_shared(image.bytes.clone()).newest_stamp().0);
    let in_flight = shard.channels.iter().flat_map(|(_, channel)| channel.envelopes.iter().copied());
    let journal = shard.records.iter().flat_map(|record| record.envelopes.iter());
    Hlc(in_flight.chain(journal).map(|message| message.hlc).fold(of_image, u64::max))
}

/// Every slot of a long message repeats its timestamp.
fn lower(shard: &mut StoredShard, limit: Hlc) {
    if let Some(image) = &mut shard.image {
        image.bytes = Image::from_shared(image.bytes.clone()).with_stamps_up_to(limit).into_shared();
    }
    let in_flight = shard.channels.iter_mut().flat_map(|(_, channel)| &mut channel.envelopes);
    let journal = shard.records.iter_mut().flat_map(|record| record.envelopes.flatten());
    in_flight.chain(journal).for_each(|message| message.hlc = message.hlc.min(limit.0));
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Envelope, ShardId};
    use ringfleet_proto::durable::{ChannelCut, JournalRecord};

    use super::*;

    /// A shard with a long message in flight and another in the journal.
    fn stored(in_flight_ms: u64, journal_ms: u64) -> StoredShard {
        let long = |ms| {
            Envelope { kind: 1, hlc: Hlc::from_wall_ms(ms).0, ..Envelope::default() }
                .split(&[0xff; 100])
                .collect::<Vec<_>>()
        };
        let shard = ShardId::default();
        let channel = ChannelCut { shard, generation: 1, first_seq: 1, envelopes: long(in_flight_ms) };
        let record = JournalRecord {
            shard,
            epoch: 1,
            session: 1,
            generation: 1,
            last_seq: 1,
            envelopes: long(journal_ms).into(),
            key_texts: Vec::new(),
            producers: Vec::new(),
        };
        StoredShard { channels: vec![(3, channel)], records: vec![record], ..StoredShard::default() }
    }

    #[test]
    fn every_slot_of_a_late_message_is_set_back() {
        for (mut late, expected) in [(stored(9_000, 500), stored(1_000, 500)), (stored(500, 9_000), stored(500, 1_000))]
        {
            assert_eq!(newest(&late).wall_ms(), 9_000);
            lower(&mut late, Hlc::from_wall_ms(1_000));
            assert_eq!((late.channels, late.records), (expected.channels, expected.records));
        }
    }
}
