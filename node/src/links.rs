//! Links: the tasks that carry frames between connections and the agent's loop.
//!
//! ```text
//!   listener --accepted--> handshake --\                 /--> reader of answers --> [answers, bounded]  \
//!                                       >-- LinkUp -----<---> reader of data -----> [data, per link]     >-- agent's loop
//!   Action::Connect --> dial, handshake/                 \--< writer per lane <---- [frames, bounded]   /
//! ```
//!
//! * The loop takes a data frame only when the protocol has room for it ([`ringfleet_node_core::NodeProto::can_read_data`]); the reader
//!   has at most [`DATA_FRAMES_AHEAD`] frames in hand and then stops reading, so the transport stops the sender (C9).
//! * The reader of data and its writer do the work for each message of a trunk ([`FrameReader`], [`TrunkRows`]), so that the loop has none.
//! * A peer that does not read what it is sent is closed once `WRITE_BYTES_MAX` wait for it (C9).
//! * There are at most [`NODE_LINKS_MAX`] links that nodes have made and [`LinksConfig::clients_max`] of clients; one more is refused with
//!   the reason, and counted (C9). Each session has one link to a node at a time, so this bounds the sessions that talk to it, too.
//!   A link whose peer has gone without a word keeps its place until that is noticed, by the idle timeout or by the session's next link,
//!   which replaces it: a session that dials anew has two for a moment, and at the bound it is refused until the idle timeout.
//! * A busy link has several connections ([`Striper`]). The loop sees one ordered lane of each kind, and one link that is up or down.
//! * C11: who is at the other end is what its certificate says; its `Hello` must say the same, in the view's words for a node (name and
//!   incarnation), in the coordinator's for a client (who opened the session).
//!   A link ends when its certificate is revoked, and the reader of a client's data keeps to its rate limit and its tenant's.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Incarnation, NodeId};
use ringfleet_env::{Env, TaskHandle};
use ringfleet_link::{
    Alpn, Connection, Endpoint, Expect, Lanes, Role, StripedLanes, StripedReceiver, StripedSender, Striper, Striping,
};
use ringfleet_node_core::{FrameReader, ReadFrame};
use ringfleet_proto::{
    Lane, LinkId, PeerIdentity,
    control::tenants::{Scope, split_session_owner},
    control::{Failure, NodeView, RefusalCode, Verb, allowed, credentials::Credential},
    outbound::TrunkRows,
    wire::{self, Frame, Hello, Versions, streams::STREAMS_SINCE, transfer::PIECES_SINCE},
};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use crate::gate::{self, Payer};
use crate::{membership::Request, shared::Shared};

/// Data frames of one link that wait for the loop.
pub const DATA_FRAMES_AHEAD: usize = 8;
/// Answer frames of all links that wait for the loop. Readers wait at the bound; the loop always drains.
const ANSWERS_AHEAD: usize = 1024;
/// Bytes that wait to be written to one lane. More means that the peer does not read: the link is closed.
const WRITE_BYTES_MAX: usize = 64 << 20;
/// How long handshake and identity check may take.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(3);
/// Accepted connections in their handshake; one more is refused.
const HANDSHAKES_MAX: usize = 256;
/// How long one dial may take.
const DIAL_LIMIT: Duration = Duration::from_secs(1);
/// Links of other nodes. One more is refused, and dialled again by the other side.
pub const NODE_LINKS_MAX: usize = 1024;
/// Written frame buffers kept for reuse.
const SPARE_MAX: usize = 256;
/// Smaller frames are copied to their stream. Larger ones are lent to it until the peer has acknowledged them.
const LEND_BYTES_MIN: usize = 8 << 10;
const _: () = assert!(
    ringfleet_link::LANE_FRAME_BYTES_MAX == ringfleet_proto::limits::FRAME_BYTES_MAX,
    "the link layer refuses what the protocol does not allow"
);

/// What links tell the loop, in order per link.
#[derive(Debug)]
pub enum LinkEvent {
    /// A link is up.
    Up(Box<Link>),
    /// A frame of the answers lane or the bulk lane.
    Answers(LinkId, Bytes),
    /// The link is down; nothing follows from it.
    Down(LinkId, String),
    /// A dial has failed.
    DialFailed(Incarnation, String),
}

