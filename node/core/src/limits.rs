//! The bounds of a node's state machine, each with the behaviour at the bound (C9). [`ringfleet_proto::limits`] has those of the wire.

use ringfleet_control::limits::MEMBERS_MAX;
use ringfleet_proto::limits::BACKOFF_MS_FIRST;

/// How long egress may stand still under an exhausted memory budget before the node sheds.
pub(crate) const OVERLOADED_AFTER_MS: u64 = ringfleet_abi::limits::OVERLOAD_AFTER_MS;

/// A node's queue memory until it is told another: 1 GiB.
pub const QUEUE_BYTES_DEFAULT: u64 = 1 << 30;
/// Messages that one set may have queued on a node before its clients wait; less if that is over an eighth of the budget.
pub(crate) const SET_BACKLOG_MAX: u64 = 1 << 20;
/// How long after it was last shed a set counts as a runaway: it is shed without delay, and holds up no other set's clients.
pub(crate) const RUNAWAY_MS: u64 = 10_000;

/// A node's memory for the texts of keys until it is told another. At the bound new texts are refused.
pub(crate) const KEY_TEXT_BYTES_DEFAULT: u64 = 1 << 30;

/// How long a hold ([`ringfleet_abi::RouteTarget::Hold`]) goes on while none of the messages that it waits for is handled. Then it ends.
pub(crate) const HOLD_STALL_MS: u64 = 25;
/// The first backoff after a hold that stalled or lasted too long; each further one in a row is twice as long.
pub(crate) const HOLD_BACKOFF_MS_FIRST: u64 = 50;
/// The longest backoff between two holds.
pub(crate) const HOLD_BACKOFF_MS_MAX: u64 = 5_000;

/// About the bytes of a migrating shard that a device captures or restores at a time. Such a piece stays in the CPU's cache.
pub(crate) const TRANSFER_PIECE_BYTES: u32 = 1 << 20;
/// Bytes of a migrating shard in one frame.
pub(crate) const TRANSFER_CHUNK_BYTES: usize = 208 << 10;
/// Unacknowledged bytes of all shards that a node is sending, plus at most one chunk each.
pub(crate) const TRANSFER_WINDOW_BYTES: usize = 2 << 20;
/// How long the source of a migration waits without progress before it asks for an abort.
pub(crate) const MIGRATION_STALL_MS: u64 = 10_000;
/// How long a loaded shard waits for the rest of its batch before it commits without them.
pub(crate) const COMMIT_DELAY_MS: u64 = 100;
/// How long the report that an end is prepared or done waits for the rest of its batch. No shard is paused for these reports.
pub(crate) const REPORT_DELAY_MS: u64 = 20;
/// How long a batch that makes no progress keeps the next one waiting.
pub(crate) const TURN_IDLE_MS: u64 = 50;
/// How long a running shard waits for its turn to leave. Then it pauses whatever else is under way.
pub(crate) const TURN_WAIT_MS_MAX: u64 = 2_000;
/// The cooldown of a node after a migration, for each message that it has taken in meanwhile.
pub(crate) const COOLDOWN_NS_PER_MESSAGE: u64 = 8_000;
/// The longest cooldown, in multiples of the time that the migration took. So migrations get at least a fifth of a busy node's time.
pub(crate) const COOLDOWN_FACTOR_MAX: u64 = 4;
/// The longest cooldown after any migrations.
pub(crate) const COOLDOWN_MS_MAX: u64 = 1_000;
/// How long the routes of a new set wait for the assignments on a device that runs other sets. Then they are committed without them.
pub(crate) const NEW_SET_TIMEOUT_MS: u64 = 100;
/// The same while the device's ingress waits for the routes of a set that was not announced.
pub(crate) const UNANNOUNCED_ASSIGN_MS: u64 = 5;
/// How much longer that ingress waits for their flush.
pub(crate) const UNANNOUNCED_FLUSH_MS: u64 = ringfleet_abi::limits::HOLD_MS_MAX - UNANNOUNCED_ASSIGN_MS;
/// How long a move, a checkpoint or a deletion waits for messages in a worker's ingress. Then the node takes that ingress back.
pub(crate) const INGRESS_TIMEOUT_MS: u64 = 250;
/// How long a move, a checkpoint or a deletion waits for a flush of a device's rings. Then the device returns what is in them.
pub(crate) const RINGS_TIMEOUT_MS: u64 = 1_000;
/// Interval between attempts to restore a shard that this node owns and its device refused.
pub(crate) const MIGRATION_RETRY_MS: u64 = 100;

