//! Answers clients' [calls](SpanCall) about spans, each with what its caller may read (C11).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::span::WATCHES_MAX;
use ringfleet_abi::{ActorId, Hlc, SetId};
use ringfleet_link::Connection;
use ringfleet_proto::control::identity::Lineage;
use ringfleet_proto::control::spans::{
    CALL_ITEMS_MAX, Search, SpanBatch, SpanCall, SpanFailure, SpanReply, encode_reply,
};
use ringfleet_proto::control::tenants::{Scope, full_name, local_name, tenant_of};
use ringfleet_proto::control::{NodeView, Supplement, Verb, allowed};
use ringfleet_store::{Store, StoreError};
use tokio::sync::{Semaphore, watch};

use super::writer::Keeper;
use crate::gate;

/// Searches that a node runs at once, which bounds the memory for them. Further ones wait.
const SEARCHES_MAX: usize = 2;
const SEARCH_LIMIT: Duration = Duration::from_secs(60);
const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// The longest name of a set that a call may have.
const NAME_BYTES_MAX: usize = 255;

/// The sets whose spans and names a certificate may read when it acts for a tenant. Spans have their messages and states.
fn readable(caller: &Connection, tenant: &str) -> Option<Scope> {
    gate::scope_in(caller, tenant).filter(|_| allowed(gate::credential(caller).holder.role, Verb::Ask))
}

fn refused(reason: impl Into<String>) -> SpanFailure {
    SpanFailure::Refused(reason.into())
}

fn failed(reason: impl ToString) -> SpanFailure {
    SpanFailure::Failed(reason.to_string())
}

#[derive(Clone)]
pub(crate) struct SpanCalls {
    keeper: Keeper,
    supplement: watch::Receiver<Arc<Supplement>>,
    searches: Arc<Semaphore>,
}

impl SpanCalls {
    pub(super) fn new(keeper: Keeper, supplement: watch::Receiver<Arc<Supplement>>) -> Self {
        Self { keeper, supplement, searches: Arc::new(Semaphore::new(SEARCHES_MAX)) }
    }

    /// The reply to a request that begins with [`SpanCall::MAGIC`].
    pub(crate) async fn reply(&self, caller: &Connection, request: &[u8]) -> Vec<u8> {
        let Some((tenant, call)) = SpanCall::decode(request) else {
            return encode_reply(Err(&failed("it does not understand the request")));
        };
        let Some(scope) = readable(caller, &tenant) else {
            let shared = &self.keeper.shared;
            shared.gate.note_trespass(&shared.env, &gate::credential(caller), "trace", &tenant);
            return encode_reply(Err(&refused("the certificate may not read this tenant's spans")));
        };
        let mut reply = self.answer(&scope, call).await;
        if let Ok(batch) = &mut reply {
            let keep = |name: &mut String| scope.may_read(name).then(|| *name = local_name(name).to_owned()).is_some();
            batch.sets.retain_mut(|set| keep(&mut set.name));
            batch.contexts.retain_mut(|context| keep(&mut context.set));
        }
        encode_reply(reply.as_ref())
    }

    /// The reply has full names, also of sets outside the scope. It has no records of those.
    async fn answer(&self, scope: &Scope, mut call: SpanCall) -> SpanReply {
        let in_full = |name: &mut String| *name = full_name(&scope.tenant, name);
        match &mut call {
            SpanCall::Roots { set, .. } => set.iter_mut().for_each(in_full),
            SpanCall::Continue(contexts) => contexts.iter_mut().for_each(|context| in_full(&mut context.set)),
            SpanCall::Watch { set, .. } | SpanCall::Find(Search { set, .. }) => in_full(set),
            SpanCall::Caused(_) | SpanCall::Since { .. } | SpanCall::Contexts(_) | SpanCall::Flush => {}
        }
        let view = self.keeper.uploads.view.borrow().clone().ok_or_else(|| failed("it has not joined yet"))?;
        // C11: deletions come with the lease, and the view may still be that of the deleted tenant.
        let known_id = self.supplement.borrow().borders.tenant_id(&scope.tenant);
        if self.keeper.shared.gate.successor_id(&scope.tenant).is_some_and(|id| id != 0 && id != known_id) {
            return Err(failed("it has not heard of the new tenant yet"));
        }
        let (env, spans) = (&self.keeper.shared.env, &self.keeper.shared.spans);
        let sets = || view.sets.iter().filter(|set| scope.may_read(&set.name));
        let ids = |name: Option<&String>| {
            BTreeSet::from_iter(sets().filter(|set| name.is_none_or(|name| *name == set.name)).map(|set| set.set_id()))
        };
        let within = |items| (items <= CALL_ITEMS_MAX).then_some(()).ok_or_else(|| refused("the call is too large"));
        let mut batch = match call {
            SpanCall::Caused(causes) => {
                let ids = within(causes.len()).map(|()| ids(None))?;
                spans.lock().recent.caused(&causes, |set| ids.contains(&set))
            }
            SpanCall::Roots { set, limit } => {
                let ids = ids(set.as_ref());
                spans.lock().recent.roots(limit as usize, |set| ids.contains(&set))
            }
            SpanCall::Since { cursor } => {
                let ids = ids(None);
                spans.lock().recent.since(cursor, |set| ids.contains(&set))
            }
            SpanCall::Continue(contexts) => {
                within(contexts.len())?;
                let recent = &mut spans.lock().recent;
                for context in contexts {
                    if let Some(set) = sets().find(|set| set.name == context.set) {
                        recent.add_context(set.set_id(), context);
                    }
                }
                SpanBatch::default()
            }
            SpanCall::Contexts(trace) => {
                let (ids, recent) = (ids(None), &spans.lock().recent);
                let contexts = recent.contexts(|set| ids.contains(&set)).filter(|it| it.parent.trace == trace);
                SpanBatch { contexts: contexts.take(CALL_ITEMS_MAX).cloned().collect(), ..SpanBatch::default() }
            }
            SpanCall::Watch { set, key, cursor } => {
                // The node's view may be behind the client's.
                let id = ids(Some(&set)).pop_first().ok_or_else(|| failed("it knows no such set"))?;
                self.watch(ActorId::new(id, key), cursor)?
            }
            SpanCall::Flush => {
                let flushed = env.timeout(FLUSH_LIMIT, spans.flush()).await;
                flushed
                    .map(|()| SpanBatch::default())
                    .map_err(|_| failed("its latest provenance is not in the store"))?
            }
            SpanCall::Find(search) if !scope.may_read(&search.set) => return Ok(SpanBatch::default()),
            SpanCall::Find(search) => {
                let found = env.timeout(SEARCH_LIMIT, self.find(&search, &view)).await;
                return found.map_err(|_| failed("the search took too long; give the message's time"))?;
            }
        };
        self.keeper.describer.describe(&mut batch, &view);
        Ok(batch)
    }