/// One link, as the loop holds it.
#[derive(Debug)]
pub struct Link {
    /// Its number.
    pub id: LinkId,
    /// Who is at the other end.
    pub peer: PeerIdentity,
    /// The certificate's words for it, for logs.
    pub peer_name: String,
    /// The version of the data protocol that both ends agreed on.
    pub version: u16,
    /// What its client may reach.
    pub scope: Scope,
    /// Data frames that have arrived.
    pub data: mpsc::Receiver<ReadFrame>,
    connection: Connection,
    /// By lane. On a link without a bulk lane, that is the writer of answers.
    writers: [Arc<WriteQueue>; 3],
    _tasks: Vec<TaskHandle>,
}

impl Link {
    /// The role in the peer's certificate.
    pub(crate) fn role(&self) -> Option<ringfleet_proto::control::Role> {
        ringfleet_proto::control::Role::from_name(self.connection.peer().role().as_str())
    }

    pub(crate) fn credential(&self) -> Credential {
        gate::credential(&self.connection)
    }

    /// Queues a frame; `false` if so much waits already that the peer does not read.
    #[must_use]
    pub fn send(&self, lane: Lane, frame: Vec<u8>) -> bool {
        self.writers[lane as usize].push(Outgoing::Frame(frame))
    }

    /// The same for the frames of a trunk's rows.
    #[must_use]
    pub fn send_rows(&self, rows: Box<TrunkRows>) -> bool {
        self.writers[Lane::Data as usize].push(Outgoing::Rows(rows.bytes(), rows))
    }

    /// Moves written buffers to `into`, for reuse.
    pub fn take_spares(&self, into: &mut Vec<Vec<u8>>) {
        for writer in &self.writers {
            // The loop asks in every turn: no lock, and no write, where nothing was written.
            if writer.written.load(Ordering::Relaxed) {
                // Before the lock: what is written after it says so again.
                writer.written.store(false, Ordering::Relaxed);
                into.append(&mut writer.lock().spares);
            }
        }
    }

    /// Closes it. What is queued may be lost; the protocol sends it again.
    pub fn close(&self, reason: &str) {
        self.connection.close(ringfleet_link::code::NORMAL, reason);
    }
}

#[derive(Debug)]
enum Outgoing {
    Frame(Vec<u8>),
    /// With about the length of their frames.
    Rows(usize, Box<TrunkRows>),
}

impl Outgoing {
    fn bytes(&self) -> usize {
        match self {
            Self::Frame(frame) => frame.len(),
            Self::Rows(bytes, _) => *bytes,
        }
    }
}

#[derive(Debug, Default)]
struct Queued {
    frames: VecDeque<Outgoing>,
    /// Of the frames above and of those that are being written.
    bytes: usize,
    spares: Vec<Vec<u8>>,
}

/// Frames that wait for the writer of a lane.
#[derive(Debug, Default)]
struct WriteQueue {
    queued: Mutex<Queued>,
    notify: Notify,
    waiting: AtomicBool,
    /// Frames have been written since the spares were taken.
    written: AtomicBool,
}

