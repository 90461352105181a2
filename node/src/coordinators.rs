//! Requests to whichever coordinator leads.
//!
//! One connection, to the coordinator that answered last. A coordinator that does not lead names the one that does; one that
//! does not answer in time, or has no quorum, is dropped and the next in the list is tried. Every request of a node is idempotent
//! (a join by its boot number, the others by their content), so trying again is always safe.
//!
//! **A killed leader.** Nothing says that it is gone. A renewal that is not answered within `DIAL_LIMIT` drops the connection,
//! which ends the long poll on it, too; with a renewal every half second both ask another coordinator 1.25 s after the kill at
//! the latest. Coordinators come and go: the youngest view says who they are ([`Coordinators::learn`]). The others may go on naming the dead one until they have elected another: an address that has just failed is not
//! dialled again for `FAILED_FOR`.
//!
//! That is too late for a new set, which waits for every node. So a renewal that takes unusually long also asks a second coordinator who
//! leads, and turns to a successor as soon as a quorum has confirmed it. A leader that is only slow keeps its connection.
//!
//! **No leader.** Every node asks around every `ROUND_PAUSE`, and a handshake for each question would take the processors of the
//! coordinators just when they elect (C10). So the connection to one that says that it does not lead is set aside for the next round.
//! Other calls that wait on it are made anew, as if it had been closed; and it is closed when any request ends. Should its peer be killed
//! meanwhile, that is noticed as with a killed leader.