    fn watch(&self, actor: ActorId, cursor: Option<u64>) -> SpanReply {
        let shared = &self.keeper.shared;
        let batch = shared.spans.lock().watches.poll(actor, cursor, shared.env.now());
        self.keeper.wake_collector();
        batch.ok_or_else(|| refused(format!("it watches {WATCHES_MAX} other actors, which is the most")))
    }

    /// An empty batch if there is no such record. Its `keep_ms` is the set's retention, or 0 if that keeps no provenance.
    async fn find(&self, search: &Search, view: &NodeView) -> SpanReply {
        // The name becomes part of keys.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
        if search.set.len() > NAME_BYTES_MAX
            || !search.set.starts_with(char::is_alphanumeric)
            || !search.set.chars().all(is_plain)
        {
            return Err(refused("that is not the name of a set"));
        }
        let set = view.sets.iter().find(|set| set.name == search.set).map(|set| set.set_id());
        let supplement = self.supplement.borrow().clone();
        let keep_ms = set.and_then(|SetId(set)| supplement.provenance_ms(set));
        let own = set.map(|SetId(set)| supplement.borders.lineage(set).qualify(&search.set));
        let tenant = tenant_of(&search.set);
        let id = supplement.borders.tenant_id(tenant);
        // Only the first tenant of a name can be one without an id.
        let is_present = id != 0 || self.keeper.shared.gate.successor_id(tenant).is_none();
        let deleted_of = (is_present && (search.with_deleted || own.is_none())).then_some(id);
        let (stores, mut found) = (self.keeper.stores(), None);
        if stores.is_empty() {
            return Err(failed("it has no store"));
        }
        let (_turn, mut failure) = (self.searches.acquire().await, None);
        for store in stores {
            match self.find_in(&store.without_retries(), search, own.as_deref(), deleted_of).await {
                Ok(all) => found = all.into_iter().chain(found).max_by_key(|(stamp, ..)| *stamp),
                Err(error) => failure = Some(failed(error)),
            }
        }
        let Some((stamp, is_own, batch)) = found else {
            return failure.map_or(Ok(SpanBatch { keep_ms: keep_ms.unwrap_or(0), ..SpanBatch::default() }), Err);
        };
        let keep_ms = keep_ms.filter(|_| is_own).unwrap_or(batch.keep_ms);
        let has_expired = Hlc(stamp).wall_ms().saturating_add(keep_ms) < self.keeper.shared.env.wall_ms();
        Ok(SpanBatch { keep_ms, ..if has_expired { SpanBatch::default() } else { batch } })
    }

    /// Searches the set with the qualified name `own`, and the other sets of its name that the tenant with the id `deleted_of` has had
    /// (C11). Returns what each has: the message's timestamp, whether that is `own`, and the record.
    async fn find_in(
        &self,
        store: &Store,
        search: &Search,
        own: Option<&str>,
        deleted_of: Option<u64>,
    ) -> Result<Vec<(u64, bool, SpanBatch)>, StoreError> {
        let (cluster, mut sets) = (&self.keeper.cluster, BTreeSet::from_iter(own.map(str::to_owned)));
        if let Some(tenant) = deleted_of {
            let is_namesake =
                |set: &String| Lineage::split(set).is_some_and(|(name, it)| name == search.set && it.tenant == tenant);
            sets.extend(store.provenance_sets(cluster).await?.into_iter().filter(is_namesake));
        }
        let mut found = Vec::new();
        for set in sets {
            let is_own = own == Some(set.as_str());
            let one = store.find_provenance(cluster, &Search { set, ..search.clone() }).await?;
            found.extend(one.map(|(stamp, batch)| (stamp, is_own, batch)));
        }
        Ok(found)
    }
}
