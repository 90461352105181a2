//! Sets and messages by name, with JSON fields, for clients that do not link the actor types.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_abi::operation::Failure;
use ringfleet_actor::Fault;
use ringfleet_client::{AskError, CallError, Client, KeyColumn, KeyType, Session, StreamError, TellError, rights};
use ringfleet_control::{AdminAnswer, AdminVerb, MessageReport, RefusalCode, SetView, TypeReport};
use ringfleet_records::{KeyForm, Keys, Layout};
use serde_json::{Value, json};

use crate::error::chain;

/// Why a name does not lead to a set, a message or a topic.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    #[error("there is no set `{0}`")]
    UnknownSet(String),
    #[error("there is no set `{set}`: {right}")]
    HiddenSet { set: String, right: String },
    #[error("{0}")]
    NotAllowed(String),
    #[error("set `{set}` has no message `{message}`; it handles {known}")]
    UnknownMessage { set: String, message: String, known: String },
    #[error("no actor type publishes to `{topic}`; known topics: {known}")]
    UnknownTopic { topic: String, known: String },
    #[error("looking up the set: {0}")]
    Unavailable(String),
}

impl From<CallError> for LookupError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused(refusal) if refusal.code == RefusalCode::NotAllowed => Self::NotAllowed(refusal.message),
            _ => Self::Unavailable(chain(&error)),
        }
    }
}

/// Why an actor has failed, in a word.
pub fn fault_name(failure: Failure) -> Option<String> {
    let importing = || (failure == Failure::IMPORTING).then(|| "import_unfinished".to_owned());
    Fault::from_code(failure.fault).map(|fault| fault.to_string()).or_else(importing)
}

/// The layouts that a thread keeps. Making one takes several times as long as using it for a message.
const KEPT_LAYOUTS_MAX: usize = 64;

struct KeptLayout {
    /// While it lives, no other message has this address.
    _ty: Arc<TypeReport>,
    /// The address of the message's report, and the size of the payload unless it is the present one.
    id: (usize, Option<usize>),
    layout: Rc<Layout>,
}

thread_local!(static KEPT_LAYOUTS: RefCell<Vec<KeptLayout>> = const { RefCell::new(Vec::new()) });

/// A set and its actor type.
#[derive(Clone, Debug)]
pub struct NamedSet {
    pub view: SetView,
    pub ty: Arc<TypeReport>,
    pub key_type: KeyType,
    pub key_columns: Arc<[KeyColumn]>,
}

impl NamedSet {
    /// Needs no I/O for a set that the session has used before.
    pub async fn find(client: &Client, session: &Session, name: &str, timeout: Duration) -> Result<Self, LookupError> {
        let cached = || session.directory().sets.iter().find(|set| set.name == name).cloned();
        let unknown = || match rights::missing_for(client, name) {
            Some(right) => LookupError::HiddenSet { set: name.to_owned(), right },
            None => LookupError::UnknownSet(name.to_owned()),
        };
        if cached().is_none() {
            // The session's directory may lag behind an `apply` or a recreation. The coordinators know whether to wait for it, once
            // the sets that they are announcing are shown.
            let wait_ms = u32::try_from((timeout / 2).as_millis()).unwrap_or(u32::MAX);
            let answer = client.call(AdminVerb::Directory { have_index: 0, wait_ms }, timeout).await?;
            if !matches!(answer, AdminAnswer::Directory(it) if it.sets.iter().any(|set| set.name == name)) {
                return Err(unknown());
            }
            session.set(name).await.map_err(|error| match error {
                TellError::Ended { .. } => LookupError::Unavailable(error.to_string()),
                _ => unknown(),
            })?;
        }
        Self::of(session, cached().ok_or_else(unknown)?, timeout).await
    }

    /// The set of a published message.
    pub async fn with_id(session: &Session, id: SetId, timeout: Duration) -> Result<Self, LookupError> {
        let view = session.directory().sets.iter().find(|set| set.set_id() == id).cloned();
        Self::of(session, view.ok_or_else(|| LookupError::UnknownSet(id.to_string()))?, timeout).await
    }

    async fn of(session: &Session, view: SetView, timeout: Duration) -> Result<Self, LookupError> {
        let ty = session.actor_type(view.set_id(), timeout).await?;
        let key_type = session.key_type(view.set_id(), timeout).await;
        let key_type = key_type.map_err(|error| LookupError::Unavailable(error.to_string()))?;
        let key_columns = session.key_columns(view.set_id(), timeout).await?;
        Ok(Self { view, ty, key_type, key_columns })
    }

    pub fn id(&self) -> SetId {
        self.view.set_id()
    }

    /// The set as a publisher of this topic. In that of its skipped messages, it sends their records.
    #[must_use]
    pub fn in_topic(self, topic: &str) -> Self {
        match ringfleet_client::skipped_part(&self.ty, topic) {
            Some(part) => Self { ty: Arc::new(part), ..self },
            None => self,
        }
    }

