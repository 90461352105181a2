//! Striping: one link over several connections, so that several cores encrypt, send, receive and decrypt for one peer.
//!
//! ```text
//!   frames of a lane      A  b  C  D  e  F          capitals are large
//!   first connection      A  b  1  2  e  F          a number is a pointer: "the next frame is on that stripe"
//!   stripe 1                    C
//!   stripe 2                       D
//! ```
//!
//! **Order (C3).** The first connection carries every frame of a lane or a pointer to it, and each stripe carries its own frames in
//! order. The receiver follows the pointers, so it gets the sequence that was sent. It never waits in a cycle: the frame that it needs
//! is the oldest unread one of its stripe.
//!
//! **Failure.** A stripe that breaks closes the first connection, and that ends all others. Users see a link that is down.
//!
//! **Joining (C11).** Once a lane has carried [`LARGE_FRAMES_BEFORE`] large frames, the dialler asks for a ticket on a stream of the
//! first connection, and opens each stripe with it. The listener takes a stripe only from the identity that has the link. A peer that
//! does not stripe leaves the request unanswered, and the link keeps its one connection.

mod bundle;
mod lanes;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ringfleet_env::Env;

use self::bundle::Bundle;
pub use self::lanes::{StripedReceiver, StripedSender};
use crate::{Alpn, Connection, Endpoint, Expect, Lanes, code};

/// Large frames that a lane carries before its link gets more connections. Short-lived and quiet links never pay for the handshakes.
const LARGE_FRAMES_BEFORE: u64 = 32;
/// The request for a ticket. The reply is the listener's number of connections (one byte), and the ticket.
const TICKET_REQUEST: &[u8] = b"stripes1";
/// Begins the first frame of a stripe, in place of a hello. Its number (one byte) and the ticket follow.
const JOIN: &[u8] = b"stripe1:";
/// The listener's reply to that.
const JOINED: &[u8] = b"joined";
/// Timeout of each step of joining.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a dialler tries to open the stripes of one link.
const ATTEMPTS_MAX: u32 = 4;
/// The pause between two such attempts.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(5);

type Ticket = [u8; 16];

/// How links are spread over connections. A link uses the smaller number of its two ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Striping {
    /// Connections of one link, the first included: 1 to [`Striping::CONNECTIONS_MAX`].
    pub connections: u8,
    /// Smaller frames stay on the first connection, where they arrive sooner.
    pub frame_bytes_min: usize,
}

impl Striping {
    /// The most connections of one link.
    pub const CONNECTIONS_MAX: u8 = 16;
    /// One connection per link.
    pub const NONE: Self = Self::new(1);

    /// So many connections per link.
    #[must_use]
    pub const fn new(connections: u8) -> Self {
        Self { connections, frame_bytes_min: 8 << 10 }
    }

    /// One connection for every two cores of this process, and at most `most`.
    #[must_use]
    pub fn for_cores(env: &Env, most: u8) -> Self {
        let cores = if env.has_threads() { std::thread::available_parallelism().map_or(1, usize::from) } else { 1 };
        Self::new(u8::try_from(cores / 2).unwrap_or(most).min(most).max(1))
    }

    /// Checks the number of connections.
    ///
    /// # Errors
    /// What is wrong with it, in one line.
    pub fn check(&self) -> Result<(), String> {
        if (1..=Self::CONNECTIONS_MAX).contains(&self.connections) {
            return Ok(());
        }
        Err(format!("a link has 1 to {} connections, not {}", Self::CONNECTIONS_MAX, self.connections))
    }
}

/// What the stripes of a process do.
#[derive(Debug, Default)]
pub struct StripeCounters {
    open: AtomicU64,
    frames: AtomicU64,
}

impl StripeCounters {
    /// Connections that links have now besides their first.
    pub fn open(&self) -> u64 {
        self.open.load(Ordering::Relaxed)
    }

    /// Frames received over such connections so far.
    pub fn frames(&self) -> u64 {
        self.frames.load(Ordering::Relaxed)
    }
}

/// The lanes of one side of a link. Frames of one byte are reserved for pointers.
#[derive(Debug)]
pub struct StripedLanes {
    /// Messages, this side to the other.
    pub data_out: StripedSender,
    /// Messages, the other side to this.
    pub data_in: StripedReceiver,
    /// Acknowledgements and replies, this side to the other.
    pub answers_out: StripedSender,
    /// Acknowledgements and replies, the other side to this.
    pub answers_in: StripedReceiver,
    /// Large transfers in both directions, if the link has that lane.
    pub bulk: Option<(StripedSender, StripedReceiver)>,
    /// Keep it for as long as the lanes are used.
    pub stripes: Stripes,
}