impl WriteQueue {
    fn lock(&self) -> std::sync::MutexGuard<'_, Queued> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, frame: Outgoing) -> bool {
        let mut queued = self.lock();
        if queued.bytes + frame.bytes() > WRITE_BYTES_MAX {
            return false;
        }
        queued.bytes += frame.bytes();
        queued.frames.push_back(frame);
        drop(queued);
        if self.waiting.swap(false, Ordering::AcqRel) {
            self.notify.notify_one();
        }
        true
    }

    /// Writes what is queued until the stream breaks.
    async fn write(self: Arc<Self>, mut sender: StripedSender) -> String {
        let (mut batch, mut copied) = (VecDeque::new(), Vec::new());
        loop {
            let notified = self.notify.notified();
            {
                let mut queued = self.lock();
                std::mem::swap(&mut queued.frames, &mut batch);
                if batch.is_empty() {
                    self.waiting.store(true, Ordering::Release);
                }
            }
            if batch.is_empty() {
                notified.await;
                continue;
            }
            let bytes: usize = batch.iter().map(Outgoing::bytes).sum();
            for frame in batch.drain(..) {
                let queued = match frame {
                    Outgoing::Rows(_, mut rows) => rows.try_for_each(|frame| sender.queue_bytes(frame.into())),
                    // Windows count lengths, so a buffer that is mostly empty is not lent (C9).
                    Outgoing::Frame(frame) if frame.len() >= LEND_BYTES_MIN.max(frame.capacity() / 4) => {
                        sender.queue_bytes(Bytes::from_owner(Lent { frame, owner: self.clone() }))
                    }
                    Outgoing::Frame(frame) => sender.queue(&frame).inspect(|()| copied.push(frame)),
                };
                if let Err(error) = queued {
                    return error.to_string();
                }
            }
            if let Err(error) = sender.flush().await {
                return error.to_string();
            }
            self.written(bytes, copied.drain(..));
        }
    }

    /// So many bytes have left the queue, and these buffers are free.
    fn written(&self, bytes: usize, buffers: impl IntoIterator<Item = Vec<u8>>) {
        let mut queued = self.lock();
        queued.bytes -= bytes;
        let room = SPARE_MAX.saturating_sub(queued.spares.len());
        queued.spares.extend(buffers.into_iter().take(room).map(|mut buffer| {
            buffer.clear();
            buffer
        }));
        drop(queued);
        self.written.store(true, Ordering::Relaxed);
    }
}

/// A frame that a connection sends from the protocol's own buffer, which returns for reuse afterwards.
struct Lent {
    frame: Vec<u8>,
    owner: Arc<WriteQueue>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.owner.written(0, [std::mem::take(&mut self.frame)]);
    }
}

/// Makes links and gives their events to the loop.
#[derive(Clone, Debug)]
pub struct Links {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    env: Env,
    endpoint: Endpoint,
    striper: Striper,
    node: NodeId,
    incarnation: Incarnation,
    view: watch::Receiver<Option<Arc<NodeView>>>,
    requests: mpsc::Sender<Request>,
    events: mpsc::Sender<LinkEvent>,
    agent: Arc<Notify>,
    handshakes: Arc<Semaphore>,
    node_links: Arc<Semaphore>,
    client_links: Arc<Semaphore>,
    shared: Arc<Shared>,
    versions: Versions,
    next_id: std::sync::atomic::AtomicU64,
}

/// Who this node is and whom it asks about others.
#[derive(Debug)]
pub struct LinksConfig {
    /// This node.
    pub node: NodeId,
    /// This start of it.
    pub incarnation: Incarnation,
    /// The youngest view: which nodes there are.
    pub view: watch::Receiver<Option<Arc<NodeView>>>,
    /// Where sessions are looked up.
    pub requests: mpsc::Sender<Request>,
    /// Woken with every event.
    pub agent: Arc<Notify>,
    /// Links of clients at a time.
    pub clients_max: usize,
    /// Where refusals are counted.
    pub shared: Arc<Shared>,
    /// The versions of the data protocol that this node speaks.
    pub versions: Versions,
}

impl Links {
    /// Makes links of one connection each over `endpoint`.
    #[must_use]
    pub fn new(env: &Env, endpoint: Endpoint, config: LinksConfig) -> (Self, mpsc::Receiver<LinkEvent>) {
        Self::with_striping(env, endpoint, config, Striping::NONE)
    }

    /// As [`Links::new`]; busy links get more connections.
    #[must_use]
    pub fn with_striping(
        env: &Env,
        endpoint: Endpoint,
        config: LinksConfig,
        striping: Striping,
    ) -> (Self, mpsc::Receiver<LinkEvent>) {
        let (events, receiver) = mpsc::channel(ANSWERS_AHEAD);
        let LinksConfig { node, incarnation, view, requests, agent, clients_max, shared, versions } = config;
        let inner = Inner {
            env: env.clone(),
            striper: Striper::new(endpoint.clone(), striping, shared.stripes.clone()),
            endpoint,
            node,
            incarnation,
            view,
            requests,
            events,
            agent,
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            node_links: Arc::new(Semaphore::new(NODE_LINKS_MAX)),
            client_links: Arc::new(Semaphore::new(clients_max.min(Semaphore::MAX_PERMITS))),
            shared,
            versions,
            next_id: std::sync::atomic::AtomicU64::new(1),
        };
        (Self { inner: Arc::new(inner) }, receiver)
    }

