//! Votes, log entries and snapshot metadata as they are on disk: postcard of the types below.
//!
//! These types are frozen, and independent of openraft's, which may change between its releases.

use super::types::{Entry, LogId, Membership, Record, SnapshotMeta, Types, Vote};
use crate::config::Peer;
use crate::store::seal_compatible;
use openraft::EntryPayload;
use openraft::alias::CommittedLeaderIdOf;
use ringfleet_coordinator_core::Command;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// A type of openraft with a form on disk.
pub trait OnDisk: Sized {
    type Form: Serialize + DeserializeOwned;

    fn to_disk(&self) -> Self::Form;

    fn from_disk(form: Self::Form) -> Result<Self, String>;

    /// Whether release d847c48 can read it.
    fn is_compatible(&self) -> bool {
        true
    }
}

/// The checksummed record of a value.
pub fn pack<T: OnDisk>(value: &T) -> io::Result<Vec<u8>> {
    let payload = postcard::to_vec(&value.to_disk()).map_err(io::Error::other)?;
    Ok(seal_compatible(&payload, value.is_compatible()))
}

/// The value in a record's payload. The error follows the name of the record in a sentence.
pub fn unpack<T: OnDisk>(payload: &[u8]) -> Result<T, String> {
    let form = postcard::from_bytes(payload).map_err(|e| e.to_string());
    form.and_then(T::from_disk).map_err(|e| format!("cannot be read: {e}"))
}

#[derive(Serialize, Deserialize)]
pub struct DiskVote {
    term: u64,
    voted_for: Option<u64>,
    committed: bool,
}

impl OnDisk for Vote {
    type Form = DiskVote;

    fn to_disk(&self) -> DiskVote {
        DiskVote { term: self.leader_id.term, voted_for: Some(self.leader_id.voted_for), committed: self.committed }
    }

    fn from_disk(form: DiskVote) -> Result<Self, String> {
        Ok(Self { committed: form.committed, ..Self::new(form.term, form.voted_for.ok_or("it names no candidate")?) })
    }
}

#[derive(Serialize, Deserialize)]
pub struct DiskLogId {
    term: u64,
    index: u64,
}

impl OnDisk for LogId {
    type Form = DiskLogId;

    fn to_disk(&self) -> DiskLogId {
        DiskLogId { term: self.leader_id.term, index: self.index }
    }

    fn from_disk(form: DiskLogId) -> Result<Self, String> {
        Ok(Self::new(CommittedLeaderIdOf::<Types>::new(form.term), form.index))
    }
}

#[derive(Serialize, Deserialize)]
pub struct DiskMembers {
    /// One set, or two during a membership change.
    voters: Vec<BTreeSet<u64>>,
    /// Name and address by id.
    peers: BTreeMap<u64, (String, String)>,
}

impl OnDisk for openraft::Membership<u64, Peer> {
    type Form = DiskMembers;

    fn to_disk(&self) -> DiskMembers {
        let peers = self.nodes().map(|(id, peer)| (*id, (peer.name.clone(), peer.addr.clone()))).collect();
        DiskMembers { voters: self.get_joint_config().clone(), peers }
    }

    fn from_disk(form: DiskMembers) -> Result<Self, String> {
        let peers: BTreeMap<_, _> =
            form.peers.into_iter().map(|(id, (name, addr))| (id, Peer { name, addr })).collect();
        Self::new(form.voters, peers).map_err(|e| e.to_string())
    }
}

#[derive(Serialize, Deserialize)]
pub enum DiskPayload {
    Blank,
    Command(Box<Record>),
    Members(DiskMembers),
}

impl OnDisk for Entry {
    type Form = (DiskLogId, DiskPayload);

    fn to_disk(&self) -> Self::Form {
        let payload = match &self.payload {
            EntryPayload::Blank => DiskPayload::Blank,
            EntryPayload::Normal(record) => DiskPayload::Command(Box::new(record.clone())),
            EntryPayload::Membership(members) => DiskPayload::Members(members.to_disk()),
        };
        (self.log_id.to_disk(), payload)
    }

    fn from_disk((id, payload): Self::Form) -> Result<Self, String> {
        let payload = match payload {
            DiskPayload::Blank => EntryPayload::Blank,
            DiskPayload::Command(record) => EntryPayload::Normal(*record),
            DiskPayload::Members(members) => EntryPayload::Membership(OnDisk::from_disk(members)?),
        };
        Ok(Self { log_id: LogId::from_disk(id)?, payload })
    }

    fn is_compatible(&self) -> bool {
        !matches!(&self.payload, EntryPayload::Normal(record) if !Command::is_archive(&record.bytes))
    }
}

#[derive(Serialize, Deserialize)]
pub struct DiskSnapshotMeta {
    last: Option<DiskLogId>,
    members_since: Option<DiskLogId>,
    members: DiskMembers,
    /// Always empty.
    reserved: String,
}

impl OnDisk for SnapshotMeta {
    type Form = DiskSnapshotMeta;

    fn to_disk(&self) -> DiskSnapshotMeta {
        DiskSnapshotMeta {
            last: self.last_log_id.as_ref().map(LogId::to_disk),
            members_since: self.last_membership.log_id().as_ref().map(LogId::to_disk),
            members: self.last_membership.membership().to_disk(),
            reserved: String::new(),
        }
    }

    fn from_disk(form: DiskSnapshotMeta) -> Result<Self, String> {
        let id = |id: Option<DiskLogId>| id.map(LogId::from_disk).transpose();
        let last_membership = Membership::new(id(form.members_since)?, OnDisk::from_disk(form.members)?);
        Ok(Self { last_log_id: id(form.last)?, last_membership })
    }
}
