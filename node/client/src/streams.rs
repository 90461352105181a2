//! What subscriptions and exports share: a state machine that both its handle and the session's driver step under one lock.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use ringfleet_abi::Incarnation;
use ringfleet_env::Instant;
use ringfleet_proto::control::Directory;
use ringfleet_proto::wire::streams::{Request, Response, STREAMS_SINCE};

use crate::error::StreamError;
use crate::session::Session;

/// The versions of the links that are up.
pub(crate) type Links = BTreeMap<Incarnation, u16>;

/// A subscription or an export, as the driver sees it. The ids of its requests have its number in their upper half.
pub(crate) trait Stream: Debug + Send {
    /// The directory or the links have changed. A link that comes back is seen to be down in between.
    fn adopt(&mut self, directory: &Arc<Directory>, links: &Links);
    /// The nodes that it needs links to.
    fn nodes(&self) -> Vec<Incarnation>;
    /// Handles a node's frame.
    fn handle(&mut self, now: Instant, node: Incarnation, response: Response<'_>) -> Result<(), StreamError>;
    /// The next request, for a node whose link is up.
    fn poll_request(&mut self, now: Instant) -> Option<(Incarnation, Request)>;
    /// When it wants to be polled without an event.
    fn due(&self) -> Option<Instant> {
        None
    }
    /// The ids that nodes may still be serving.
    fn ids(&self) -> Vec<u64>;
}

#[derive(Debug)]
pub(crate) struct Open<S: ?Sized> {
    waker: Option<Waker>,
    error: Option<StreamError>,
    is_dropped: bool,
    /// The handle has consumed something since the driver looked.
    is_touched: bool,
    stream: S,
}

impl<S: ?Sized> Open<S> {
    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

/// The driver's reference to a stream. Dropping it ends the stream.
#[derive(Debug)]
pub(crate) struct Registered(Arc<Mutex<Open<dyn Stream>>>);

impl Drop for Registered {
    fn drop(&mut self) {
        let mut open = lock(&self.0);
        open.error.get_or_insert_with(|| StreamError::Ended {
            reason: "its client was closed, it was evicted, or its certificate was revoked".to_owned(),
        });
        open.wake();
    }
}

fn lock<S: ?Sized>(open: &Mutex<Open<S>>) -> MutexGuard<'_, Open<S>> {
    open.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The application's reference to a stream. It keeps the session open.
#[derive(Debug)]
pub(crate) struct Handle<S> {
    pub(crate) session: Session,
    open: Arc<Mutex<Open<S>>>,
}

impl<S: Stream + 'static> Handle<S> {
    /// `make` gets the first id of the stream.
    pub(crate) fn open(session: &Session, make: impl FnOnce(u64) -> S) -> Self {
        let mut state = session.shared.lock();
        state.last_stream = state.last_stream.wrapping_add(1);
        let (number, stream) = (state.last_stream, make(u64::from(state.last_stream) << 32));
        let open = Arc::new(Mutex::new(Open { waker: None, error: None, is_dropped: false, is_touched: true, stream }));
        match state.ended.clone() {
            Some(reason) => lock(&open).error = Some(StreamError::Ended { reason }),
            None => state.opened.push((number, Registered(open.clone()))),
        }
        drop(state);
        session.shared.work.notify_one();
        Self { session: session.clone(), open }
    }

    /// Takes something from the stream. An error comes after all that had arrived before it.
    pub(crate) fn poll<T>(
        &self,
        cx: &Context<'_>,
        take: impl FnOnce(&mut S) -> Option<T>,
    ) -> Poll<Result<T, StreamError>> {
        let mut open = lock(&self.open);
        if let Some(taken) = take(&mut open.stream) {
            open.is_touched = true;
            drop(open);
            self.session.shared.work.notify_one();
            return Poll::Ready(Ok(taken));
        }
        if let Some(error) = open.error.clone() {
            return Poll::Ready(Err(error));
        }
        open.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(crate) fn look<T>(&self, look: impl FnOnce(&S) -> T) -> T {
        look(&lock(&self.open).stream)
    }
}

impl<S> Drop for Handle<S> {
    fn drop(&mut self) {
        let mut open = lock(&self.open);
        (open.is_dropped, open.is_touched) = (true, true);
        drop(open);
        self.session.shared.work.notify_one();
    }
}

/// The streams of a session, by number.
#[derive(Debug)]
pub(crate) struct Streams {
    streams: BTreeMap<u32, Registered>,
    directory: Arc<Directory>,
    links: Links,
}

impl Streams {
    pub(crate) fn new(directory: Arc<Directory>) -> Self {
        Self { streams: BTreeMap::new(), directory, links: Links::new() }
    }

    pub(crate) fn add(&mut self, opened: Vec<(u32, Registered)>) {
        for (number, registered) in opened {
            lock(&registered.0).stream.adopt(&self.directory, &self.links);
            self.streams.insert(number, registered);
        }
    }

    pub(crate) fn adopt(&mut self, directory: &Arc<Directory>) {
        self.directory = directory.clone();
        self.links.retain(|node, _| directory.members.iter().any(|member| member.incarnation == node.0));
        self.spread();
    }

    /// A link is up with this version, or down.
    pub(crate) fn link(&mut self, node: Incarnation, version: Option<u16>) {
        match version {
            Some(version) => self.links.insert(node, version),
            None => self.links.remove(&node),
        };
        self.spread();
    }

    fn spread(&mut self) {
        for registered in self.streams.values() {
            let mut open = lock(&registered.0);
            open.stream.adopt(&self.directory, &self.links);
            open.is_touched = true;
            open.wake();
        }
    }

    pub(crate) fn handle(&mut self, now: Instant, node: Incarnation, response: Response<'_>) {
        let Some(registered) = self.streams.get(&((response.id() >> 32) as u32)) else { return };
        let mut open = lock(&registered.0);
        if let Err(error) = open.stream.handle(now, node, response) {
            open.error = Some(error);
        }
        open.is_touched = true;
        open.wake();
    }

    /// Whether a stream needs a link to this node.
    pub(crate) fn need(&self, node: Incarnation) -> bool {
        self.streams.values().any(|registered| lock(&registered.0).stream.nodes().contains(&node))
    }

    /// Collects the requests to send and the nodes to dial. Returns when to call again at the latest.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        requests: &mut Vec<(Incarnation, Request)>,
        dial: &mut Vec<Incarnation>,
    ) -> Option<Instant> {
        let mut next = None;
        self.streams.retain(|_, registered| {
            let mut open = lock(&registered.0);
            if std::mem::take(&mut open.is_touched) || open.stream.due().is_some_and(|due| due <= now) {
                let nodes = open.stream.nodes();
                let mut members = self.directory.members.iter().filter(|member| nodes.contains(&member.incarnation()));
                let too_old = members.find_map(|member| {
                    let version = *self.links.get(&member.incarnation()).filter(|version| **version < STREAMS_SINCE)?;
                    Some(StreamError::Unsupported { node: member.name.clone(), version })
                });
                open.error = open.error.take().or(too_old);
                if open.is_dropped || open.error.is_some() {
                    for (&node, _) in self.links.iter().filter(|(_, version)| **version >= STREAMS_SINCE) {
                        requests.extend(open.stream.ids().into_iter().map(|id| (node, Request::Cancel { id })));
                    }
                    return false;
                }
                dial.extend(nodes);
                requests.extend(std::iter::from_fn(|| open.stream.poll_request(now)));
            }
            next = next.into_iter().chain(open.stream.due()).min();
            true
        });
        next
    }
}
