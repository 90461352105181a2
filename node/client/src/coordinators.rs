//! Calls to whichever coordinator leads.
//!
//! ```text
//!   try --> answer                      done
//!       --> Refused                     done
//!       --> NotLeader{hint}             the one in the hint, else the next
//!       --> Unavailable, Unknown        the next, after a pause
//!       --> nothing within TRY_LIMIT    the next; the connection is dropped (its peer may be dead, and QUIC's idle timeout is far)
//! ```
//! Every try carries the same operation id, so a request that takes effect takes effect once however often it is sent; that
//! is why trying again after an unknown outcome is safe (C1, C4). Everything ends by the caller's deadline (C9).
//!
//! Concurrent callers share a dial, and a lookup whose answer is cached. Thousands of either would all miss their limits, and start again.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_env::{Env, Instant};
use ringfleet_link::{Alpn, ConnectError, Connection, Endpoint, Expect, Role, Tenancy};
use ringfleet_proto::control::codec::exchange;
use ringfleet_proto::control::connectors::{ConnectorReport, ConnectorVerb};
use ringfleet_proto::control::credentials::{SecurityAnswer, SecurityVerb};
use ringfleet_proto::control::document::TENANT_DEFAULT;
use ringfleet_proto::control::durability::StoreReport;
use ringfleet_proto::control::packages::{PackageAnswer, PackageVerb};
use ringfleet_proto::control::tables::{TableAnswer, TableVerb};
use ringfleet_proto::control::topics::{TopicAnswer, TopicVerb};
use ringfleet_proto::control::{
    AdminAnswer, AdminReply, AdminRequest, AdminVerb, CodecError, Directory, Failure, KeyColumn, KeyType, Refusal,
    RefusalCode, SetDefinition, SetView, TypeReport, decode, encode,
};

use crate::effects::Effect;
use crate::error::{CallError, TellError};
use crate::turns::{Lookups, Turn, Turns};

/// How long one coordinator may take for an answer before the next is tried, beyond the wait that the request itself asks for.
const TRY_LIMIT: Duration = Duration::from_millis(1500);
/// What is left of a call must be worth another try; the last one's failure says more than that of a try without time.
const TRY_LIMIT_MIN: Duration = Duration::from_millis(25);
/// How long one dial may take, most.
const DIAL_LIMIT: Duration = Duration::from_millis(600);
/// How long one dial is given, least, while there is as much.
const DIAL_LIMIT_MIN: Duration = Duration::from_millis(100);
/// Between two tries when a coordinator has answered that it cannot, and between two rounds of the list.
const PAUSE: Duration = Duration::from_millis(50);
/// For how long a call passes over a coordinator that has not answered. The others name a killed leader until they have elected
/// another, which may take a little longer than one dial. A second dial would double the wait.
const SILENT_FOR: Duration = Duration::from_millis(200);

/// A caller of coordinators; clones share connections.
#[derive(Clone, Debug)]
pub(crate) struct Coordinators {
    env: Env,
    endpoint: Endpoint,
    /// The addresses that this program was started with.
    configured: Arc<[String]>,
    state: Arc<Mutex<State>>,
    /// Not shared between tenants, whose answers differ.
    key_type_lookups: Arc<Lookups>,
    /// What the certificate says.
    tenancy: Arc<Tenancy>,
    /// The tenant that requests are made for, if they name one.
    acting_for: Option<Arc<str>>,
    /// See [`AdminRequest::by_name`].
    pub(crate) by_name: bool,
}

#[derive(Debug, Default)]
struct State {
    /// The address that is tried first: who answered last, or whom somebody named as leader.
    preferred: Option<String>,
    /// The addresses in the youngest directory.
    learned: Vec<String>,
    /// The addresses of the nodes, by id.
    nodes: HashMap<u32, String>,
    open: HashMap<String, Connection>,
    /// By address: held by the caller that dials, which leaves the cause of a failure for those that waited.
    dials: HashMap<String, Arc<Turns<Option<FailedDial>>>>,
    /// By set id. Neither changes its meaning, unless the coordinators are lost and the cluster is restored.
    key_types: HashMap<u16, DeclaredKeys>,
    /// By tenant: the last answer of [`Coordinators::types_of`].
    types: HashMap<String, Vec<Arc<TypeReport>>>,
    /// Whether the coordinators have shown that they know tenants.
    has_tenants: bool,
    /// Whether a call has changed the cluster.
    has_changed: bool,
}

