//! Calls to nodes about their spans. The command line and the gateway make traces of the replies.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfleet_link::{Alpn, Connection, Expect, Role, code};
use ringfleet_proto::control::MemberView;
use ringfleet_proto::control::spans::{SpanCall, SpanFailure, SpanReply, decode_reply};

use crate::client::Client;

const DIAL_LIMIT: Duration = Duration::from_secs(2);

/// Keeps a connection to each node that it has called.
#[derive(Debug)]
pub struct SpanReader {
    client: Client,
    /// By the node's name, with its incarnation.
    connections: Mutex<BTreeMap<String, (u64, Connection)>>,
}

fn close(connection: &Connection) {
    connection.close(code::NORMAL, "the reader is done");
}

impl Drop for SpanReader {
    fn drop(&mut self) {
        self.connections().values().for_each(|(_, connection)| close(connection));
    }
}

impl SpanReader {
    /// It dials nothing yet.
    #[must_use]
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), connections: Mutex::default() }
    }

    /// Its client.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<String, (u64, Connection)>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls one node. A failure names it.
    ///
    /// # Errors
    /// [`SpanFailure`]. A node of release 2b89472 or before takes no such connection.
    pub async fn call(&self, node: &MemberView, call: &SpanCall, timeout: Duration) -> SpanReply {
        let named = |reason: String| format!("node {}: {reason}", node.name).replace(char::is_control, " ");
        match self.exchange(node, call, timeout).await {
            Ok(Ok(batch)) => Ok(batch),
            Ok(Err(SpanFailure::Refused(reason))) => Err(SpanFailure::Refused(named(reason))),
            Ok(Err(SpanFailure::Failed(reason))) | Err(reason) => Err(SpanFailure::Failed(named(reason))),
        }
    }

    async fn exchange(&self, node: &MemberView, call: &SpanCall, timeout: Duration) -> Result<SpanReply, String> {
        let connection = self.connect(node, timeout).await?;
        let reply =
            connection.call(call.encode(self.client.tenant()), timeout).await.map_err(|error| error.to_string())?;
        decode_reply(&reply).ok_or_else(|| "its reply is malformed".to_owned())
    }

    async fn connect(&self, node: &MemberView, timeout: Duration) -> Result<Connection, String> {
        let usable = |(incarnation, connection): &(u64, Connection)| {
            (*incarnation == node.incarnation && connection.close_reason().is_none()).then(|| connection.clone())
        };
        if let Some(connection) = self.connections().get(&node.name).and_then(usable) {
            return Ok(connection);
        }
        let (expect, limit) = (Expect::named(Role::Node, &node.name), timeout.min(DIAL_LIMIT));
        let dialled = self.client.endpoint().connect_to(&node.data_addr, Alpn::Control, expect, limit).await;
        let dialled = dialled.map_err(|error| format!("{error} (it is down, or of a release without tracing)"))?;
        let mut connections = self.connections();
        connections.retain(|_, (_, connection)| connection.close_reason().is_none());
        // Another call may have dialled meanwhile.
        if let Some(connection) = connections.get(&node.name).and_then(usable) {
            close(&dialled);
            return Ok(connection);
        }
        connections.insert(node.name.clone(), (node.incarnation, dialled.clone())).inspect(|(_, old)| close(old));
        Ok(dialled)
    }
}
