//! The bounds of the data protocol, each with the behaviour at the bound (C9).

use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_runs::BASE_BYTES;

use crate::control::limits::CLUSTER_SHARDS_MAX;
use crate::wire::{DELIVER_HEADER_BYTES, RUN_HEADER_BYTES};

/// Envelopes of one `Deliver` frame, not counting the rest of its last message. The rest goes into the next frame.
pub const FRAME_ENVELOPES_MAX: usize = 1024;
/// The same for a packed frame, as far as they fit into its bytes.
pub const PACKED_FRAME_ENVELOPES_MAX: usize = 4096;
/// Bytes of one frame of either lane. The link layer refuses a longer one by its length prefix and ends the link.
pub const FRAME_BYTES_MAX: usize = 256 << 10;
/// Answers of one frame. The rest goes into the next frame.
pub const FRAME_ANSWERS_MAX: usize = 2048;
/// Replies of one frame. The rest goes into the next frame.
pub const FRAME_REPLIES_MAX: usize = 1024;

/// Envelopes that a sender keeps for one channel. At the bound the channel has no room.
pub const OUTBOUND_CHANNEL_MAX: usize = 128 << 10;
/// Envelopes that a sender keeps for all channels to one peer. At the bound they have no room.
pub const OUTBOUND_PEER_MAX: usize = 512 << 10;
/// Envelopes that a sender keeps altogether: 64 MiB. At the bound no channel has room.
pub const OUTBOUND_TOTAL_MAX: usize = 1 << 20;
/// Envelopes sent to one peer that it has not yet said to have accepted. At the bound sending waits for acknowledgements.
pub const PEER_WINDOW: usize = 32 << 10;
/// Most envelopes that the shell takes from devices at a time; the sender keeps room for as many beyond every bound.
pub const EGRESS_RESERVE: usize = 8 << 10;
/// How long a channel to a shard without an owner may hold clients up before it is given up as `undeliverable`.
pub const UNDELIVERABLE_AFTER_MS: u64 = 30_000;
/// Envelopes that a node keeps for a channel that it has given up, until its shard has an owner. Further ones are reported lost.
/// Fewer where all channels together would keep over half of [`OUTBOUND_PEER_MAX`].
pub const GIVEN_UP_CHANNEL_MAX: usize = 16;

/// A node keeps the text of a key for at least this long after a client named it, and after its actor has gone.
#[doc(hidden)]
pub const KEY_TEXT_LEASE_MS: u64 = 30_000;

/// The first pause after `Busy`; each further one in a row is twice as long.
pub const BACKOFF_MS_FIRST: u64 = 5;
/// The longest pause after `Busy`.
pub const BACKOFF_MS_MAX: u64 = 250;

/// A channel that is given runs of this length joins no trunk: they cost less by themselves.
pub(crate) const TRUNK_RUN_MAX: usize = 128;
/// A channel that has left its trunk stays out for this long; each further time in a row, twice as long.
pub(crate) const TRUNK_REST_MS_FIRST: u64 = 100;
/// The longest such rest.
pub(crate) const TRUNK_REST_MS_MAX: u64 = 3_200;

/// Envelopes accepted for one worker and not yet in its ingress ring. Beyond it: `Busy`.
pub const PENDING_WORKER_MAX: usize = 8 << 10;
/// How long a client session may be idle before its filters are forgotten.
pub const SESSION_IDLE_MS: u64 = 600_000;

/// Generations of a source. A sender that would pass it stops for good; nobody gets there by honest losses.
pub const GENERATION_MAX: u32 = u32::MAX - 1;

const _: () = assert!(
    DELIVER_HEADER_BYTES + FRAME_ENVELOPES_MAX * (RUN_HEADER_BYTES + BASE_BYTES + ENVELOPE_BYTES) <= FRAME_BYTES_MAX,
    "a frame in which every envelope is a run of its own fits"
);
const _: () = assert!(OUTBOUND_CHANNEL_MAX <= OUTBOUND_PEER_MAX && OUTBOUND_PEER_MAX <= OUTBOUND_TOTAL_MAX);
const _: () = assert!(EGRESS_RESERVE * 2 <= OUTBOUND_CHANNEL_MAX);
const _: () = assert!(
    CLUSTER_SHARDS_MAX * 2 <= OUTBOUND_PEER_MAX,
    "channels that were given up keep an envelope each without filling half of any bound"
);
const _: () = assert!(PENDING_WORKER_MAX >= PACKED_FRAME_ENVELOPES_MAX && PEER_WINDOW >= PACKED_FRAME_ENVELOPES_MAX);
const _: () = assert!(BACKOFF_MS_FIRST <= BACKOFF_MS_MAX);