/// The key type of a set, and its key columns.
pub(crate) type DeclaredKeys = (KeyType, Arc<[KeyColumn]>);

/// What a leader has said about the keys of all sets.
struct AllKeys {
    by_set: HashMap<u16, DeclaredKeys>,
    /// Whether the leader knows key columns.
    has_columns: bool,
}

#[derive(Debug)]
struct FailedDial {
    why: String,
    limit: Duration,
    ended: Instant,
}

/// What is known of a call in work.
struct Progress {
    /// A try may have reached a coordinator and has no answer: the outcome is open.
    may_be_executed: bool,
    /// Whether any coordinator has answered at all.
    answered: bool,
    tries: u32,
    last: String,
}

impl Progress {
    /// A try that the call's deadline cut short must not hide the cause of the earlier failures.
    fn note_failure(&mut self, why: String, is_cut_short: bool) {
        if !is_cut_short || self.tries == 1 {
            self.last = why;
        }
    }
}

/// How a try ended.
#[allow(clippy::large_enum_variant, reason = "it is returned once per call and never stored")]
enum Try {
    /// The call is over.
    Final(Result<AdminReply, CallError>),
    /// The call goes on.
    Next(Next),
}

/// What one try says about the next.
enum Next {
    /// Try this address.
    Hint(String),
    /// Try the next of the list at once.
    Now,
    /// Try the next of the list after a pause.
    Later,
}

impl Coordinators {
    pub(crate) fn new(env: Env, endpoint: Endpoint, addrs: Vec<String>, tenancy: Tenancy) -> Self {
        let (configured, tenancy) = (addrs.into(), Arc::new(tenancy));
        let (state, key_type_lookups) = Default::default();
        Self { env, endpoint, configured, state, key_type_lookups, tenancy, acting_for: None, by_name: false }
    }

    pub(crate) fn for_tenant(&self, tenant: &str) -> Self {
        Self { acting_for: Some(tenant.into()), key_type_lookups: Arc::default(), ..self.clone() }
    }

    pub(crate) fn tenant(&self) -> &str {
        self.acting_for.as_deref().unwrap_or(self.tenancy.tenant())
    }

    pub(crate) fn tenancy(&self) -> &Tenancy {
        &self.tenancy
    }

    pub(crate) fn note_change(&self) {
        self.lock().has_changed = true;
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.lock().has_changed
    }

    /// Whom to try, in turn: the coordinators of the youngest directory, then the others that this program was started with.
    fn addrs(&self) -> Vec<String> {
        let mut addrs = self.lock().learned.clone();
        addrs.extend(self.configured.iter().filter(|addr| !addrs.contains(addr)).cloned().collect::<Vec<_>>());
        addrs
    }

    /// Keeps the names of all known coordinators and nodes resolved, so that a DNS outage blocks no later dial.
    fn prefetch(&self, answer: &AdminAnswer) {
        let mut state = self.lock();
        let members = match answer {
            AdminAnswer::Directory(directory) => {
                state.nodes.clear();
                &directory.members[..]
            }
            AdminAnswer::DirectoryChanged(change) => {
                state.nodes.retain(|node, _| !change.members_gone.contains(node));
                &change.members
            }
            _ => &[],
        };
        state.nodes.extend(members.iter().map(|member| (member.node, member.data_addr.clone())));
        self.endpoint.prefetch(self.configured.iter().chain(&state.learned).chain(state.nodes.values()));
    }

    /// The answer to `verb`, from whoever leads, by `limit` from now.
    pub(crate) async fn call(&self, verb: AdminVerb, limit: Duration) -> Result<AdminAnswer, CallError> {
        self.call_with(verb, None, limit).await
    }