impl StripedLanes {
    /// Lanes that stay on their one connection.
    #[must_use]
    pub fn plain(lanes: Lanes) -> Self {
        Self::over(lanes, Stripes { bundle: None, ticket: None })
    }

    fn over(lanes: Lanes, stripes: Stripes) -> Self {
        let bundle = || stripes.bundle.clone();
        Self {
            data_out: StripedSender::new(lanes.data_out, bundle(), bundle::DATA),
            data_in: StripedReceiver::new(lanes.data_in, bundle(), bundle::DATA),
            answers_out: StripedSender::new(lanes.answers_out, bundle(), bundle::ANSWERS),
            answers_in: StripedReceiver::new(lanes.answers_in, bundle(), bundle::ANSWERS),
            bulk: lanes.bulk.map(|(out, inn)| {
                (StripedSender::new(out, bundle(), bundle::BULK), StripedReceiver::new(inn, bundle(), bundle::BULK))
            }),
            stripes,
        }
    }
}

/// The further connections of a link. Dropping it closes them.
#[derive(Debug)]
pub struct Stripes {
    bundle: Option<Arc<Bundle>>,
    ticket: Option<(Striper, Ticket)>,
}

impl Drop for Stripes {
    fn drop(&mut self) {
        if let Some((striper, ticket)) = &self.ticket {
            striper.tickets().remove(ticket);
        }
        self.bundle.iter().for_each(|bundle| bundle.end());
    }
}

/// Gives links their stripes. Clones are handles of the same one.
#[derive(Clone, Debug)]
pub struct Striper {
    endpoint: Endpoint,
    striping: Striping,
    counters: Arc<StripeCounters>,
    /// The accepted links that are up.
    tickets: Arc<Mutex<BTreeMap<Ticket, Arc<Bundle>>>>,
}

impl Striper {
    /// Dials stripes from `endpoint`.
    #[must_use]
    pub fn new(endpoint: Endpoint, striping: Striping, counters: Arc<StripeCounters>) -> Self {
        Self { endpoint, striping, counters, tickets: Arc::default() }
    }

    fn tickets(&self) -> MutexGuard<'_, BTreeMap<Ticket, Arc<Bundle>>> {
        self.tickets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn bundle(&self, first: &Connection, lanes: &Lanes) -> Option<Arc<Bundle>> {
        let bundle = || Bundle::new(first.clone(), self.striping, lanes.bulk.is_some(), self.counters.clone());
        (self.striping.connections > 1).then(bundle)
    }

    /// Takes over the lanes of a link that this side has dialled, after its handshake.
    #[must_use]
    pub fn dialled(&self, first: &Connection, lanes: Lanes) -> StripedLanes {
        let Some(bundle) = self.bundle(first, &lanes) else { return StripedLanes::plain(lanes) };
        let widen = widen(self.endpoint.clone(), bundle.clone());
        bundle.keep(first.env().spawn("stripes-dial", widen));
        StripedLanes::over(lanes, Stripes { bundle: Some(bundle), ticket: None })
    }

    /// Takes over the lanes of a link that this side has accepted, after its handshake.
    #[must_use]
    pub fn accepted(&self, first: &Connection, lanes: Lanes) -> StripedLanes {
        let Some(bundle) = self.bundle(first, &lanes) else { return StripedLanes::plain(lanes) };
        let mut ticket = Ticket::default();
        first.env().fill_random(&mut ticket);
        self.tickets().insert(ticket, bundle.clone());
        let reply = Bytes::from([&[self.striping.connections][..], &ticket[..]].concat());
        bundle.keep(first.env().spawn("stripes-ticket", serve_tickets(first.clone(), reply)));
        StripedLanes::over(lanes, Stripes { bundle: Some(bundle), ticket: Some((self.clone(), ticket)) })
    }

    /// Whether a connection with this first frame on its answers lane is a stripe, for [`Striper::join`].
    #[must_use]
    pub fn is_join(frame: &[u8]) -> bool {
        frame.starts_with(JOIN)
    }

