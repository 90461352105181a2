//! Messages between coordinators: 8 bytes of header, then postcard.
//!
//! ```text
//!   0..4 magic `RFR1`   4..6 version   6..8 the newest rules that the sender implements   8.. body
//! ```

use super::types::{LogId, SnapshotMeta, Types, Vote};
use super::wire::{Appended, Candidacy};
use crate::config::Peer;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};
use ringfleet_coordinator_core::Rules;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The first four bytes.
pub const MAGIC: [u8; 4] = *b"RFR1";
/// The version of the bodies. The commands and snapshots in them carry versions of their own.
pub const VERSION: u16 = 5;
const HEADER_BYTES: usize = 8;

/// What one coordinator asks another.
#[derive(Debug, Serialize, Deserialize)]
pub enum RaftRequest {
    /// Records, or a heartbeat.
    Append(AppendEntriesRequest<Types>),
    /// A vote.
    Vote(Candidacy),
    /// Whether a vote would be given.
    PreVote(Candidacy),
    /// A piece of a snapshot.
    Snapshot(SnapshotPiece),
    /// Stand for election at once.
    TransferLeader(TransferLeaderRequest<Types>),
    /// Who are you?
    Ping,
    /// The receiver has lost a record that it acknowledged, and must stop. Release d847c48 rejects this request.
    #[doc(hidden)]
    RolledBack {
        /// The record.
        index: u64,
    },
}

/// A request with its address. A coordinator that lost its data has another number, and takes part in nothing that is not its own.
#[derive(Debug, Serialize, Deserialize)]
pub struct Letter {
    /// The number of the coordinator that is meant; 0: whoever is there.
    pub to: u64,
    /// What is asked.
    pub request: RaftRequest,
}

/// Who somebody is, and whom it takes for the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// Its number.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Where it listens, by its own word.
    pub addr: String,
    /// Its wall clock, ms since 1970.
    pub wall_ms: u64,
    /// Whether its log has anything.
    pub initialized: bool,
    /// Whether it leads, or believes so.
    pub leads: bool,
    /// The record that decided the members that it knows.
    pub members_index: u64,
    /// Numbers and names of the members that it knows.
    pub members: Vec<(u64, String)>,
    /// Names of the coordinators that it was started with.
    pub started_with: Vec<String>,
    /// Whom it takes for the leader, if that is another one.
    pub leader: Option<Peer>,
}

/// A piece of a snapshot, in order; the one that completes it is answered when the snapshot is installed.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotPiece {
    /// The leader's vote.
    pub vote: Vote,
    /// What the snapshot is of.
    pub meta: SnapshotMeta,
    /// Bytes of the whole.
    pub total_bytes: u64,
    /// Where this piece begins.
    pub offset_bytes: u64,
    /// The piece.
    pub bytes: Vec<u8>,
}

impl SnapshotPiece {
    /// What distinguishes this snapshot from others.
    pub fn of(&self) -> (Vote, Option<LogId>, u64) {
        (self.vote, self.meta.last_log_id, self.total_bytes)
    }
}

/// What the other answers.
#[derive(Debug, Serialize, Deserialize)]
pub enum RaftReply {
    /// To an append.
    Append(Appended),
    /// To a vote or pre-vote.
    Vote(VoteResponse<Types>),
    /// To a piece that does not complete the snapshot.
    PieceTaken,
    /// To the last piece.
    Snapshot(SnapshotResponse<Types>),
    /// To a transfer.
    TransferLeader(TransferLeaderResponse<Types>),
    /// To a ping.
    Pong(Introduction),
    /// It was addressed to another number: this coordinator has other data.
    NotMe {
        /// Its own number.
        id: u64,
    },
    /// The other could not do it.
    Failed(String),
}

/// Whether bytes are of the Raft group at all.
#[must_use]
pub fn is_raft(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// The newest rules that the sender of a message implements. Release d847c48 sends 0 and ignores the field.
pub(super) fn newest_rules(message: &[u8]) -> u16 {
    let field = message.first_chunk::<HEADER_BYTES>().map_or(0, |&[.., low, high]| u16::from_le_bytes([low, high]));
    field.max(Rules::V1 as u16)
}

/// The message, from a sender that agrees to no newer rules than these.
pub(super) fn announcing(rules: Rules, mut message: Vec<u8>) -> Vec<u8> {
    if let Some([.., low, high]) = message.first_chunk_mut::<HEADER_BYTES>() {
        [*low, *high] = (rules as u16).to_le_bytes();
    }
    message
}

/// A request that only asks whether somebody is there.
#[must_use]
pub fn ping() -> Vec<u8> {
    // Nothing in it has a way to fail being encoded.
    encode(&Letter { to: 0, request: RaftRequest::Ping }).unwrap_or_default()
}

/// The bytes of a message.
///
/// # Errors
/// What postcard said.
pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(256);
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&VERSION.to_le_bytes());
    bytes.extend_from_slice(&(Rules::NEWEST as u16).to_le_bytes());
    postcard::to_extend(message, &mut bytes).map_err(|e| e.to_string())?;
    Ok(bytes)
}

/// The message in `bytes`. Never panics, whatever they are.
///
/// # Errors
/// What is wrong with them.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let Some((header, body)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Err("a Raft message is truncated".to_owned());
    };
    let [m0, m1, m2, m3, v0, v1, ..] = *header;
    if [m0, m1, m2, m3] != MAGIC {
        return Err("not a Raft message".to_owned());
    }
    let version = u16::from_le_bytes([v0, v1]);
    if version != VERSION {
        return Err(format!("the peer uses Raft protocol version {version}, this build uses {VERSION}"));
    }
    postcard::from_bytes(body).map_err(|e| format!("cannot decode a Raft message: {e}"))
}