    /// As [`Self::call`], with [`AdminRequest::move_to`].
    pub(crate) async fn call_with(
        &self,
        verb: AdminVerb,
        move_to: Option<StoreReport>,
        limit: Duration,
    ) -> Result<AdminAnswer, CallError> {
        let deadline = self.env.now() + limit;
        let sets: Vec<SetDefinition> = match &verb {
            AdminVerb::Restore(request) => request.sets.iter().map(SetDefinition::of_stored).collect(),
            verb => SetDefinition::of_request(verb).into_iter().collect(),
        };
        let has_columns = sets.iter().any(|set| !set.key_columns.is_empty());
        let declares_keys = has_columns || sets.iter().any(|set| set.key_type.has_texts());
        // An older coordinator would skip the field, and create a set with numbers as keys.
        if declares_keys && self.key_types(limit).await?.is_none_or(|all| has_columns && !all.has_columns) {
            let feature = if has_columns { "a set with integer keys or spec.key_columns" } else { "spec.key_type" };
            return Err(CallError::Refused(Refusal::upgrade_required(feature)));
        }
        let limit = if declares_keys { deadline - self.env.now() } else { limit };
        let by_name = self.by_name && verb == AdminVerb::OpenSession;
        let reply = match self.request(AdminRequest { move_to, by_name, ..plain(verb) }, limit).await {
            // A coordinator of release d847c48 refuses a field that it does not know. Only newer rules tell such sessions apart.
            Err(CallError::Refused(refusal)) if by_name && refusal.code == RefusalCode::UpgradeRequired => {
                Box::pin(self.request(plain(AdminVerb::OpenSession), deadline - self.env.now())).await?
            }
            // An older coordinator sees the policy `skip` as `stop` with a number of restarts.
            Err(CallError::Refused(refusal))
                if refusal.message.contains("max_restarts and window_ms")
                    && sets.iter().any(|set| set.failures().skips()) =>
            {
                return Err(CallError::Refused(Refusal::upgrade_required("spec.on_failure `skip`")));
            }
            reply => reply?,
        };
        Result::<AdminAnswer, Failure>::from(reply).map_err(|failure| CallError::Local(failure.to_string()))
    }

    /// [`AdminVerb::Delete`] with [`AdminRequest::force`].
    pub(crate) async fn force_delete(&self, set: String, limit: Duration) -> Result<AdminAnswer, CallError> {
        let reply = self.request(AdminRequest { force: true, ..plain(AdminVerb::Delete { set }) }, limit).await?;
        Result::<AdminAnswer, Failure>::from(reply).map_err(|failure| CallError::Local(failure.to_string()))
    }

    /// Calls `fill` with the time that is left, unless the cache has the entry or was filled by a lookup that began after this call.
    /// `fill` returns whether it has fetched all entries, so that its misses hold for other callers too.
    pub(crate) async fn look_up<F: Future<Output = Result<bool, CallError>>>(
        &self,
        lookups: &Lookups,
        limit: Duration,
        is_cached: impl Fn() -> bool,
        fill: impl FnOnce(Duration) -> F,
    ) -> Result<(), CallError> {
        if is_cached() {
            return Ok(());
        }
        let (deadline, earlier) = (self.env.now() + limit, lookups.begun.load(Ordering::SeqCst));
        let left = || deadline - self.env.now();
        let mut latest = loop {
            match lookups.turns.take(&self.env, left().min(DIAL_LIMIT + TRY_LIMIT)).await {
                Some(turn) => break turn.note,
                None if left().is_zero() => {
                    let last = "an earlier lookup has no answer yet".to_owned();
                    return Err(CallError::Unreachable { tried: self.addrs().join(", "), limit, last });
                }
                None => {}
            }
        };
        if *latest <= earlier && !is_cached() {
            let number = lookups.begun.fetch_add(1, Ordering::SeqCst) + 1;
            if fill(left()).await? {
                *latest = number;
            }
        }
        Ok(())
    }

