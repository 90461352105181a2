//! Follows a group into another store (C5).
//!
//! Views have no room for a move. A move closes the group, so a node asks the coordinator for as long as a group is closed. It also asks
//! when a group is in a store that it lacks: the group may have left the one that this node was started with.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_proto::control::Failure;
use ringfleet_proto::control::durability::{GroupEvent, StoreReport};
use ringfleet_store::{Location, Store, StoreError};

use super::{Common, Outcome, report_once};

const POLL: Duration = Duration::from_millis(250);
/// Between two attempts to open a store.
const OPEN_RETRY: Duration = Duration::from_secs(2);

/// Opens an existing store for reading, if it has the identity that the coordinators know.
pub(super) async fn attach(common: &Common, wanted: &StoreReport) -> Result<Store, StoreError> {
    let store = Store::attach(&common.env, wanted.location.parse::<Location>()?.backend()?).await?;
    if store.id() == wanted.id { Ok(store) } else { Err(StoreError::Unusable("another store is there now".to_owned())) }
}

pub(super) struct Follower {
    pub common: Arc<Common>,
    pub group: String,
    pub prefix: String,
    /// Whether this node has opened the group's present store.
    pub has_store: bool,
}

impl Follower {
    /// Runs until it is cancelled, or there is nothing to follow.
    pub(super) async fn run(self) {
        let Common { env, requests, store: own, .. } = &*self.common;
        let mut reported = None;
        loop {
            let details = match report_once(requests, &self.group, GroupEvent::Poll).await {
                Some(Ok(progress)) => progress.details.filter(|details| details.prefix == self.prefix),
                None | Some(Err(Failure::Refused(_))) => None,
                Some(Err(_)) => {
                    env.sleep(POLL).await;
                    continue;
                }
            };
            let Some(details) = details else { return };
            if !self.has_store && !details.former_stores.iter().any(|id| id == own.id()) {
                return;
            }
            let wanted = if self.has_store { details.moving_to } else { Some(details.store) };
            if let Some(wanted) = wanted.filter(|wanted| reported.as_ref() != Some(&wanted.id)) {
                if let Err(error) = self.open(&wanted).await {
                    tracing::error!(group = self.group, location = wanted.location, %error, "cannot open the group's new store");
                    env.sleep(OPEN_RETRY).await;
                    continue;
                }
                let opened = GroupEvent::Opened { store: wanted.id.clone() };
                if let Some(Ok(_)) = report_once(requests, &self.group, opened).await {
                    if !self.has_store {
                        return;
                    }
                    reported = Some(wanted.id);
                }
            }
            if let Some(checkpoint) = details.moving_cut {
                self.common.finish(Outcome::Moving { prefix: self.prefix.clone(), checkpoint });
            }
            env.sleep(POLL).await;
        }
    }

    /// Writes nothing unless the store exists there, with the identity that the operator saw.
    async fn open(&self, wanted: &StoreReport) -> Result<(), StoreError> {
        if self.common.opened(&wanted.id).is_some() {
            return Ok(());
        }
        let (env, backend) = (&self.common.env, wanted.location.parse::<Location>()?.backend()?);
        if Store::attach(env, backend.clone()).await?.id() != wanted.id {
            return Err(StoreError::Unusable("this node finds another store there than the operator did".to_owned()));
        }
        let store = Store::open(env, backend).await?;
        if self.common.store.writing_key().is_some() && store.writing_key().is_none() {
            let reason =
                "it is not encrypted, but this node's own store is; run `ringfleet store encrypt --offline` on it";
            return Err(StoreError::Unusable(reason.to_owned()));
        }
        tracing::warn!(
            group = self.group,
            location = wanted.location,
            "following the group to another store; change --store to it"
        );
        self.common.stores.send_modify(|stores| _ = stores.insert(store.id().to_owned(), store));
        Ok(())
    }
}
