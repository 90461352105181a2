//! Bounds of the state (C9). What the wire bounds stands in `ringfleet_control::limits`.

use ringfleet_control::limits::SHARDS_TOTAL_MAX;

/// Outcomes kept for retries. The oldest is forgotten; a retry that comes later than this many operations is executed anew.
pub const OPERATIONS_KEPT: usize = 4096;
/// Sessions kept. Beyond it the one is forgotten that was opened or kept the longest ago, and nodes refuse its client.
pub const SESSIONS_KEPT: usize = 65_536;
/// Sessions opened since one was opened or last kept, from which on it takes a record of the log to keep it. With half of them, those in use are
/// younger than all others as long as they are not more than the other half.
pub const SESSION_AGE_KEPT: u32 = 32_768;
/// Members that are gone and still remembered. The one that went first is forgotten; its id is not given again.
pub const GONE_KEPT: usize = 256;
/// Changes of parts of the view that are remembered. Who has a view from before the oldest of them is sent the whole one.
pub const CHANGES_KEPT: usize = 8192;
/// The shortest lease: below it a busy machine would lose its nodes.
pub const LEASE_MS_MIN: u32 = 500;
/// The longest lease: above it a dead node's shards would be away too long.
pub const LEASE_MS_MAX: u32 = 600_000;
/// The lease if nothing else is configured.
pub const LEASE_MS_DEFAULT: u32 = 3_000;

const _: () = assert!(LEASE_MS_MIN <= LEASE_MS_DEFAULT && LEASE_MS_DEFAULT <= LEASE_MS_MAX);
const _: () = assert!(SESSION_AGE_KEPT as usize <= SESSIONS_KEPT / 2);
const _: () =
    assert!(CHANGES_KEPT <= SHARDS_TOTAL_MAX, "C9, C10: what changed fits into one message where a whole view does");
const _: () = assert!(GONE_KEPT < ringfleet_control::limits::MEMBERS_MAX);