    /// Takes an accepted connection through the handshake, in a task of its own.
    pub fn accepted(&self, connection: Connection) {
        let Ok(slot) = self.inner.handshakes.clone().try_acquire_owned() else {
            connection.close(ringfleet_link::code::REFUSED, "too many handshakes are under way");
            return;
        };
        let links = self.clone();
        let accept = async move {
            let _slot = slot;
            if let Err(why) = links.accept(&connection).await {
                tracing::warn!(peer = %connection.peer(), %why, "link refused");
                connection.close(ringfleet_link::code::REFUSED, &why);
            }
        };
        self.inner.env.spawn("link-accept", accept).detach();
    }

    /// Dials a node, in a task of its own; ends in [`LinkEvent::Up`] or [`LinkEvent::DialFailed`].
    pub fn dial(&self, node: NodeId, incarnation: Incarnation, addr: String) {
        let links = self.clone();
        let dial = async move {
            if let Err(why) = links.connect(node, incarnation, &addr).await {
                links.tell(LinkEvent::DialFailed(incarnation, format!("{addr}: {why}"))).await;
            }
        };
        self.inner.env.spawn("link-dial", dial).detach();
    }

    async fn connect(&self, node: NodeId, incarnation: Incarnation, addr: &str) -> Result<(), String> {
        let inner = &self.inner;
        let name = self.member_name(incarnation).ok_or("the node is not in the view")?;
        let expect = Expect::named(Role::Node, &name);
        let connection = inner.endpoint.connect_to(addr, Alpn::Data, expect, DIAL_LIMIT).await;
        let connection = connection.map_err(|error| error.to_string())?;
        let lanes = connection.open_lanes(HANDSHAKE_LIMIT).await.map_err(|error| error.to_string());
        let shaken = match lanes {
            Ok(lanes) => {
                let shake = self.greet(&connection, lanes, PeerIdentity::Node { node, incarnation });
                let limited = inner.env.timeout(HANDSHAKE_LIMIT, shake).await;
                limited.unwrap_or_else(|_| Err("handshake timed out".to_owned()))
            }
            Err(why) => Err(why),
        };
        if let Some(why) = connection.close_reason().filter(|why| why.is_of(ringfleet_link::code::NO_COMMON_VERSION)) {
            inner.shared.links_incompatible[0].fetch_add(1, Ordering::Relaxed);
            tracing::warn!(peer = %connection.peer(), %why, "link refused by the other end");
        }
        match shaken {
            Ok((lanes, version)) => {
                // The view bounds these: one for each member.
                self.run(connection, (PeerIdentity::Node { node, incarnation }, None), version, lanes, None).await;
                Ok(())
            }
            Err(why) => {
                connection.close(ringfleet_link::code::NORMAL, "handshake failed");
                Err(why)
            }
        }
    }

    /// The dialler's side of the handshake: says hello and checks that the answer comes from whom it wanted.
    async fn greet(
        &self,
        connection: &Connection,
        mut lanes: Lanes,
        wanted: PeerIdentity,
    ) -> Result<(Lanes, u16), String> {
        let mut bytes = Vec::new();
        wire::encode_hello(&self.hello(), &mut bytes);
        lanes.answers_out.send(&bytes).await.map_err(|error| error.to_string())?;
        let theirs = hello_of(&first_frame(&mut lanes).await?)?;
        if theirs.identity != wanted {
            return Err(format!("wanted {wanted:?}, there is {:?}", theirs.identity));
        }
        let version = self.agree(&theirs)?;
        if version >= PIECES_SINCE {
            connection.open_bulk_lane(&mut lanes, HANDSHAKE_LIMIT).await.map_err(|error| error.to_string())?;
        }
        Ok((lanes, version))
    }

