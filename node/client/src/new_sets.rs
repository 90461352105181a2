//! Waits for a set that the session's directory lacks.
//!
//! The directory may be seconds old, because its long poll waits on a killed leader as on a quiet one. So no timer alone decides that a
//! set does not exist: the session first catches up with what the leader has. A set that `apply` has reported is therefore found (C1).

use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_abi::hash::fnv1a32;
use ringfleet_proto::control::{AdminAnswer, AdminVerb};

use crate::error::{CallError, TellError};
use crate::session::{Session, State};

/// How long a call waits for a set that the cluster does not have yet.
const SET_WAIT: Duration = Duration::from_secs(2);
/// How long it waits for a leader's directory. After that the set counts as missing, and the log says why.
pub(crate) const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

impl Session {
    pub(crate) async fn wait_for_set(&self, set: SetId) -> Result<(), TellError> {
        let look = |state: &State| state.sets.contains_key(&set.0).then_some(());
        self.wait_for(look, CATCH_UP_LIMIT).await.ok_or_else(|| self.without_set(set))
    }

    /// `name` is that of the set, or of its actor type where the caller has only the tag.
    pub(crate) async fn set_by_tag(&self, tag: u32, name: &str, limit: Duration) -> Result<SetId, TellError> {
        let found = self.wait_for(|state| state.tags.get(&tag).copied(), limit.min(CATCH_UP_LIMIT)).await;
        found.ok_or_else(|| self.without_set(SetId::NONE)).inspect_err(|error| match error {
            // The released error has no field for a name.
            TellError::NoSuchSet { .. } if fnv1a32(name.as_bytes()) == tag => {
                tracing::warn!("no set `{name}` is known to the cluster");
            }
            TellError::NoSuchSet { .. } => tracing::warn!(tag, "a reference to a `{name}` names an unknown set"),
            _ => {}
        })
    }

    /// Why a set was not found: a session that has ended hears of no new ones.
    fn without_set(&self, set: SetId) -> TellError {
        match &self.shared.lock().ended {
            Some(reason) => TellError::Ended { reason: reason.clone() },
            None => TellError::NoSuchSet { set },
        }
    }

    /// Waits until the directory has something: for [`SET_WAIT`], and beyond that while it catches up within `limit`.
    async fn wait_for<T>(&self, look: impl Fn(&State) -> Option<T>, limit: Duration) -> Option<T> {
        if let Some(found) = look(&self.shared.lock()) {
            return Some(found);
        }
        // Boxed, because it would make the future of every typed call several times larger.
        Box::pin(async {
            let earliest = self.shared.env.now() + SET_WAIT;
            let give_up = async {
                if let Err(error) = self.catch_up(limit).await {
                    tracing::warn!(%error, "the session's directory may lack new sets");
                }
                self.shared.env.sleep_until(earliest).await;
            };
            tokio::select! {
                biased;
                () = self.until(|state| look(state).is_some()) => {}
                () = give_up => {}
            }
        })
        .await;
        look(&self.shared.lock())
    }

    /// Waits until the directory has all that the leader had at this call, or the session has ended. Concurrent callers share a request.
    ///
    /// If the leader was killed, the request drops the connection to it, which also ends the long poll of the directory.
    pub(crate) async fn catch_up(&self, limit: Duration) -> Result<(), CallError> {
        let (env, coordinators) = (&self.shared.env, &self.shared.coordinators);
        let fill = |left| async move {
            let (deadline, have_index) = (env.now() + left, self.directory().index);
            let index = match coordinators.call(AdminVerb::Directory { have_index, wait_ms: 0 }, left).await? {
                AdminAnswer::Directory(directory) => directory.index,
                AdminAnswer::DirectoryChanged(change) => change.index,
                _ => have_index,
            };
            let adopted = env.timeout_at(deadline, self.until(|_| self.directory().index >= index)).await;
            let message = "the leader's directory has not arrived yet".to_owned();
            adopted.map(|()| true).map_err(|_| CallError::Unavailable { message })
        };
        coordinators.look_up(&self.shared.directory_lookups, limit, || false, fill).await
    }
}
