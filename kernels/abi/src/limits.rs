//! Every bound that host and device share (C9). Each constant says what is bounded and what happens at the bound;
//! the relations between bounds are proved below by the compiler.

// Bounds of control words, which device code does not read.
pub use crate::control::{GROUP_WORKERS_MAX, SET_SHARDS_MAX};

/// Bytes of an envelope and of a ring slot.
pub const ENVELOPE_BYTES: usize = 64;
/// Bytes of payload in an envelope. A longer message takes several slots.
pub const PAYLOAD_BYTES_MAX: usize = 32;
/// Slots of a long message.
pub const MESSAGE_SLOTS_MAX: usize = 16;
/// Bytes of a long message. A longer one is a bulk message, which only wide actor types handle and send.
pub const MESSAGE_BYTES_MAX: usize = MESSAGE_SLOTS_MAX * PAYLOAD_BYTES_MAX;
/// Bytes of a bulk message: 64 KiB and a header. A longer one is refused where it is built.
pub const BULK_BYTES_MAX: usize = (64 << 10) + MESSAGE_BYTES_MAX;
/// Slots of a bulk message, with its head.
pub const BULK_SLOTS_MAX: usize = 1 + BULK_BYTES_MAX / PAYLOAD_BYTES_MAX;
/// Bytes of the bulk messages that one handler invocation may send, each counted with its type's size. More fails the actor.
pub const BULK_SENT_BYTES_MAX: usize = 16 * BULK_BYTES_MAX;
/// Slots that the broadcasts of one handler invocation may fan out to: shards times slots, summed. More fails the actor.
pub const BROADCAST_SLOTS_MAX: usize = SHARDS_MAX as usize * MESSAGE_SLOTS_MAX;
/// Bytes of an actor's state. A larger state is a compile error of the user's actor.
pub const STATE_BYTES_MAX: usize = 4096;
/// The same for a wide actor. A set whose states exceed [`STATE_BYTES_MAX`] has dense keys.
pub const WIDE_STATE_BYTES_MAX: usize = 1 << 20;
/// Alignment of an actor's state in its slot.
pub const STATE_ALIGN: usize = 16;
/// Messages that one handling may send if its type does not say otherwise. One more fails the actor.
pub const MAX_SENDS_DEFAULT: usize = 8;
/// The most that a type may ask for with `max_sends`. More is a compile error.
pub const MAX_SENDS_LIMIT: usize = 64;
/// Shards of a set if its document does not say otherwise.
pub const SHARDS_DEFAULT: u16 = 256;
/// Shards of one set that every release supports, and that a broadcast of the longest message can reach.
pub const SHARDS_MAX: u16 = 4096;
/// Sets of a cluster, deleted ones counted (ids are never reused). One more is refused.
pub const SETS_MAX: u16 = u16::MAX - 1;
/// Workers of one device. A device with more refuses to start.
pub const WORKERS_MAX: u16 = 512;
/// Slots of a ring, least. A smaller ring is refused when a device is configured.
pub const RING_SLOTS_MIN: u32 = 8;
/// Slots of a ring, most: positions are 32 bits and wrap, so a ring holds far less than half their range.
pub const RING_SLOTS_MAX: u32 = 1 << 20;
/// How far a stamp may be ahead of the local wall clock (C6). Further: refused and counted, never merged.
pub const HLC_AHEAD_MS_MAX: u64 = 250;
/// How long after its node's lease end an act may still be accepted (C2).
pub const LEASE_GRACE_MS: u64 = 250;
/// How long a queue may stand still at its memory limit before it counts as blocked ([`crate::Status::Blocked`]).
pub const OVERLOAD_AFTER_MS: u64 = 100;
/// Messages that a device may queue in addition to its fixed queues until its first [`crate::Control::Budget`]: 1 GiB.
pub const OVERFLOW_DEFAULT: u64 = 1 << 24;
/// How long agents let workers hold messages for a shard ([`crate::RouteTarget::Hold`]). Then holds end.
pub const HOLD_MS_MAX: u64 = 75;
/// The longest delay of a timer: 24 days. A longer one fails the actor.
pub const TIMER_DELAY_MS_MAX: u32 = 1 << 31;
/// Restarts of one actor in one window that a set may allow. A document that asks for more is refused.
pub const RESTARTS_MAX: u32 = 65_535;
/// What stands for restarts without a limit.
pub const RESTARTS_UNLIMITED: u32 = u32::MAX;
/// The least time between two searches of a shard for idle actors.
pub const EXPIRY_PERIOD_MS_MIN: u64 = 100;
/// The most.
pub const EXPIRY_PERIOD_MS_MAX: u64 = 60_000;
/// Bytes that two writers keep apart.
pub const LINE_BYTES: usize = 128;

const _: () = assert!(RING_SLOTS_MIN.is_power_of_two() && RING_SLOTS_MAX.is_power_of_two());
const _: () = assert!(RING_SLOTS_MIN <= RING_SLOTS_MAX && RING_SLOTS_MAX <= 1 << 30);
const _: () = assert!(STATE_ALIGN.is_power_of_two() && STATE_BYTES_MAX.is_multiple_of(STATE_ALIGN));
const _: () = assert!(BULK_SLOTS_MAX <= u16::MAX as usize, "a slot's kind counts those behind it");
const _: () = assert!(LINE_BYTES.is_multiple_of(ENVELOPE_BYTES));
const _: () =
    assert!(HOLD_MS_MAX < OVERLOAD_AFTER_MS, "no worker sheds because another one, or itself, holds something");
const _: () = assert!(SETS_MAX == u16::MAX - 1, "0 is no set, 65,535 is the pseudo-set of clients");
const _: () = assert!(MAX_SENDS_DEFAULT <= MAX_SENDS_LIMIT);
const _: () = assert!(ENVELOPE_BYTES == 2 * PAYLOAD_BYTES_MAX);
const _: () = assert!(PAYLOAD_BYTES_MAX < 1 << 6, "the envelope has six bits of payload length");
const _: () = assert!(SHARDS_DEFAULT <= SHARDS_MAX && SHARDS_MAX <= SET_SHARDS_MAX && SET_SHARDS_MAX < u16::MAX);

/// The time between two searches of a shard whose actors expire after so long. Device twin: `kernels/device/chores.cuh`.
#[must_use]
pub fn expiry_period_ms(expire_after_ms: u64) -> u64 {
    (expire_after_ms / 8).clamp(EXPIRY_PERIOD_MS_MIN, EXPIRY_PERIOD_MS_MAX)
}
