//! The network as openraft wants it, on a [`Transport`].
//!
//! **Votes on slow disks (C10).** A vote is given when it is on disk, and a candidate asks for votes when its own is. With syncs of 250 ms the
//! answer comes 500 ms after it stood: when it would stand again, for the next term, which makes the answer worthless, and so on for ever.
//! So a vote may take all the time that openraft gives it, and a candidate asks whether it may stand again (pre-vote) only when no request for
//! its last vote is under way. Where disks are fast nothing is slower for it.

use super::progress::Acknowledged;
use super::rpc::{Letter, RaftReply, RaftRequest, SnapshotPiece, decode, encode};
use super::types::{Snapshot, Types, Vote};
use super::wire::Appended;
use crate::config::Peer;
use crate::store::REPLACE;
use crate::transport::Transport;
use bytes::Bytes;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{AnyError, OptionalSend};
use ringfleet_abi::mutants::{Mutant, is_on};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::RwLock;

/// Bytes of a piece of a snapshot: half a frame.
const PIECE_BYTES: usize = 512 << 10;
/// How long one piece may take.
const PIECE_LIMIT: Duration = Duration::from_secs(5);
/// Heartbeat intervals that an append may take. It includes the transfer and the follower's sync.
const APPEND_HEARTBEATS: u32 = 4;

/// Makes a [`Network`] per coordinator.
pub struct Networks {
    transport: Arc<dyn Transport>,
    votes: Arc<RwLock<()>>,
    acknowledged: Arc<Acknowledged>,
}

impl Networks {
    /// Over this way to the others.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        Self { transport, votes: Arc::default(), acknowledged: Arc::default() }
    }
}

impl RaftNetworkFactory<Types> for Networks {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Network {
        Network {
            transport: self.transport.clone(),
            votes: self.votes.clone(),
            acknowledged: self.acknowledged.clone(),
            rollback_logged: false,
            id: target,
            peer: node.clone(),
        }
    }
}

/// The way to one coordinator.
pub struct Network {
    transport: Arc<dyn Transport>,
    /// Read by everybody who asks for a vote, for as long as that takes.
    votes: Arc<RwLock<()>>,
    acknowledged: Arc<Acknowledged>,
    rollback_logged: bool,
    id: u64,
    peer: Peer,
}

impl Network {
    /// Tells a follower that it has lost an acknowledged record. To openraft it is unreachable, so it counts towards no quorum.
    async fn rolled_back(&mut self, index: u64) -> RPCError<Types> {
        let reason = format!("coordinator `{}` has lost log record {index} after acknowledging it", self.peer.name);
        if !std::mem::replace(&mut self.rollback_logged, true) {
            tracing::error!("{reason}; {REPLACE}");
        }
        // If this is lost, the next heartbeat finds the same.
        let _ = self.ask(RaftRequest::RolledBack { index }, PIECE_LIMIT).await;
        RPCError::Unreachable(Unreachable::new(&AnyError::error(reason)))
    }

    async fn ask(&self, request: RaftRequest, limit: Duration) -> Result<RaftReply, RPCError<Types>> {
        let bytes = encode(&Letter { to: self.id, request }).map_err(broken)?;
        // Unreachable makes openraft wait a little before it tries again, which suits every transport error.
        let reply = self.transport.call(&self.peer, bytes, limit).await;
        let reply = reply.map_err(|e| RPCError::Unreachable(Unreachable::new(&e)))?;
        match decode(&reply).map_err(broken)? {
            // As if nobody were there: for the group nobody is.
            RaftReply::NotMe { id } => {
                let other = AnyError::error(format!(
                    "coordinator `{}` has number {id:x} now, not {:x}",
                    self.peer.name, self.id
                ));
                Err(RPCError::Unreachable(Unreachable::new(&other)))
            }
            RaftReply::Failed(reason) => Err(broken(format!("coordinator `{}`: {reason}", self.peer.name))),
            reply => Ok(reply),
        }
    }
}

fn broken(reason: String) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(&AnyError::error(reason)))
}

fn other_reply<T>() -> Result<T, RPCError<Types>> {
    Err(broken("the reply answers another request".to_owned()))
}

fn streaming(error: RPCError<Types>) -> StreamingError<Types> {
    match error {
        RPCError::Unreachable(e) => StreamingError::Unreachable(e),
        RPCError::Network(e) => StreamingError::Network(e),
        RPCError::Timeout(e) => StreamingError::Timeout(e),
        RPCError::RemoteError(e) => StreamingError::Network(NetworkError::new(&e)),
    }
}

impl RaftNetworkV2<Types> for Network {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let (vote, previous, last) = (request.vote, request.prev_log_id, request.last_log_id());
        // Read before sending: another call may raise it while this one is rightly rejected.
        let acknowledged = self.acknowledged.get(self.id, &vote);
        // openraft does not cancel a call at its deadline, so only this limit ends one on a dead connection.
        let limit = if request.entries.is_empty() {
            option.hard_ttl() * 19 / 20
        } else {
            option.hard_ttl() * APPEND_HEARTBEATS
        };
        let RaftReply::Append(response) = self.ask(RaftRequest::Append(request), limit).await? else {
            return other_reply();
        };
        match (&response, previous, last) {
            (Appended::Success, _, Some(last)) => self.acknowledged.raise(self.id, &vote, last.index),
            (Appended::Conflict, Some(previous), _) if Some(previous.index) <= acknowledged => {
                return Err(self.rolled_back(previous.index).await);
            }
            _ => {}
        }
        response.for_leader(previous, last).map_or_else(other_reply, Ok)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let asked = request.vote;
        let _under_way = self.votes.read().await;
        match self.ask(RaftRequest::Vote(request.into()), option.hard_ttl()).await {
            Err(_) if is_on(Mutant::QuorumMinusOne) => Ok(VoteResponse::new(asked, None, true)),
            Err(error) => Err(error),
            Ok(RaftReply::Vote(response)) => Ok(response),
            _ => other_reply(),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let asked = request.vote;
        drop(self.votes.write().await);
        match self.ask(RaftRequest::PreVote(request.into()), option.soft_ttl()).await {
            Err(_) if is_on(Mutant::QuorumMinusOne) => Ok(VoteResponse::new(asked, None, true)),
            Err(error) => Err(error),
            Ok(RaftReply::Vote(response)) => Ok(response),
            _ => other_reply(),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let mut cancel = std::pin::pin!(cancel);
        let data = &snapshot.snapshot;
        let mut offset = 0;
        loop {
            let end = data.len().min(offset + PIECE_BYTES);
            let piece = RaftRequest::Snapshot(SnapshotPiece {
                vote,
                meta: snapshot.meta.clone(),
                total_bytes: data.len() as u64,
                offset_bytes: offset as u64,
                bytes: data[offset..end].to_vec(),
            });
            let reply = tokio::select! {
                biased;
                closed = &mut cancel => return Err(StreamingError::Closed(closed)),
                reply = self.ask(piece, PIECE_LIMIT) => reply.map_err(streaming)?,
            };
            match reply {
                RaftReply::Snapshot(response) => {
                    if let Some(last) = snapshot.meta.last_log_id.filter(|_| response.vote == vote) {
                        self.acknowledged.raise(self.id, &vote, last.index);
                    }
                    return Ok(response);
                }
                RaftReply::PieceTaken if end < data.len() => offset = end,
                _ => return other_reply().map_err(streaming),
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.ask(RaftRequest::TransferLeader(request), option.soft_ttl()).await? {
            RaftReply::TransferLeader(response) => Ok(response),
            _ => other_reply(),
        }
    }
}
