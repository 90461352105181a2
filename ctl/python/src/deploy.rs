//! The steps of a deployment: a type's package, and its set. `python/ringfleet/_deploy.py` puts them together.

use std::time::Duration;

use ringfleet_client::CallError;
use ringfleet_client::packages::{ChangeOptions, NewType, TypeError};
use ringfleet_config::error::chain;
use ringfleet_proto::control::{AdminAnswer, AdminVerb, Directory, Manifest, SetDefinition, SetInfo};

use crate::connection::Cluster;
use crate::error::{Error, Kind, Result};
use crate::pending::env;

const POLL: Duration = Duration::from_millis(5);
/// A GPU compiles for much longer than a request takes.
const SWITCH_TIMEOUT_MIN: Duration = Duration::from_secs(600);

fn failed(error: CallError) -> Error {
    if matches!(error, CallError::Unknown { .. }) { Kind::UnknownOutcome } else { Kind::Refused }.because(chain(&error))
}

async fn all_sets(cluster: &Cluster) -> Result<Vec<SetInfo>> {
    match cluster.client()?.call(AdminVerb::Sets, cluster.timeout).await.map_err(failed)? {
        AdminAnswer::Sets(sets) => Ok(sets),
        _ => Err(Kind::Refused.because("the coordinator has given an unexpected answer")),
    }
}

/// Waits until nothing is `missing` of a set, and the session sees the sets as the coordinator does.
async fn settle(cluster: &Cluster, name: &str, missing: impl Fn(Option<SetInfo>) -> Option<String>) -> Result<()> {
    let (client, deadline) = (cluster.client()?, env().now() + cluster.timeout);
    let sets = |it: &Directory| Vec::from_iter(it.sets.iter().map(|set| (set.set, set.code_hash)));
    loop {
        let awaited = match missing(all_sets(cluster).await?.into_iter().find(|it| it.document.metadata.name == name)) {
            Some(awaited) => awaited,
            None if sets(&client.directory(cluster.timeout).await.map_err(failed)?)
                == sets(&cluster.session.directory()) =>
            {
                return Ok(());
            }
            None => "this connection has not heard of it".to_owned(),
        };
        if env().now() >= deadline {
            return Err(Kind::UnknownOutcome.because(format!("the change of `{name}` is made, but {awaited}")));
        }
        env().sleep(POLL).await;
    }
}

/// Returns the version. `options` is JSON.
pub async fn put_type(cluster: &Cluster, name: &str, package: &[u8], note: &str, options: &str) -> Result<u32> {
    let mut new = NewType::new(name, package);
    new.options = serde_json::from_str::<ChangeOptions>(options).map_err(|error| Kind::Invalid.because(error))?;
    new.note = note;
    let put = cluster.client()?.put_type(new, cluster.timeout.max(SWITCH_TIMEOUT_MIN)).await;
    let version = put.map_err(|error| match error {
        TypeError::Call(error) => failed(error),
        TypeError::Refused(_) => Kind::Refused.because(format!("{error}; nothing has changed")),
        _ => Kind::UnknownOutcome.because(error),
    })?;
    settle(cluster, name, |_| None).await.map(|()| version)
}

/// The manifests of all sets, as JSON.
pub async fn manifests(cluster: &Cluster) -> Result<String> {
    let sets = all_sets(cluster).await?;
    let manifests = Vec::from_iter(sets.iter().map(|info| SetDefinition::of_info(info).into_manifest()));
    serde_json::to_string(&manifests).map_err(|error| Kind::Refused.because(error))
}

/// The set of a manifest in JSON.
pub fn definition(manifest: &str) -> Result<SetDefinition> {
    let manifest = serde_json::from_str(manifest).and_then(serde_json::from_value::<Manifest>);
    Ok(SetDefinition::from_manifest(manifest.map_err(|error| Kind::Invalid.because(format!("settings: {error}")))?))
}

/// Returns when every shard takes messages.
pub async fn apply_set(cluster: &Cluster, set: SetDefinition) -> Result<()> {
    let name = set.name.clone();
    cluster.client()?.call(set.into_request(), cluster.timeout).await.map_err(failed)?;
    let missing = |info: Option<SetInfo>| {
        let Some(info) = info else { return Some("the set was deleted meanwhile".to_owned()) };
        let (ready, shards) = (info.in_effect, u32::from(info.document.spec.shards));
        let problem = info.placement_problem.map(|problem| format!(": {problem}")).unwrap_or_default();
        (ready < shards || info.releasing > 0).then(|| format!("only {ready} of {shards} shards are ready{problem}"))
    };
    settle(cluster, &name, missing).await
}

/// Returns when the set is gone.
pub async fn delete_set(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.client()?.call(AdminVerb::Delete { set: name.to_owned() }, cluster.timeout).await.map_err(failed)?;
    settle(cluster, name, |info| info.map(|_| "its shards are still being released".to_owned())).await
}