    async fn accept(&self, connection: &Connection) -> Result<(), String> {
        let env = &self.inner.env;
        let mut lanes = connection.accept_lanes(HANDSHAKE_LIMIT).await.map_err(|error| error.to_string())?;
        let (deadline, late) = (env.now() + HANDSHAKE_LIMIT, |_| "handshake timed out".to_owned());
        let first = env.timeout_at(deadline, first_frame(&mut lanes)).await.map_err(late)??;
        let (gate, credential) = (&self.inner.shared.gate, gate::credential(connection));
        if let Some(reason) = gate.refusal(connection) {
            // After the hello, and with this code: that is where a client ends its session instead of dialling again.
            connection.close(ringfleet_link::code::SESSION_EXPIRED, &reason);
            return Err(gate.deny(env, &credential, reason));
        }
        if Striper::is_join(&first) {
            return self.inner.striper.join(connection, lanes, &first).await;
        }
        let shake = async {
            let theirs = hello_of(&first)?;
            let version = self.agree(&theirs).inspect_err(|why| {
                // With a code of its own: the dialler counts it, and goes on dialling until one of them is upgraded.
                connection.close(ringfleet_link::code::NO_COMMON_VERSION, why);
            })?;
            let scope = self.check_identity(connection, theirs.identity).await?;
            let slot = self.slot(theirs.identity)?;
            let mut bytes = Vec::new();
            wire::encode_hello(&self.hello().picking(version), &mut bytes);
            lanes.answers_out.send(&bytes).await.map_err(|error| error.to_string())?;
            if version >= PIECES_SINCE && matches!(theirs.identity, PeerIdentity::Node { .. }) {
                connection.accept_bulk_lane(&mut lanes, HANDSHAKE_LIMIT).await.map_err(|error| error.to_string())?;
            }
            Ok::<_, String>(((theirs.identity, scope), version, slot))
        };
        let (peer, version, slot) = env.timeout_at(deadline, shake).await.map_err(late)??;
        self.run(connection.clone(), peer, version, lanes, Some(slot)).await;
        Ok(())
    }

    /// The version that both ends speak from here on.
    fn agree(&self, theirs: &Hello) -> Result<u16, String> {
        self.inner.versions.negotiate(theirs).map_err(|error| {
            if error.is_of_versions() {
                let client = matches!(theirs.identity, PeerIdentity::Client { .. });
                self.inner.shared.links_incompatible[usize::from(client)].fetch_add(1, Ordering::Relaxed);
            }
            error.to_string()
        })
    }

    /// A place among the links that others have made.
    fn slot(&self, peer: PeerIdentity) -> Result<OwnedSemaphorePermit, String> {
        let (slots, refused, what) = match peer {
            PeerIdentity::Node { .. } => (&self.inner.node_links, &self.inner.shared.links_refused[0], "nodes"),
            PeerIdentity::Client { .. } => (&self.inner.client_links, &self.inner.shared.links_refused[1], "clients"),
        };
        slots.clone().try_acquire_owned().map_err(|_| {
            refused.fetch_add(1, Ordering::Relaxed);
            format!("this node has reached its connection limit for {what}")
        })
    }