/// A worker is taken off a trunk when it has kept the acknowledgement of [`TRUNK_LAG_ROWS`] finished messages back for this long.
pub(crate) const TRUNK_LAG_MS: u64 = 20;
/// See [`TRUNK_LAG_MS`].
pub(crate) const TRUNK_LAG_ROWS: u64 = 8 << 10;
/// A worker is also taken off a trunk when it has kept any acknowledgement back for this long, however steadily it works.
pub(crate) const TRUNK_LAG_MS_MAX: u64 = 250;
/// A link waits for a crowded worker until other workers have been idle for about this long, a third of the time or more.
pub(crate) const TRUNK_STARVED_MS: u64 = 30;
/// [`TRUNK_LAG_MS`] and [`TRUNK_STARVED_MS`] count once for each so many channels of a trunk. Detaching that many takes about as long.
pub(crate) const TRUNK_PATIENCE_CHANNELS: usize = 1024;
/// A trunk ends when nothing has come in it for this long.
pub(crate) const TRUNK_IDLE_MS: u64 = 10_000;

/// A fast worker may have as many as it has finished in this time, so that its senders seldom meet `Busy` and its backoff.
pub(crate) const PENDING_PERIOD_NS: u64 = 32_000_000;
/// The most that a fast worker may have pending, in multiples of the configured bound.
pub(crate) const PENDING_STRETCH_MAX: usize = 16;
/// Sources that one agent remembers. Beyond it a new one gets `Busy`, a new client already beyond half of it.
pub(crate) const SOURCES_MAX: usize = 64 << 10;
/// Filters, i.e. pairs of source and shard, that one agent remembers. Beyond it a new one gets `Busy`, one of a client already beyond half
/// of it.
pub(crate) const FILTERS_MAX: usize = 1 << 20;
/// Expired sessions remembered one by one; older ones are covered by a floor.
pub(crate) const TOMBSTONES_MAX: usize = 64 << 10;
/// Frames of one link that wait for a newer view or for the own lease. One more is a protocol error: the shell asks
/// [`crate::NodeProto::can_read_data`] before each.
pub(crate) const HELD_FRAMES_MAX: usize = 16;
/// Data frames that the shell takes from one link in one turn. The rest waits for the next turn.
pub(crate) const LINK_FRAMES_PER_TURN: usize = 8;
/// How long a frame waits for the view that its sender has seen before the link is closed.
pub(crate) const VIEW_WAIT_MS_MAX: u64 = 5_000;

/// The first backoff between two attempts to connect to a peer; each further one in a row is twice as long.
pub(crate) const CONNECT_MS_FIRST: u64 = 10;
/// The longest backoff between two attempts to connect.
pub(crate) const CONNECT_MS_MAX: u64 = 500;
/// An acknowledgement that only says "accepted" waits so long for one that says more.
pub(crate) const ACCEPTED_DELAY_NS: u64 = 5_000_000;
/// An acknowledgement is not delayed once so many messages have been accepted, because their sender's window needs it.
pub(crate) const ACCEPTED_UNACKED_MAX: u64 = 1024;
/// Frame buffers kept for reuse.
pub(crate) const SPARE_FRAMES_MAX: usize = 64;

const _: () =
    assert!(COOLDOWN_MS_MAX < TURN_WAIT_MS_MAX && TURN_WAIT_MS_MAX < MIGRATION_STALL_MS, "a wait is no stall");
const _: () = assert!(MEMBERS_MAX * 2 <= SOURCES_MAX / 2, "nodes, and their last incarnations, always find room");
const _: () = assert!(BACKOFF_MS_FIRST < HOLD_STALL_MS, "a hold outlasts a worker that is busy for once");
const _: () =
    assert!(HOLD_STALL_MS < ringfleet_abi::limits::HOLD_MS_MAX && HOLD_BACKOFF_MS_FIRST <= HOLD_BACKOFF_MS_MAX);
const _: () = assert!(CONNECT_MS_FIRST <= CONNECT_MS_MAX);
