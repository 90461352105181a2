//! Waits until a move has copied tables, topics and provenance, and says what still needs the old store.

use std::time::Duration;

use ringfleet_proto::control::durability::StoreReport;
use ringfleet_proto::control::upkeep::{BackupState, StoreInfo};
use ringfleet_store::Location;

use crate::app::Cluster;
use crate::cmd::migrate::wait::Waiter;
use crate::error::{CtlError, CtlResult};
use crate::{out, stores};

/// `origins` are the stores in which the groups were before the command.
pub(super) async fn finish(cluster: &Cluster, to: &Location, origins: &[StoreReport], timeout: Duration) -> CtlResult {
    let (attempt, url) = (format!("moving tables, topics and provenance to {to}"), to.to_string());
    let is_origin = |info: &StoreInfo| origins.iter().any(|origin| origin.id == info.store.id);
    let is_old = |info: &StoreInfo| {
        info.store.location != url
            && (is_origin(info) || info.moved_to.as_ref() == Some(&url) || info.failure.is_some())
    };
    let mut waiter = Waiter::new(cluster, timeout).followed_by("ringfleet store list");
    let old = loop {
        let all = stores::list(&waiter.cluster).await?;
        let is_busy = |info: &&StoreInfo| (is_old(info) && info.is_transferring) || info.backup == BackupState::Pending;
        match all.iter().find(is_busy) {
            Some(busy) => waiter.pause(&attempt, format!("working on {}", stores::name(busy))).await?,
            None => break Vec::from_iter(all.into_iter().filter(is_old)),
        }
    };
    let is_transferred = |origin: &&StoreReport| {
        old.iter().any(|info| info.store.id == origin.id && (info.moved_to.is_some() || !info.groups.is_empty()))
    };
    if let Some(origin) = origins.iter().find(|origin| origin.location != url && !is_transferred(origin)) {
        let cause = format!(
            "the groups have moved, but the coordinators need an upgrade for the rest; keep {}",
            origin.location
        );
        out::say(format_args!("warning: {cause}"));
        return Ok(());
    }
    let mut outcome = Ok(());
    for info in &old {
        let (name, contents) = (stores::name(info), stores::contents(info).join("; "));
        match &info.failure {
            Some(failure) if failure.is_lost => {
                let advice = "the nodes copy that if it comes back, so keep it until `ringfleet store list` says nothing needs it";
                out::say(format_args!(
                    "warning: {name} cannot be read ({}); it had {contents}; {advice}",
                    failure.reason
                ));
            }
            Some(failure) => {
                let cause = format!("{}; keep {name}, which has {contents}, and run this again", failure.reason);
                outcome = outcome.and(Err(CtlError::failed(&attempt, cause)));
            }
            None if !contents.is_empty() => out::say(format_args!("keep {name}: it has {contents}")),
            None if info.nodes.is_empty() => {}
            None => out::say(format_args!(
                "all that the cluster needs is copied; keep {name} until every node has restarted with --store {url}"
            )),
        }
    }
    outcome
}