    /// The types of a directory's sets. A session takes them with the directory, so that no typed call waits for a coordinator.
    /// `None` for a client that makes no such calls, or may not list types.
    pub(crate) async fn types_of(
        &self,
        directory: &Directory,
        limit: Duration,
    ) -> Result<Option<Vec<Arc<TypeReport>>>, CallError> {
        if self.by_name {
            return Ok(None);
        }
        let known = self.lock().types.get(self.tenant()).cloned().unwrap_or_default();
        let is_known =
            |set: &SetView| known.iter().any(|ty| ty.code_hash == set.code_hash && ty.name == set.actor_type);
        if directory.sets.iter().all(is_known) {
            return Ok(Some(known));
        }
        let types = match self.call(AdminVerb::Types, limit).await {
            Ok(AdminAnswer::Types(types)) => Vec::from_iter(types.into_iter().map(|it| Arc::new(it.report))),
            Ok(_) | Err(CallError::Refused(_) | CallError::Local(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        self.lock().types.insert(self.tenant().to_owned(), types.clone());
        Ok(Some(types))
    }

    /// The key type and key columns of a set. Only the first use of a new set needs a call.
    pub(crate) async fn declared_keys(&self, set: SetId, limit: Duration) -> Result<DeclaredKeys, CallError> {
        let known = || self.lock().key_types.get(&set.0).cloned();
        let fill = |left| async move {
            let all = self.key_types(left).await?;
            let is_complete = all.is_some();
            let numbers = || HashMap::from([(set.0, DeclaredKeys::default())]);
            self.lock().key_types.extend(all.map_or_else(numbers, |all| all.by_set));
            Ok(is_complete)
        };
        self.look_up(&self.key_type_lookups, limit, || known().is_some(), fill).await?;
        let gone = || Refusal::new(RefusalCode::UnknownSet, TellError::NoSuchSet { set }.to_string());
        known().ok_or_else(|| CallError::Refused(gone()))
    }

    /// Before a new session, which may be one with a restored cluster, where the same ids name other sets.
    pub(crate) async fn renew_key_types(&self, limit: Duration) -> Result<(), CallError> {
        if !self.lock().key_types.is_empty() {
            let all = self.key_types(limit).await?;
            self.lock().key_types = all.map(|all| all.by_set).unwrap_or_default();
        }
        Ok(())
    }

    /// `None` if the leader is of a release without key types.
    async fn key_types(&self, limit: Duration) -> Result<Option<AllKeys>, CallError> {
        match self.request(AdminRequest { key_types: true, key_columns: true, ..plain(AdminVerb::Types) }, limit).await
        {
            Ok(AdminReply::KeyColumns(all)) => {
                let by_set = all.into_iter().map(|(set, key_type, columns)| {
                    (set, (KeyType::of_columns(&columns).unwrap_or(key_type), Arc::<[KeyColumn]>::from(columns)))
                });
                Ok(Some(AllKeys { by_set: by_set.collect(), has_columns: true }))
            }
            Ok(AdminReply::KeyTypes(all)) => {
                let by_set = all.into_iter().map(|(set, key_type)| (set, (key_type, Arc::<[KeyColumn]>::default())));
                Ok(Some(AllKeys { by_set: by_set.collect(), has_columns: false }))
            }
            Ok(_) => Ok(None),
            Err(CallError::Refused(refusal)) if refusal.code == RefusalCode::UpgradeRequired => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn tables(&self, verb: TableVerb, limit: Duration) -> Result<TableAnswer, CallError> {
        match self.request(AdminRequest { tables: Some(Box::new(verb)), ..plain(AdminVerb::Types) }, limit).await? {
            AdminReply::Tables(answer) => Ok(answer),
            _ => Err(CallError::Refused(Refusal::upgrade_required("a shared table"))),
        }
    }

    pub(crate) async fn packages(&self, verb: PackageVerb, limit: Duration) -> Result<PackageAnswer, CallError> {
        match self.request(AdminRequest { packages: Some(Box::new(verb)), ..plain(AdminVerb::Types) }, limit).await? {
            AdminReply::Packages(answer) => Ok(answer),
            _ => Err(CallError::Refused(Refusal::upgrade_required("an uploaded actor type"))),
        }
    }

    pub(crate) async fn topics(&self, verb: TopicVerb, limit: Duration) -> Result<TopicAnswer, CallError> {
        match self.request(AdminRequest { topics: Some(Box::new(verb)), ..plain(AdminVerb::Types) }, limit).await? {
            AdminReply::Topics(answer) => Ok(answer),
            _ => Err(CallError::Refused(Refusal::upgrade_required("a durable topic"))),
        }
    }

    pub(crate) async fn security(&self, verb: SecurityVerb, limit: Duration) -> Result<SecurityAnswer, CallError> {
        match self.request(AdminRequest { security: Some(Box::new(verb)), ..plain(AdminVerb::Types) }, limit).await? {
            AdminReply::Security(answer) => Ok(answer),
            _ => Err(CallError::Refused(Refusal::upgrade_required("the request"))),
        }
    }

    pub(crate) async fn connectors(
        &self,
        verb: ConnectorVerb,
        limit: Duration,
    ) -> Result<Vec<ConnectorReport>, CallError> {
        match self.request(AdminRequest { connectors: Some(Box::new(verb)), ..plain(AdminVerb::Types) }, limit).await? {
            AdminReply::Connectors(reports) => Ok(reports),
            _ => Err(CallError::Refused(Refusal::upgrade_required("a list of connectors"))),
        }
    }

    /// Never returns [`AdminReply::Failed`].
    async fn request(&self, request: AdminRequest, mut limit: Duration) -> Result<AdminReply, CallError> {
        // C11: an older coordinator would skip the tenant, and act in `default`.
        if self.acting_for.as_deref().is_some_and(|tenant| tenant != TENANT_DEFAULT) && !self.lock().has_tenants {
            let deadline = self.env.now() + limit;
            let probe = AdminRequest { security: Some(Box::new(SecurityVerb::Tenants)), ..plain(AdminVerb::Types) };
            if !matches!(Box::pin(self.send(probe, limit)).await?, AdminReply::Security(_)) {
                return Err(CallError::Refused(Refusal::upgrade_required("a tenant")));
            }
            (self.lock().has_tenants, limit) = (true, deadline - self.env.now());
        }
        self.send(request, limit).await
    }

    /// Gives the request its tenant, operation and deadline.
    async fn send(&self, mut request: AdminRequest, limit: Duration) -> Result<AdminReply, CallError> {
        let deadline = self.env.now() + limit;
        request.tenant = self.acting_for.as_deref().map(str::to_owned);
        // A long poll is silent for as long as it was asked to wait.
        let patience = match (&request.verb, request.topics.as_deref()) {
            (AdminVerb::Directory { wait_ms, .. }, _) | (_, Some(TopicVerb::Log { wait_ms, .. })) => {
                TRY_LIMIT + Duration::from_millis(u64::from(*wait_ms))
            }
            _ => TRY_LIMIT,
        };
        let effect = Effect::of(&request);
        let mut operation = [0; 16];
        self.env.fill_random(&mut operation);
        request.operation = u128::from_le_bytes(operation);
        let mut progress = Progress { may_be_executed: false, answered: false, tries: 0, last: "not tried".to_owned() };
        // Clients that know nothing yet begin at different coordinators.
        let addrs = self.addrs();
        let mut at = self.env.random_below(addrs.len() as u64) as usize;
        let (mut hinted, mut silent) = (None, None);
        let preferred = self.lock().preferred.clone();
        let mut addr = preferred.unwrap_or_else(|| addrs[at].clone());
        loop {
            let left = deadline - self.env.now();
            if left.is_zero() || left < TRY_LIMIT_MIN && progress.tries > 0 {
                return Err(self.give_up(progress, limit, effect == Effect::Nothing));
            }
            progress.tries += 1;
            let next = match self.attempt(&addr, &mut request, left.min(patience), &mut progress).await {
                Try::Next(next) => next,
                Try::Final(outcome) => {
                    // Whoever answers, if only by a refusal, leads.
                    if !matches!(outcome, Err(CallError::Identity(_) | CallError::Local(_))) {
                        self.lock().preferred = Some(addr);
                    }
                    if outcome.as_ref().is_ok_and(|reply| effect.has_changed(reply)) {
                        self.note_change();
                    }
                    let is_open = progress.may_be_executed;
                    return outcome.map_err(|error| if is_open { effect.after_unanswered_try(error) } else { error });
                }
            };
            tracing::debug!(%addr, reason = progress.last, "coordinator gave no answer");
            if matches!(next, Next::Now) {
                silent = Some((addr.clone(), self.env.now() + SILENT_FOR));
            }
            let is_silent =
                |other: &String| silent.as_ref().is_some_and(|(it, until)| it == other && self.env.now() < *until);
            let pause = match next {
                Next::Hint(hint) if hint != addr && !is_silent(&hint) && hinted != Some(hint.clone()) => {
                    // Once in a row: a hint at a leader that is dead must not keep the call from the others.
                    hinted = Some(hint.clone());
                    addr = hint;
                    continue;
                }
                Next::Now => {
                    hinted = None;
                    at % addrs.len() == addrs.len() - 1
                }
                Next::Hint(_) | Next::Later => {
                    hinted = None;
                    true
                }
            };
            if pause {
                self.env.sleep_until(deadline.min(self.env.now() + PAUSE)).await;
            }
            // The next of the list that is not the one just tried, nor the silent one.
            let mut rest = addrs.iter().cycle().skip(at % addrs.len()).take(addrs.len());
            let step = rest.position(|it| *it != addr && !is_silent(it));
            at += step.unwrap_or_else(|| usize::from(addrs[at % addrs.len()] == addr));
            addr = addrs[at % addrs.len()].clone();
            at += 1;
        }
    }

    fn give_up(&self, progress: Progress, limit: Duration, is_read: bool) -> CallError {
        let Progress { may_be_executed, answered, last, .. } = progress;
        if may_be_executed && !is_read {
            CallError::Unknown { message: last }
        } else if answered {
            CallError::Unavailable { message: last }
        } else {
            CallError::Unreachable { tried: self.addrs().join(", "), limit, last }
        }
    }

    /// One try at one coordinator.
    async fn attempt(&self, addr: &str, request: &mut AdminRequest, limit: Duration, progress: &mut Progress) -> Try {
        let deadline = self.env.now() + limit;
        let is_cut_short = || limit < DIAL_LIMIT_MIN && self.env.now() >= deadline;
        let connection = match self.connection(addr, deadline).await {
            Ok(connection) => connection,
            Err(Dial::Final(error)) => return Try::Final(Err(CallError::Identity(error))),
            Err(Dial::Failed(why)) => {
                progress.note_failure(why, is_cut_short());
                return Try::Next(Next::Now);
            }
        };
        let left = deadline - self.env.now();
        if left.is_zero() {
            // A call without time would count as one that may have been executed.
            progress.note_failure(format!("{addr}: no time was left for the call"), true);
            return Try::Next(Next::Now);
        }
        request.deadline_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1);
        let local = |what: &str, error: CodecError| Try::Final(Err(CallError::Local(format!("{what}: {error}"))));
        let bytes = match encode(request) {
            Ok(bytes) => bytes,
            Err(error) => return local("writing the request", error),
        };
        let reply = match exchange(bytes.into(), |bytes| connection.call(bytes, deadline - self.env.now())).await {
            Ok(reply) => reply,
            Err(error) => {
                progress.may_be_executed |= !error.is_unsent();
                progress.note_failure(format!("{addr}: {error}"), is_cut_short() && error.is_unsent());
                self.drop_connection(addr, &connection);
                return Try::Next(Next::Now);
            }
        };
        progress.answered = true;
        let failure = match decode::<AdminReply>(&reply) {
            Ok(AdminReply::Answer(answer)) => {
                let coordinators = match &answer {
                    AdminAnswer::Directory(directory) => &directory.coordinators[..],
                    AdminAnswer::DirectoryChanged(change) => change.coordinators.as_deref().unwrap_or_default(),
                    _ => &[],
                };
                if !coordinators.is_empty() {
                    self.lock().learned = coordinators.iter().map(|coordinator| coordinator.addr.clone()).collect();
                }
                self.prefetch(&answer);
                return Try::Final(Ok(AdminReply::Answer(answer)));
            }
            Ok(
                reply @ (AdminReply::KeyTypes(_)
                | AdminReply::KeyColumns(_)
                | AdminReply::Tables(_)
                | AdminReply::Topics(_)
                | AdminReply::Security(_)
                | AdminReply::Packages(_)
                | AdminReply::Connectors(_)),
            ) => {
                return Try::Final(Ok(reply));
            }
            Ok(AdminReply::Failed(failure)) => failure,
            Err(error) => return local(&format!("reading the answer of {addr}"), error),
        };
        progress.last = format!("{addr}: {failure}");
        match failure {
            Failure::Refused(refusal) => Try::Final(Err(CallError::Refused(refusal))),
            Failure::NotLeader { leader: Some(hint) } => Try::Next(Next::Hint(hint.addr)),
            Failure::NotLeader { leader: None } | Failure::Unavailable { .. } => Try::Next(Next::Later),
            Failure::Unknown { .. } => {
                progress.may_be_executed = true;
                Try::Next(Next::Later)
            }
        }
    }

    async fn connection(&self, addr: &str, deadline: Instant) -> Result<Connection, Dial> {
        let open = || self.lock().open.get(addr).filter(|connection| connection.close_reason().is_none()).cloned();
        if let Some(open) = open() {
            return Ok(open);
        }
        // A dead coordinator must leave time for the others, also where there is little.
        let limit = || {
            let left = deadline - self.env.now();
            let fair = left / u32::try_from(self.addrs().len()).unwrap_or(u32::MAX);
            fair.clamp(DIAL_LIMIT_MIN.min(left), DIAL_LIMIT)
        };
        let dials = self.lock().dials.entry(addr.to_owned()).or_default().clone();
        let (began, patience) = (self.env.now(), limit());
        let turn = dials.take(&self.env, patience).await;
        if let Some(open) = open() {
            return Ok(open);
        }
        let Some(Turn { note: mut failure, has_waited }) = turn else {
            return Err(Dial::Failed(format!("no answer from {addr} within {patience:?}")));
        };
        // An older failure may be passed along a queue that never empties, and a much shorter dial says little about this one.
        let is_shared = |it: &&FailedDial| has_waited && it.ended >= began && it.limit * 2 >= patience;
        if let Some(shared) = failure.as_ref().filter(is_shared) {
            return Err(Dial::Failed(shared.why.clone()));
        }
        *failure = None;
        let limit = limit();
        let outcome = self.dial(addr, limit).await;
        if let Err(Dial::Failed(why)) = &outcome {
            *failure = Some(FailedDial { why: why.clone(), limit, ended: self.env.now() });
        }
        outcome
    }

    async fn dial(&self, addr: &str, limit: Duration) -> Result<Connection, Dial> {
        match self.endpoint.connect_to(addr, Alpn::Control, Expect::role(Role::Coordinator), limit).await {
            Ok(connection) => {
                self.lock().open.insert(addr.to_owned(), connection.clone());
                Ok(connection)
            }
            Err(error) if error.is_transient() => Err(Dial::Failed(error.to_string())),
            Err(error @ (ConnectError::Protocol { .. } | ConnectError::BadAddress { .. })) => {
                Err(Dial::Failed(error.to_string()))
            }
            Err(error) => Err(Dial::Final(error)),
        }
    }

    fn drop_connection(&self, addr: &str, connection: &Connection) {
        let mut state = self.lock();
        if state.open.get(addr).is_some_and(|open| open.is_same(connection)) {
            state.open.remove(addr);
        }
        if state.preferred.as_deref() == Some(addr) {
            state.preferred = None;
        }
        drop(state);
        connection.close(ringfleet_link::code::NORMAL, "trying another coordinator");
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why there is no connection.
enum Dial {
    /// Another try, or another coordinator, may do.
    Failed(String),
    /// No coordinator will accept this identity, or is acceptable to it.
    Final(ConnectError),
}

fn plain(verb: AdminVerb) -> AdminRequest {
    AdminRequest::plain(verb)
}