    /// C11: the certificate must be that of the identity which the peer claims. Returns what a client's session reaches.
    async fn check_identity(&self, connection: &Connection, claimed: PeerIdentity) -> Result<Option<Scope>, String> {
        let peer = connection.peer();
        let deny = |why| self.inner.shared.gate.deny(&self.inner.env, &gate::credential(connection), why);
        match claimed {
            PeerIdentity::Node { node, incarnation } => {
                if peer.role() != Role::Node {
                    return Err(deny(format!("{peer} says that it is a node")));
                }
                let mut view = self.inner.view.clone();
                // A node that has just joined may be here before the view that says so; the caller bounds the wait.
                let seen = view.wait_for(|view| view.as_ref().is_some_and(|view| view.index >= incarnation.0)).await;
                let seen = seen.map_err(|_| "this node is leaving".to_owned())?;
                let member = seen
                    .as_ref()
                    .and_then(|view| view.members.iter().find(|member| member.incarnation == incarnation.0));
                match member {
                    Some(member) if member.name == peer.name() && member.node == node.0 => Ok(None),
                    Some(member) if member.name == peer.name() => {
                        Err(format!("{peer} says that its id is {node}, it is {}", member.node))
                    }
                    Some(member) => Err(deny(format!("{peer} says that it is node {}", member.name))),
                    None => Err(format!("incarnation {incarnation} is not a live member")),
                }
            }
            PeerIdentity::Client { session } => {
                let role = ringfleet_proto::control::Role::from_name(peer.role().as_str());
                if !role.is_some_and(|role| allowed(role, Verb::Tell)) {
                    return Err(deny(format!("{peer} may not tell actors anything")));
                }
                let (answer, answered) = oneshot::channel();
                let request = Request::Session { session, answer };
                self.inner.requests.send(request).await.map_err(|_| "this node is leaving".to_owned())?;
                let found = answered.await.map_err(|_| "this node is leaving".to_owned())?;
                let owner = found.map_err(|failure| {
                    let why = format!("session {session} not found: {failure}");
                    if matches!(&failure, Failure::Refused(refusal) if refusal.code == RefusalCode::UnknownSession) {
                        // With a code of its own: numbers are given once, so the client need not dial again.
                        connection.close(ringfleet_link::code::SESSION_EXPIRED, &why);
                    }
                    why
                })?;
                let (name, tenant) = split_session_owner(&owner.name);
                match gate::scope_in(connection, tenant) {
                    Some(scope) if Some(owner.role) == role && name == peer.full_name() => Ok(Some(scope)),
                    _ => Err(deny(format!("session {session} belongs to another identity than {peer}"))),
                }
            }
        }
    }

    fn hello(&self) -> Hello {
        let index = self.inner.view.borrow().as_ref().map_or(0, |view| view.index);
        Hello::new(
            self.inner.versions,
            PeerIdentity::Node { node: self.inner.node, incarnation: self.inner.incarnation },
            index,
        )
    }

    fn member_name(&self, incarnation: Incarnation) -> Option<String> {
        let view = self.inner.view.borrow();
        let mut members = view.as_ref()?.members.iter();
        members.find(|member| member.incarnation == incarnation.0).map(|member| member.name.clone())
    }

    /// Tells the loop; `false` if it has ended.
    async fn tell(&self, event: LinkEvent) -> bool {
        let told = self.inner.events.send(event).await.is_ok();
        if told {
            self.inner.agent.notify_one();
        }
        told
    }

    /// Starts the tasks of a link and hands it to the loop. Only an accepted link has a `slot`.
    async fn run(
        &self,
        connection: Connection,
        (peer, scope): (PeerIdentity, Option<Scope>),
        version: u16,
        lanes: Lanes,
        slot: Option<OwnedSemaphorePermit>,
    ) {
        let id = LinkId(self.inner.next_id.fetch_add(1, Ordering::Relaxed));
        let lanes = match slot {
            _ if version < STREAMS_SINCE => StripedLanes::plain(lanes),
            Some(_) => self.inner.striper.accepted(&connection, lanes),
            None => self.inner.striper.dialled(&connection, lanes),
        };
        let version = if is_on(Mutant::VersionIgnored) { self.inner.versions.newest() } else { version };
        let (data_tx, data) = mpsc::channel(DATA_FRAMES_AHEAD);
        let StripedLanes { data_out, data_in, answers_out, answers_in, bulk, stripes } = lanes;
        let answers = Arc::new(WriteQueue::default());
        let writers = [Arc::default(), answers.clone(), if bulk.is_some() { Arc::default() } else { answers }];
        let carry_bulk = self.clone().carry_bulk(id, bulk, writers[Lane::Bulk as usize].clone());
        let (up, may_begin) = oneshot::channel::<()>();
        let credential = gate::credential(&connection);
        let payers =
            scope.iter().flat_map(|it| [Payer::Holder(credential.holder.clone()), Payer::Tenant(it.tenant.clone())]);
        let read = self.clone().read(id, FrameReader::new(version), payers.collect(), data_in, answers_in, data_tx);
        let write_data = writers[Lane::Data as usize].clone().write(data_out);
        let write_answers = writers[Lane::Answers as usize].clone().write(answers_out);
        let watch = {
            let (links, connection) = (self.clone(), connection.clone());
            async move {
                let _held = (slot, stripes);
                // Before anything else, so that no link is down, or has frames, before the loop has been told that it is up.
                if may_begin.await.is_err() {
                    connection.close(ringfleet_link::code::NORMAL, "the node is leaving");
                    return;
                }
                let why = tokio::select! {
                    biased;
                    why = links.inner.shared.gate.refused(&connection) => why,
                    why = read => why,
                    why = write_data => why,
                    why = write_answers => why,
                    why = carry_bulk => why,
                    why = connection.closed() => why.to_string(),
                };
                connection.close(ringfleet_link::code::NORMAL, &why);
                links.tell(LinkEvent::Down(id, why)).await;
            }
        };
        let task = self.inner.env.spawn("link", watch).abort_on_drop();
        let peer_name = connection.peer().to_string();
        let scope = scope.unwrap_or_default();
        let link = Link { id, peer, peer_name, version, scope, data, connection, writers, _tasks: vec![task] };
        if self.tell(LinkEvent::Up(Box::new(link))).await {
            // The link may be gone again already.
            let _ = up.send(());
        }
    }