use std::{
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use ringfleet_env::{Env, Instant};
use ringfleet_link::{Alpn, CallError, Connection, Endpoint, Expect, Role};
use ringfleet_proto::control::codec::exchange;
use ringfleet_proto::control::{CoordinatorView, Failure, NodeAnswer, NodeReply, NodeRequest, decode, encode};
use tokio::sync::{Mutex, Notify};

/// How long one dial may take.
const DIAL_LIMIT: Duration = Duration::from_millis(750);
/// For how long an address that has failed is passed over: as long as dialling it in vain would take.
const FAILED_FOR: Duration = DIAL_LIMIT;
/// Before the list is tried again from the start.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// Between two questions for the successor of a silent leader.
const PROBE_PAUSE: Duration = Duration::from_millis(25);
/// For how long a connection that was set aside is used again: a round of seven coordinators. Nothing says when its peer is killed.
const ASIDE_FOR: Duration = ROUND_PAUSE.saturating_mul(8);

/// A caller of coordinators; clones share the connection.
#[derive(Clone, Debug)]
pub struct Coordinators {
    env: Env,
    endpoint: Endpoint,
    /// The addresses that this process was started with.
    configured: Arc<[String]>,
    /// The addresses in the youngest view; shared by all callers. Locked for a copy.
    learned: Arc<std::sync::Mutex<Vec<String>>>,
    /// Locked only while choosing and dialling, never during a call, and waited for no longer than the request.
    current: Arc<Mutex<Current>>,
    /// At most one for each address. Not a part of `current`, so that who has its answer waits for no dial.
    aside: Arc<std::sync::Mutex<Vec<Aside>>>,
    /// Tells the calls under way that their connection was set aside.
    turned: Arc<Notify>,
}

/// The connection to a coordinator that has said that it does not lead.
#[derive(Debug)]
struct Aside {
    addr: String,
    connection: Connection,
    since: Instant,
}

#[derive(Debug, Default)]
struct Current {
    connection: Option<Connection>,
    /// The address it was dialled at.
    addr: String,
    /// The address that failed last, and when.
    failed: Option<(String, Instant)>,
    /// The leader's address as another coordinator named it; tried before the list.
    hint: Option<String>,
    /// Where the next try begins in the list.
    next: usize,
    /// Rounds of the list in vain.
    rounds: usize,
    last_failure: Option<String>,
}

impl Coordinators {
    /// A caller through `endpoint` of the coordinators at `addrs` (`host:port`, at least one).
    #[must_use]
    pub fn new(env: &Env, endpoint: Endpoint, addrs: &[String]) -> Self {
        endpoint.prefetch(addrs);
        Self {
            env: env.clone(),
            endpoint,
            configured: addrs.into(),
            learned: Arc::default(),
            current: Arc::default(),
            aside: Arc::default(),
            turned: Arc::default(),
        }
    }

    /// These are the coordinators from now on, as the youngest view says. The addresses that this process was started with are tried again
    /// only when none of these can be reached.
    pub fn learn(&self, coordinators: &[CoordinatorView]) {
        if !coordinators.is_empty() {
            let addrs: Vec<_> = coordinators.iter().map(|coordinator| coordinator.addr.clone()).collect();
            self.endpoint.prefetch(self.configured.iter().chain(&addrs));
            *self.learned.lock().unwrap_or_else(PoisonError::into_inner) = addrs;
        }
    }

    /// Whom to try, in turn.
    fn list(&self, current: &Current) -> Vec<String> {
        let learned = self.learned.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if learned.is_empty() || current.rounds % 2 == 1 { self.configured.to_vec() } else { learned }
    }

    /// A caller of the same coordinators with a connection of its own: neither waits for the other's dials, nor loses its
    /// connection by the other's deadlines.
    #[must_use]
    pub fn apart(&self) -> Self {
        Self { current: Arc::default(), aside: Arc::default(), turned: Arc::default(), ..self.clone() }
    }

    /// Why the last try failed, for messages to people.
    pub async fn last_failure(&self) -> Option<String> {
        self.current.lock().await.last_failure.clone()
    }

    /// The leader's answer to `request`, waiting at most `limit` in total and at most half of it, but not less than a dial, for
    /// one coordinator.
    ///
    /// # Errors
    /// The failure that a coordinator answered, or [`Failure::Unavailable`] if none answered in time.
    pub async fn call(&self, request: &NodeRequest, limit: Duration) -> Result<NodeAnswer, Failure> {
        let bytes = encoded(request)?;
        self.call_trying(|| Ok(bytes.clone()), limit, (limit / 2).max(DIAL_LIMIT)).await
    }

    /// As [`Coordinators::call`] for a long poll: one coordinator may take all of `limit`.
    ///
    /// # Errors
    /// As [`Coordinators::call`].
    pub async fn long_poll(&self, request: &NodeRequest, limit: Duration) -> Result<NodeAnswer, Failure> {
        let bytes = encoded(request)?;
        self.call_trying(|| Ok(bytes.clone()), limit, limit).await
    }

    /// As [`Coordinators::call`] for a request that says when it was sent: it is made anew for every try, and the answer is that
    /// to the last one made. One coordinator may take as long as a dial.
    ///
    /// # Errors
    /// As [`Coordinators::call`].
    pub async fn call_made(
        &self,
        mut make: impl FnMut() -> NodeRequest + Send,
        limit: Duration,
    ) -> Result<NodeAnswer, Failure> {
        self.call_trying(move || encoded(&make()), limit, DIAL_LIMIT).await
    }

    /// As [`Coordinators::call_made`], but looks for a successor of the leader once the answer takes far longer than is `usual`.
    /// `probe` must change nothing, and a coordinator must answer or refuse it only after a quorum has confirmed its leadership.
    pub(crate) async fn renew(
        &self,
        make: impl FnMut() -> NodeRequest + Send,
        probe: &NodeRequest,
        usual: Duration,
        limit: Duration,
    ) -> Result<NodeAnswer, Failure> {
        let mut call = std::pin::pin!(self.call_made(make, limit));
        if let Ok(answer) = self.env.timeout(ROUND_PAUSE + 2 * usual, &mut call).await {
            return answer;
        }
        tokio::select! {
            biased;
            answer = &mut call => answer,
            () = self.turn_to_successor(encoded(probe)?) => call.await,
        }
    }

    /// Returns once the connection at hand is closed or replaced. It replaces it itself when another coordinator turns out to lead.
    async fn turn_to_successor(&self, probe: Bytes) {
        let (silent, others) = {
            let current = self.current.lock().await;
            let Some(silent) = current.connection.clone() else { return };
            (silent, Vec::from_iter(self.list(&current).into_iter().filter(|addr| *addr != current.addr)))
        };
        // By position in `others`, so that each is dialled once.
        let mut open: Vec<Option<Connection>> = vec![None; others.len()];
        let mut at = self.env.random_below(others.len().max(1) as u64) as usize;
        let mut is_hinted = false;
        while !others.is_empty() && self.current.lock().await.connection.as_ref().is_some_and(|it| it.is_same(&silent))
        {
            let asked = async {
                let other = match open[at].take() {
                    Some(other) => other,
                    None => self.connect(&others[at], self.env.now() + DIAL_LIMIT).await.ok()?,
                };
                let reply = exchange(probe.clone(), |request| other.call(request, DIAL_LIMIT)).await.ok()?;
                Some((decode::<NodeReply>(&reply).ok()?, other))
            };
            match asked.await {
                Some((NodeReply::Failed(Failure::NotLeader { leader }), other)) => {
                    open[at] = Some(other);
                    let named = leader.and_then(|leader| others.iter().position(|addr| *addr == leader.addr));
                    // Two that name each other are asked again after a pause.
                    (at, is_hinted) = (named.unwrap_or(at), named.is_some() && !is_hinted);
                    if is_hinted {
                        continue;
                    }
                }
                // Two addresses may lead to one coordinator.
                Some((NodeReply::Answer(_) | NodeReply::Failed(Failure::Refused(_)), other))
                    if other.peer() != silent.peer() =>
                {
                    let mut current = self.current.lock().await;
                    if current.forget(&silent, "it has a successor") {
                        let gone = std::mem::replace(&mut current.addr, others[at].clone());
                        (current.connection, current.failed) = (Some(other), Some((gone, self.env.now())));
                        close(&silent);
                    }
                    return;
                }
                answer => (open[at], at) = (answer.map(|(_, other)| other), (at + 1) % others.len()),
            }
            self.env.sleep(PROBE_PAUSE).await;
        }
    }

    async fn call_trying(
        &self,
        make: impl FnMut() -> Result<Bytes, Failure> + Send,
        limit: Duration,
        try_limit: Duration,
    ) -> Result<NodeAnswer, Failure> {
        let answer = self.ask_around(make, limit, try_limit).await;
        self.aside().drain(..).for_each(|aside| close(&aside.connection));
        answer
    }

    async fn ask_around(
        &self,
        mut make: impl FnMut() -> Result<Bytes, Failure> + Send,
        limit: Duration,
        try_limit: Duration,
    ) -> Result<NodeAnswer, Failure> {
        let deadline = self.env.now() + limit;
        let mut hops = 0_u32;
        loop {
            if deadline <= self.env.now() {
                return Err(Failure::Unavailable { message: self.why_not(deadline).await });
            }
            // Before the connection is taken: too early costs a try, too late would be missed.
            let turned = self.turned.notified();
            let Some(connection) = self.connection(deadline).await else { continue };
            let left = deadline.saturating_since(self.env.now());
            let try_end = self.env.now() + left.min(try_limit);
            let send = |request| connection.call(request, try_end.saturating_since(self.env.now()));
            let reply = tokio::select! {
                biased;
                reply = exchange(make()?, send) => reply,
                () = turned => continue,
            };
            match reply {
                Ok(reply) => match decode::<NodeReply>(&reply) {
                    Ok(NodeReply::Answer(answer)) => return Ok(answer),
                    Ok(NodeReply::Failed(Failure::NotLeader { leader })) => {
                        hops += 1;
                        // Two that name each other are asked again after a pause.
                        let go_on = leader.is_some() && hops % 2 == 1;
                        self.set_aside(connection, leader.map(|hint| hint.addr)).await;
                        if !go_on {
                            self.pause(deadline).await;
                        }
                    }
                    // It leads, or believes so, without a quorum: another one may have been elected.
                    Ok(NodeReply::Failed(failure @ Failure::Unavailable { .. })) => {
                        self.leave(&connection, &failure.to_string()).await;
                        self.pause(deadline).await;
                    }
                    Ok(NodeReply::Failed(failure)) => return Err(failure),
                    Err(error) => return Err(Failure::Unknown { message: error.to_string() }),
                },
                // Closing the connection also ends the other calls that wait on it: a long poll of a dead leader would otherwise
                // go on until its own deadline.
                Err(error) => {
                    let cut_short = matches!(error, CallError::Deadline { .. }) && left < try_limit / 2;
                    if cut_short {
                        // Says nothing about the coordinator; others use the connection.
                        return Err(Failure::Unavailable { message: error.to_string() });
                    }
                    self.give_up(&connection, &error.to_string()).await;
                }
            }
        }
    }

    fn aside(&self) -> MutexGuard<'_, Vec<Aside>> {
        self.aside.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection to `addr` that was set aside, if that was not long ago.
    fn take_aside(&self, addr: &str) -> Option<Connection> {
        let (mut all, now) = (self.aside(), self.env.now());
        let is_stale = |aside: &mut Aside| aside.since + ASIDE_FOR <= now || aside.connection.close_reason().is_some();
        all.extract_if(.., is_stale).for_each(|aside| close(&aside.connection));
        let at = all.iter().position(|aside| aside.addr == addr)?;
        Some(all.swap_remove(at).connection)
    }

    async fn why_not(&self, deadline: Instant) -> String {
        match self.env.timeout_at(deadline, self.last_failure()).await {
            Ok(Some(last)) => last,
            Ok(None) => "no coordinator was tried".to_owned(),
            Err(_) => "another request is dialling".to_owned(),
        }
    }

    /// The connection at hand, or one to the next coordinator; `None` after a failed dial.
    async fn connection(&self, deadline: Instant) -> Option<Connection> {
        let mut current = self.env.timeout_at(deadline, self.current.lock()).await.ok()?;
        if let Some(connection) = &current.connection {
            if connection.close_reason().is_none() {
                return Some(connection.clone());
            }
            current.connection = None;
            current.failed = Some((std::mem::take(&mut current.addr), self.env.now()));
        }
        let addr = self.choose(&mut current);
        match self.connect(&addr, deadline).await {
            Ok(connection) => {
                current.connection = Some(connection.clone());
                current.addr = addr;
                current.rounds = 0;
                Some(connection)
            }
            Err(failure) => {
                tracing::debug!(%addr, %failure, "coordinator not reached");
                // A dial that the request's deadline cut short must not hide the cause of the earlier failures.
                if self.env.now() < deadline {
                    current.failed = Some((addr, self.env.now()));
                    current.last_failure = Some(failure);
                } else {
                    current.last_failure.get_or_insert(failure);
                }
                let round_over = current.next >= self.list(&current).len();
                if round_over {
                    current.next = 0;
                    current.rounds += 1;
                }
                drop(current);
                if round_over {
                    self.pause(deadline).await;
                }
                None
            }
        }
    }

    /// Whom to dial: the named leader, else the next in the list, and of both none that has just failed if there is another.
    fn choose(&self, current: &mut Current) -> String {
        let now = self.env.now();
        let failed = current.failed.as_ref().filter(|(_, at)| now < *at + FAILED_FOR).map(|(addr, _)| addr.clone());
        let good = |addr: &String| failed.as_ref() != Some(addr);
        if let Some(hint) = current.hint.take().filter(good) {
            return hint;
        }
        let list = self.list(current);
        for _ in 0..2 {
            let at = current.next % list.len();
            current.next = at + 1;
            if good(&list[at]) {
                return list[at].clone();
            }
        }
        list[current.next - 1].clone()
    }

    async fn connect(&self, addr: &str, deadline: Instant) -> Result<Connection, String> {
        if let Some(connection) = self.take_aside(addr) {
            return Ok(connection);
        }
        let limit = deadline.saturating_since(self.env.now()).min(DIAL_LIMIT);
        let expect = Expect::role(Role::Coordinator);
        self.endpoint.connect_to(addr, Alpn::Control, expect, limit).await.map_err(|error| error.to_string())
    }

    /// Turns from a coordinator that does not lead to the one that it names, or the next.
    async fn set_aside(&self, connection: Connection, hint: Option<String>) {
        let mut current = self.current.lock().await;
        // Otherwise another caller has set it aside, or closed it.
        if current.forget(&connection, "not the leader") {
            current.hint = hint;
            self.aside().push(Aside { addr: current.addr.clone(), connection, since: self.env.now() });
            self.turned.notify_waiters();
        }
    }

    /// Leaves a coordinator that has no quorum for the next.
    async fn leave(&self, connection: &Connection, why: &str) {
        self.current.lock().await.forget(connection, why);
        close(connection);
    }

    /// Leaves a coordinator that does not answer.
    async fn give_up(&self, connection: &Connection, why: &str) {
        // First, so that nobody goes on waiting on it while somebody dials.
        close(connection);
        let mut current = self.current.lock().await;
        if current.forget(connection, why) {
            current.failed = Some((current.addr.clone(), self.env.now()));
        }
    }

    async fn pause(&self, deadline: Instant) {
        self.env.sleep_until(deadline.min(self.env.now() + ROUND_PAUSE)).await;
    }
}

impl Current {
    /// Forgets the connection at hand if it is this one; says whether it was.
    fn forget(&mut self, connection: &Connection, why: &str) -> bool {
        let at_hand = self.connection.take_if(|at_hand| at_hand.is_same(connection)).is_some();
        if at_hand {
            self.last_failure = Some(format!("{}: {why}", connection.remote_addr()));
        }
        at_hand
    }
}

/// Also ends the calls that wait on it.
fn close(connection: &Connection) {
    connection.close(ringfleet_link::code::NORMAL, "trying another coordinator");
}

fn encoded(request: &NodeRequest) -> Result<Bytes, Failure> {
    encode(request).map(Bytes::from).map_err(|error| Failure::Unavailable { message: error.to_string() })
}
