//! The link of a session to one node: dials, says hello, then writes frames and reads answers until it breaks.
//!
//! One task per link and try; its end is reported to the driver, which decides whether to dial again.

use bytes::Bytes;
use ringfleet_abi::{Incarnation, SessionId};
use ringfleet_env::{Env, TaskHandle};
use ringfleet_link::{
    Alpn, Connection, Endpoint, Expect, FrameError, Lanes, Role, StripedLanes, StripedReceiver, StripedSender, Striper,
    code,
};
use ringfleet_proto::PeerIdentity;
use ringfleet_proto::wire::streams::STREAMS_SINCE;
use ringfleet_proto::wire::{Frame, Hello, Versions, decode, encode_hello};
use std::time::Duration;
use tokio::sync::mpsc;

use crate::driver::Input;

/// How long dialling a node and saying hello may take.
const DIAL_LIMIT: Duration = Duration::from_secs(2);

/// How a client makes links.
#[derive(Clone, Debug)]
pub(crate) struct Dialler {
    pub(crate) endpoint: Endpoint,
    pub(crate) striper: Striper,
    pub(crate) versions: Versions,
    pub(crate) trunk_shards_min: u16,
}

/// What a link task needs.
pub(crate) struct Target {
    pub(crate) env: Env,
    pub(crate) dialler: Dialler,
    /// The number of this try.
    pub(crate) link: u64,
    pub(crate) session: SessionId,
    pub(crate) incarnation: Incarnation,
    /// The node's name, which its certificate must bear.
    pub(crate) name: String,
    pub(crate) addr: String,
    pub(crate) placement_index: u64,
    pub(crate) inbox: mpsc::Sender<Input>,
}

/// A running link task. Dropping it ends the task and closes the connection.
#[derive(Debug)]
pub(crate) struct LinkTask {
    id: u64,
    // Unbounded as a type only: what lies in it was not accepted yet, and the protocol's window for one peer bounds that (C9).
    frames: mpsc::UnboundedSender<Vec<u8>>,
    // Bounded by the windows of streams: each request answers a frame. They take the answers lane, which a node always reads.
    requests: mpsc::UnboundedSender<Vec<u8>>,
    _task: TaskHandle,
}

impl LinkTask {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Hands a frame over. A link that is ending drops it; the driver hears of the end and sends again.
    pub(crate) fn send(&self, frame: Vec<u8>) {
        let _ = self.frames.send(frame);
    }

    /// The same for a request of a subscription or an export.
    pub(crate) fn request(&self, frame: Vec<u8>) {
        let _ = self.requests.send(frame);
    }
}

/// Why a link has ended, or did not come up.
enum End {
    /// The cluster does not know the session, and never will again.
    Expired,
    /// Another one may do.
    Down(String),
}

impl From<String> for End {
    fn from(reason: String) -> Self {
        Self::Down(reason)
    }
}

/// Starts a link task.
pub(crate) fn start(target: Target) -> LinkTask {
    let (frames, outgoing) = mpsc::unbounded_channel();
    let (requests, requested) = mpsc::unbounded_channel();
    let (id, env) = (target.link, target.env.clone());
    let task = async move {
        let (incarnation, link, inbox) = (target.incarnation, target.link, target.inbox.clone());
        let input = match run(target, [outgoing, requested]).await {
            Ok(()) => Input::Down { incarnation, link, reason: "closed".to_owned() },
            Err(End::Down(reason)) => Input::Down { incarnation, link, reason },
            Err(End::Expired) => Input::Expired,
        };
        // The driver has ended: nobody is left to be told.
        let _ = inbox.send(input).await;
    };
    LinkTask { id, frames, requests, _task: env.spawn("client link", task).abort_on_drop() }
}

