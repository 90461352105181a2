//! Sends a table's bytes to the store through a node, and goes on with the next node if one fails.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::iter;
use ring::digest::{Context, SHA256};
use ringfleet_link::{Alpn, Connection, Expect, Role};
use ringfleet_proto::control::MemberView;
use ringfleet_proto::control::tables::{CHUNK_BYTES, UploadCall, decode_upload_reply, hex_digest};

use super::TableError;
use crate::client::Client;

const DIAL_LIMIT: Duration = Duration::from_secs(2);
/// Chunks that are under way at once.
const CHUNKS_MAX: usize = 4;

/// The SHA-256 in hexadecimal. Other tasks run between chunks.
pub(super) async fn digest(bytes: &[u8]) -> String {
    let mut context = Context::new(&SHA256);
    for chunk in bytes.chunks(1 << 20) {
        context.update(chunk);
        tokio::task::yield_now().await;
    }
    hex_digest(context.finish().as_ref())
}

/// A connection to a node with a store.
struct Node {
    name: String,
    connection: Connection,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.connection.close(ringfleet_link::code::NORMAL, "the upload is over");
    }
}

impl Node {
    /// Returns the identity of the store that the node has used.
    async fn call(&self, call: UploadCall, data: &[u8], timeout: Duration) -> Result<String, String> {
        let reply = self.connection.call(call.encode(data), timeout).await.map_err(|error| error.to_string());
        reply.and_then(|reply| decode_upload_reply(&reply)).map_err(|error| format!("node {}: {error}", self.name))
    }
}

pub(super) struct Uploader<'a> {
    client: &'a Client,
    timeout: Duration,
    untried: Vec<MemberView>,
    node: Option<Node>,
    /// The identity of the store, which all chunks share.
    store: Option<String>,
    failure: Option<String>,
}

impl<'a> Uploader<'a> {
    pub(super) async fn new(client: &'a Client, timeout: Duration) -> Result<Self, TableError> {
        let mut untried = client.directory(timeout).await?.members;
        let first = client.env().random_below(untried.len().max(1) as u64) as usize;
        untried.rotate_left(first);
        Ok(Self { client, timeout, untried, node: None, store: None, failure: None })
    }

    async fn connect(&mut self) -> Result<(Node, String), TableError> {
        while let Some(member) = self.untried.pop() {
            match self.probe(member).await {
                Ok((node, store)) if *self.store.get_or_insert_with(|| store.clone()) == store => {
                    return Ok((node, store));
                }
                Ok(_) => {}
                Err(failure) => _ = self.failure.get_or_insert(failure),
            }
        }
        Err(TableError::Upload(self.failure.take().unwrap_or_else(|| "the cluster has no live node".to_owned())))
    }

    async fn probe(&self, member: MemberView) -> Result<(Node, String), String> {
        let (name, expect) = (member.name.clone(), Expect::named(Role::Node, &member.name));
        let connection = self.client.endpoint().connect_to(&member.data_addr, Alpn::Control, expect, DIAL_LIMIT).await;
        let node = Node { connection: connection.map_err(|error| format!("node {name}: {error}"))?, name };
        let store = node.call(UploadCall::Probe, &[], self.timeout).await?;
        Ok((node, store))
    }

    /// Returns the identity of the store that holds all chunks.
    pub(super) async fn upload(
        &mut self,
        upload: u64,
        bytes: &[u8],
        on_progress: Option<&(dyn Fn(u64) + Sync)>,
    ) -> Result<String, TableError> {
        let (chunk_bytes, timeout, mut stored) = (CHUNK_BYTES as usize, self.timeout, 0);
        let chunks = bytes.len().div_ceil(chunk_bytes);
        loop {
            let (node, store) = self.connect().await?;
            let send = |chunk: usize| {
                let data = &bytes[chunk * chunk_bytes..bytes.len().min((chunk + 1) * chunk_bytes)];
                node.call(UploadCall::Chunk { upload, chunk: chunk as u64 }, data, timeout)
            };
            let mut replies = iter(stored..chunks).map(send).buffered(CHUNKS_MAX);
            while let Some(reply) = replies.next().await {
                match reply {
                    Ok(used) if used == store => stored += 1,
                    failed => {
                        self.failure =
                            Some(failed.err().unwrap_or_else(|| format!("node {} has changed its store", node.name)));
                        break;
                    }
                }
                on_progress.inspect(|report| report(bytes.len().min(stored * chunk_bytes) as u64));
            }
            drop(replies);
            if stored == chunks {
                self.node = Some(node);
                return Ok(store);
            }
        }
    }

    /// Has a node delete expired versions and abandoned uploads. What stays is deleted with the next change of any table.
    pub(super) async fn collect(&mut self) {
        let node = match self.node.take() {
            Some(node) => Some(node),
            None => self.connect().await.ok().map(|(node, _)| node),
        };
        if let Some(node) = node
            && let Err(error) = node.call(UploadCall::Collect, &[], self.timeout).await
        {
            tracing::debug!(error, "old versions of tables were not deleted");
        }
    }
}