    /// Reads both lanes until one breaks; says why.
    async fn read(
        self,
        id: LinkId,
        mut reader: FrameReader,
        payers: Vec<Payer>,
        mut data_in: StripedReceiver,
        answers_in: StripedReceiver,
        data: mpsc::Sender<ReadFrame>,
    ) -> String {
        let agent = self.inner.agent.clone();
        let read_data = async {
            let mut throttles = Vec::from_iter(payers.into_iter().map(|payer| self.inner.shared.gate.throttle(payer)));
            loop {
                match data_in.recv().await {
                    Ok(Some(frame)) => {
                        for throttle in &mut throttles {
                            throttle.admit(&self.inner.env, &frame).await;
                        }
                        if data.send(reader.read(frame)).await.is_err() {
                            return "the loop has dropped the link".to_owned();
                        }
                        agent.notify_one();
                    }
                    Ok(None) => return "the peer closed the data stream".to_owned(),
                    Err(error) => return error.to_string(),
                }
            }
        };
        tokio::select! {
            biased;
            why = read_data => why,
            why = self.read_answers(id, answers_in) => why,
        }
    }

    /// Passes on a lane whose frames the loop always takes, until it breaks; says why.
    async fn read_answers(&self, id: LinkId, mut lane: StripedReceiver) -> String {
        loop {
            match lane.recv().await {
                Ok(Some(frame)) => {
                    if !self.tell(LinkEvent::Answers(id, frame)).await {
                        return "the loop has ended".to_owned();
                    }
                }
                Ok(None) => return "the peer closed the acknowledgement stream".to_owned(),
                Err(error) => return error.to_string(),
            }
        }
    }

    /// Reads and writes the bulk lane, if there is one, until it breaks; says why.
    async fn carry_bulk(
        self,
        id: LinkId,
        lane: Option<(StripedSender, StripedReceiver)>,
        queue: Arc<WriteQueue>,
    ) -> String {
        let Some((out, inn)) = lane else { return std::future::pending().await };
        tokio::select! {
            biased;
            why = self.read_answers(id, inn) => why,
            why = queue.write(out) => why,
        }
    }
}

async fn first_frame(lanes: &mut Lanes) -> Result<Bytes, String> {
    let frame = lanes.answers_in.recv().await.map_err(|error| error.to_string())?;
    Ok(frame.ok_or("the peer closed the acknowledgement stream")?)
}

fn hello_of(frame: &[u8]) -> Result<Hello, String> {
    match wire::decode(frame).map_err(|error| error.to_string())? {
        Frame::Hello(hello) => Ok(hello),
        Frame::Goodbye(reason) => Err(format!("the peer disconnected: {}", reason.name())),
        _ => Err("the peer's first frame is not a hello".to_owned()),
    }
}
