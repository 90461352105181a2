//! The sets of the cluster, and the states of all actors of one.

use ringfleet_client::{Export, Session, StateBatch};
use ringfleet_config::by_name::NamedSet;
use tokio::sync::OwnedSemaphorePermit;

use crate::access::Action;
use crate::call::Call;
use crate::error::{ApiResult, Code};

/// The set of this name.
pub async fn describe(call: &Call, set: &str) -> ApiResult<NamedSet> {
    call.authorize(Action::Describe, set)?;
    call.set(&call.session().await?, set).await
}

/// Every set, or only its name if no live node reports its actor type.
pub async fn describe_all(call: &Call) -> ApiResult<Vec<Result<NamedSet, String>>> {
    call.authorize(Action::Describe, "")?;
    let (session, mut sets) = (call.session().await?, Vec::new());
    for view in &session.directory().sets {
        let set = NamedSet::with_id(&session, view.set_id(), call.time_left()).await;
        sets.push(set.map_err(|_| view.name.clone()));
    }
    Ok(sets)
}

/// The active actors of a set, shard by shard.
pub struct States {
    /// The set.
    pub set: NamedSet,
    call: Call,
    session: Session,
    export: Export,
    _place: OwnedSemaphorePermit,
}

impl States {
    /// Takes one of the places for batches, because an export buffers as much.
    pub async fn open(call: &Call, set: &str) -> ApiResult<Self> {
        call.authorize(Action::Read, set)?;
        let place = call.tenant.sessions.place(call.time_left()).await?;
        let session = call.session().await?;
        let set = call.set(&session, set).await?.readable()?;
        let export = session.export(set.id(), call.timeout).map_err(|error| Code::of_tell(&error).because(error))?;
        Ok(Self { set, call: call.clone(), session, export, _place: place })
    }

    /// The next actors, with the text of each key if the set has texts. `None` at the end.
    pub async fn read(&mut self) -> ApiResult<Option<(StateBatch, Vec<Option<String>>)>> {
        let states = self.export.next().await.map_err(|error| Code::Unavailable.because(error))?;
        let Some(states) = states else {
            return Ok(None);
        };
        self.call.authorize(Action::Read, &self.set.view.name)?;
        let mut texts = Vec::new();
        if self.set.key_type.has_texts() {
            let keys: Vec<u64> = states.iter().map(|row| row.key).collect();
            texts = self.session.key_texts(self.set.id(), &keys, self.call.timeout).await?;
        }
        self.call.shared.metrics.rows_exported.inc_by(states.len() as u64);
        Ok(Some((states, texts)))
    }
}
