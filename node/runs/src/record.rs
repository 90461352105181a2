//! The flag by which a device knows the records of a producer (C3, C5).
//!
//! A record that meets a full shard closes the shard's gate, so no later one is executed and the producer's position can stay before it.
//! Only a worker's queue and ingress have the flag. No frame or journal does.

use ringfleet_abi::{Envelope, Flags};

use crate::{Block, Column};

/// No client may send a reply, so on a client's message this flag is free. `kernels/device/resolve.cuh` has it too.
pub const RECORD: Flags = Flags::REPLY;

/// Whether a message of an ingress is a producer's record.
#[inline]
#[must_use]
pub fn is_record(envelope: &Envelope) -> bool {
    envelope.from_client() && envelope.flags().has(RECORD) && !envelope.is_broadcast()
}

/// Whether every message of a block is a tell, as its base alone shows.
#[must_use]
pub fn may_be_records(block: &Block<'_>) -> bool {
    block.layout.width(Column::Kind) == 0 && is_tell(&block.base.envelope())
}

/// With any other flag, [`RECORD`] would have another meaning.
fn is_tell(envelope: &Envelope) -> bool {
    Flags::TRACE.has(envelope.flags())
}

/// Makes a record of a tell. Returns whether it was one.
pub(crate) fn flag(envelope: &mut Envelope) -> bool {
    let is_tell = is_tell(envelope);
    if is_tell {
        envelope.set_flags(envelope.flags().with(RECORD));
    }
    is_tell
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{KeySpace, SetId, ShardId, ShardIndex};

    use super::*;
    use crate::{Guard, Queue, Run, ShardKeys};

    #[test]
    fn only_the_tells_behind_the_given_slot_become_records() {
        let tell = Envelope { to_set: 1, from_set: SetId::CLIENT.0, kind: 9, ..Envelope::default() };
        let with = |flags| {
            let mut envelope = tell;
            envelope.set_flags(flags);
            envelope
        };
        let (shard, keys) = (ShardId::new(SetId(1), ShardIndex(0)), ShardKeys::new(KeySpace::Hashed, 1, ShardIndex(0)));
        let run = Run::of(&[tell; 2]).guarded(Guard { shard, keys, flags: Flags::TRACE, is_client: true });
        let mut queue = Queue::default();
        for _ in 0..2 {
            queue.push_run(run.clone());
            queue.push(&tell);
        }
        let others = [Flags::ASK, Flags::OPERATION, Flags::BROADCAST].map(with);
        others.iter().for_each(|other| queue.push(other));
        queue.flag_records(3);
        assert!(queue.iter().eq([[tell; 3], [with(RECORD); 3], others].concat()));
        assert!(queue.iter().map(|it| is_record(&it)).eq([[false; 3], [true; 3], [false; 3]].concat()));
    }
}