    /// Refuses a set that is only granted, whose states and traces are not the client's to read.
    pub fn readable(self) -> Result<Self, LookupError> {
        rights::check_own(&self.view.name, "reads").map(|()| self).map_err(LookupError::NotAllowed)
    }

    /// The set's keys, for callers whose option is `key_form`.
    pub fn keys(&self, form: KeyForm) -> Keys {
        let keys = Keys::new(form, &self.view.actor_type).typed(self.key_type).with_columns(self.key_columns.clone());
        keys.within(&self.view).with_option("key_form=")
    }

    /// That of one of the type's messages, or of a payload of it with so many bytes.
    fn layout(&self, message: &MessageReport, bytes: Option<usize>) -> Rc<Layout> {
        let id = (std::ptr::from_ref(message).addr(), bytes);
        KEPT_LAYOUTS.with_borrow_mut(|kept| {
            if let Some(found) = kept.iter().find(|it| it.id == id) {
                return found.layout.clone();
            }
            if kept.len() == KEPT_LAYOUTS_MAX {
                kept.remove(0);
            }
            let layout = Rc::new(match bytes {
                Some(bytes) => Layout::of_payload(&self.ty, message, bytes),
                None => Layout::of_message(&self.ty, message),
            });
            kept.push(KeptLayout { _ty: self.ty.clone(), id, layout: layout.clone() });
            layout
        })
    }

    /// The kind and layout of a message that the set handles.
    pub fn handled(&self, name: &str) -> Result<(u16, Layout), LookupError> {
        let message = self.ty.handles.iter().find(|message| message.name == name).ok_or_else(|| {
            let known: Vec<&str> = self.ty.handles.iter().map(|message| message.name.as_str()).collect();
            let (set, message) = (self.view.name.clone(), name.to_owned());
            LookupError::UnknownMessage { set, message, known: known.join(", ") }
        })?;
        Ok((message.kind, Layout::clone(&self.layout(message, None)).keyed(&self.key_columns)))
    }

    /// A message that the set replies with or publishes.
    pub fn sent(&self, kind: u16) -> Option<&MessageReport> {
        self.ty.replies.iter().chain(&self.ty.handles).find(|message| message.kind == kind)
    }

    /// The name and fields of a reply or a published message.
    pub fn decode(&self, kind: u16, payload: &[u8]) -> (String, Value) {
        let decoded = self.sent(kind).and_then(|message| {
            Some((message.name.clone(), self.layout(message, Some(payload.len())).decode(payload).ok()?))
        });
        decoded.unwrap_or_else(|| undecoded(kind, payload))
    }

    /// The fields of an actor's state. Nodes pad it.
    pub fn decode_state(&self, state: &[u8]) -> Result<Value, String> {
        let layout = Layout::of_state(&self.ty);
        let decoded = layout.decode(state.get(..layout.bytes()).unwrap_or(state));
        decoded.map_err(|error| format!("decoding the state: {error}"))
    }

    /// Such as `overflow at src/lib.rs:42`.
    pub fn describe_failure(&self, failure: Failure) -> String {
        let fault = fault_name(failure).unwrap_or_else(|| failure.fault.to_string());
        match self.ty.fault_location(failure.site) {
            Some(location) => format!("{fault} at {location}"),
            None => fault,
        }
    }
}

/// Refuses a topic that no actor type of the cluster declares, because its subscriber would wait forever, or that the certificate lacks.
///
/// Subscribing needs no coordinator, so the topic passes if none answers in time.
pub async fn check_topic(client: &Client, topic: &str, timeout: Duration) -> Result<(), LookupError> {
    match client.check_topic(topic, timeout).await {
        Err(StreamError::UnknownTopic { topic, known }) => Err(LookupError::UnknownTopic { topic, known }),
        Err(StreamError::Refused { reason }) => Err(LookupError::NotAllowed(reason)),
        _ => Ok(()),
    }
}

/// Stands in for a message whose type is unknown, as in `ringfleet ask`.
pub fn undecoded(kind: u16, payload: &[u8]) -> (String, Value) {
    let bytes: String = payload.iter().map(|byte| format!("{byte:02x}")).collect();
    (format!("{kind:#06x}"), json!({ "bytes": bytes }))
}

/// The error's text, with the source line of a failed handler or the reason why a node cannot be reached.
pub async fn explain(client: &Client, session: &Session, error: &AskError) -> String {
    let detail = match error {
        AskError::Failed { .. } => {
            session.locate(error, Duration::from_secs(1)).await.map(|line| format!(" at {line}"))
        }
        _ => client.connection_errors().first().map(|cause| format!("; {cause}")),
    };
    let text = chain(error) + &detail.unwrap_or_default();
    match error {
        AskError::Failed { actor, .. } => crate::keys::mention_actor(session, actor, text).await,
        _ => text,
    }
}