async fn run(target: Target, [mut outgoing, mut requested]: [mpsc::UnboundedReceiver<Vec<u8>>; 2]) -> Result<(), End> {
    let connecting = target.env.timeout(DIAL_LIMIT, open(&target));
    let (connection, lanes, version) =
        connecting.await.map_err(|elapsed| format!("dialling {}: {elapsed}", target.addr))??;
    let mut lanes = if version < STREAMS_SINCE {
        StripedLanes::plain(lanes)
    } else {
        target.dialler.striper.dialled(&connection, lanes)
    };
    let up = Input::Up { incarnation: target.incarnation, link: target.link, version };
    target.inbox.send(up).await.map_err(|_| "the session has ended".to_owned())?;
    let ended = tokio::select! {
        biased;
        ended = write(&mut lanes.data_out, &mut outgoing) => ended,
        ended = write(&mut lanes.answers_out, &mut requested) => ended,
        ended = read(&target, &mut lanes.answers_in) => ended,
    };
    connection.close(ringfleet_link::code::NORMAL, "the session closes the link");
    Ok(ended?)
}

/// Dials and says hello; the answer must come from the start of the node that was wanted (C2, C11).
async fn open(target: &Target) -> Result<(Connection, Lanes, u16), End> {
    let (addr, Dialler { endpoint, versions, .. }) = (&target.addr, &target.dialler);
    let expect = Expect::named(Role::Node, &target.name);
    let connection = endpoint.connect_to(addr, Alpn::Data, expect, DIAL_LIMIT).await.map_err(|e| e.to_string())?;
    let mut lanes = connection.open_lanes(DIAL_LIMIT).await.map_err(|error| format!("{addr}: {error}"))?;
    let mut hello = Vec::new();
    let identity = PeerIdentity::Client { session: target.session };
    encode_hello(&Hello::new(*versions, identity, target.placement_index), &mut hello);
    let lost = |error: FrameError| match connection.close_reason() {
        // What the node wrote when it refused says more than that the stream is gone.
        Some(reason) if reason.is_of(code::SESSION_EXPIRED) => {
            tracing::warn!(addr, %reason, "the node has refused this session for good");
            End::Expired
        }
        Some(reason) => {
            if reason.is_of(code::NO_COMMON_VERSION) {
                tracing::warn!(addr, %reason, "this client cannot talk to this node");
            }
            End::Down(format!("{addr}: {reason}"))
        }
        None => End::Down(format!("{addr}: {error}")),
    };
    lanes.answers_out.send(&hello).await.map_err(lost)?;
    let theirs = lanes.answers_in.recv().await.map_err(lost)?;
    let theirs = theirs.ok_or_else(|| format!("{addr}: closed before its hello"))?;
    let version = match decode(&theirs).map_err(|error| format!("{addr}: {error}"))? {
        Frame::Hello(theirs) => {
            let version = versions.negotiate(&theirs).map_err(|error| format!("{addr}: {error}"))?;
            match theirs.identity {
                PeerIdentity::Node { incarnation, .. } if incarnation == target.incarnation => version,
                other => Err(format!("{addr}: is {other:?} and not incarnation {}", target.incarnation))?,
            }
        }
        Frame::Goodbye(reason) => Err(format!("{addr}: refused the session: {}", reason.name()))?,
        _ => Err(format!("{addr}: its first frame is no hello"))?,
    };
    Ok((connection, lanes, version))
}

/// Writes frames as they come, many with one flush.
async fn write(data: &mut StripedSender, outgoing: &mut mpsc::UnboundedReceiver<Vec<u8>>) -> Result<(), String> {
    while let Some(frame) = outgoing.recv().await {
        data.queue_bytes(Bytes::from(frame)).map_err(|error| error.to_string())?;
        while let Ok(frame) = outgoing.try_recv() {
            data.queue_bytes(Bytes::from(frame)).map_err(|error| error.to_string())?;
        }
        data.flush().await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Hands what comes to the driver. A full inbox stops the reading, and through it the node.
async fn read(target: &Target, answers: &mut StripedReceiver) -> Result<(), String> {
    while let Some(frame) = answers.recv().await.map_err(|error| error.to_string())? {
        let input = Input::Frame { incarnation: target.incarnation, link: target.link, frame };
        target.inbox.send(input).await.map_err(|_| "the session has ended".to_owned())?;
    }
    Err("the node closed the stream".to_owned())
}