    /// Adds an accepted connection to the link that its first frame names.
    ///
    /// # Errors
    /// Why it is refused; the caller closes it. The link stays as it is.
    pub async fn join(&self, connection: &Connection, mut lanes: Lanes, frame: &[u8]) -> Result<(), String> {
        let (stripe, ticket) =
            frame.strip_prefix(JOIN).and_then(with_ticket).ok_or("malformed request to join a link")?;
        let bundle = self.tickets().get(&ticket).filter(|bundle| bundle.first.peer() == connection.peer()).cloned();
        let bundle = bundle.ok_or_else(|| format!("{} has no link with this ticket", connection.peer()))?;
        let inbound = bundle.expect(stripe)?;
        let joined = connection.env().timeout(JOIN_TIMEOUT, lanes.answers_out.send(JOINED)).await;
        joined.map_err(|_| "timed out joining a link")?.map_err(|error| error.to_string())?;
        if bundle.has_bulk
            && let Err(error) = connection.accept_bulk_lane(&mut lanes, JOIN_TIMEOUT).await
        {
            // The dialler may already point to this stripe.
            bundle.first.close(code::NORMAL, &format!("connection {stripe} of the link: {error}"));
            return Err(error.to_string());
        }
        bundle.start(stripe, connection.clone(), lanes, inbound)
    }
}

/// A number and the ticket behind it.
fn with_ticket(bytes: &[u8]) -> Option<(u8, Ticket)> {
    let (number, ticket) = bytes.split_first()?;
    Some((*number, ticket.try_into().ok()?))
}

async fn serve_tickets(first: Connection, reply: Bytes) {
    while let Ok((send, recv)) = first.accept_stream().await {
        let answer =
            |request: Bytes| std::future::ready(if request == TICKET_REQUEST { reply.clone() } else { Bytes::new() });
        first.serve_call(send, recv.at_most(TICKET_REQUEST.len()), answer).await;
    }
}

/// Opens the stripes of a link when it gets busy.
async fn widen(endpoint: Endpoint, bundle: Arc<Bundle>) {
    bundle.busy.notified().await;
    let mut next = 1;
    for _ in 0..ATTEMPTS_MAX {
        let Err(why) = open_stripes(&endpoint, &bundle, &mut next).await else { return };
        tracing::debug!(peer = %bundle.first.peer(), connections = next, why, "cannot add a connection to a link");
        bundle.first.env().sleep(ATTEMPT_PAUSE).await;
    }
}

async fn open_stripes(endpoint: &Endpoint, bundle: &Bundle, next: &mut u8) -> Result<(), String> {
    let reply = bundle.first.call(TICKET_REQUEST, JOIN_TIMEOUT).await.map_err(|error| error.to_string())?;
    let (theirs, ticket) = with_ticket(&reply).ok_or("malformed ticket")?;
    while *next < theirs.min(bundle.striping.connections) {
        open_stripe(endpoint, bundle, *next, &ticket).await?;
        *next += 1;
    }
    Ok(())
}

async fn open_stripe(endpoint: &Endpoint, bundle: &Bundle, stripe: u8, ticket: &Ticket) -> Result<(), String> {
    let (addr, peer) = (bundle.first.remote_addr(), bundle.first.peer());
    let connection = endpoint.connect(addr, Alpn::Data, Expect::named(peer.role(), peer.name()), JOIN_TIMEOUT).await;
    let connection = connection.map_err(|error| error.to_string())?;
    let mut lanes = connection.open_lanes(JOIN_TIMEOUT).await.map_err(|error| error.to_string())?;
    // First, because the listener may point to the stripe before its reply has arrived.
    let inbound = bundle.expect(stripe)?;
    let request = [JOIN, &[stripe][..], &ticket[..]].concat();
    let join = async {
        lanes.answers_out.send(&request).await?;
        lanes.answers_in.recv().await
    };
    let reply = connection.env().timeout(JOIN_TIMEOUT, join).await.map_err(|_| "timed out joining a link")?;
    if reply.map_err(|error| error.to_string())?.as_deref() != Some(JOINED) {
        return Err("unexpected reply to a request to join a link".to_owned());
    }
    if bundle.has_bulk {
        connection.open_bulk_lane(&mut lanes, JOIN_TIMEOUT).await.map_err(|error| error.to_string())?;
    }
    bundle.start(stripe, connection, lanes, inbound)
}
