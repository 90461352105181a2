//! `ringfleet apply -f FILE`

use std::time::Duration;

use clap::Args;
use ringfleet_client::topics::{TopicChange, TopicSpec};
use ringfleet_config::warnings::Changed;
use ringfleet_proto::control::tenants::full_name;
use ringfleet_proto::control::{ActorSet, AdminAnswer, PlacementPolicy, SetChange, SetDefinition, SetInfo, SetState};
use serde::Serialize;

use crate::app::{App, Cluster, executed, unexpected};
use crate::cmd::migrate::rebalance::wait_still;
use crate::cmd::topic;
use crate::error::{CtlError, CtlResult, Exit};
use crate::out;
use crate::{dependents, document};

/// Between two looks at whether a set is in effect.
const POLL: Duration = Duration::from_millis(20);
/// The wait ends this long before the deadline, so that its error can say what is missing.
const LAST_LOOK: Duration = Duration::from_millis(200);
/// How long the shards of a changed set may take to migrate.
const MOVE_TIMEOUT: Duration = Duration::from_secs(1800);

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// YAML file of manifests, or `-` for stdin. Can be repeated.
    #[arg(short, long, required = true, value_name = "FILE")]
    pub file: Vec<String>,
    /// Return once the change is committed, without waiting for the shards to be ready.
    #[arg(long)]
    pub no_wait: bool,
}

/// What became of one document.
#[derive(Debug, Serialize)]
pub struct Applied {
    /// The set.
    pub name: String,
    /// Its id.
    pub set: u16,
    /// What became of it.
    pub change: SetChange,
    /// Whether every shard takes messages.
    pub in_effect: bool,
}

/// A line of the output.
#[derive(Serialize)]
#[serde(untagged)]
enum Line {
    Topic { name: String, kind: &'static str, change: TopicChange, in_effect: bool },
    Set(Applied),
}

impl Line {
    fn text(&self) -> String {
        match self {
            Self::Topic { name, change, .. } => format!("topic {name} {}\n", format!("{change:?}").to_lowercase()),
            Self::Set(applied) => format!("{} {}\n", applied.name, change_word(applied.change)),
        }
    }
}

/// Returns once the topic stores what is published, if `wait`.
async fn apply_topic(app: &App, cluster: &Cluster, place: &str, spec: TopicSpec, wait: bool) -> CtlResult<Line> {
    let (client, name, timeout) = (&cluster.client, spec.name.clone(), app.global.deadline);
    let change = if wait { client.apply_topic(spec, timeout).await } else { client.declare_topic(spec, timeout).await };
    let change = change.map_err(|error| topic::explain(&applying(&format!("topic {name}"), place), error))?;
    Ok(Line::Topic { name, kind: "Topic", change, in_effect: wait })
}

/// Applies every document, in order, up to the first that fails, and then waits for their sets. All are read before the first is sent.
/// Topics come first, so that they miss nothing that the sets publish.
pub async fn run(app: &App, args: &ApplyArgs) -> CtlResult {
    let (mut documents, mut topics) = (Vec::new(), Vec::new());
    for file in &args.file {
        let (name, text) = document::read_text(file)?;
        let manifests = document::parse_all(&name, &text)?;
        documents.extend(manifests.sets);
        topics.extend(manifests.topics);
    }
    let mut cluster = app.cluster()?;
    let (mut sent, mut ended) = (Vec::new(), Ok(()));
    let (mut lines, names) = (Vec::new(), Vec::from_iter(topics.iter().map(|(_, spec)| spec.name.clone())));
    for (place, spec) in topics {
        match apply_topic(app, &cluster, &place, spec, !args.no_wait).await {
            Ok(line) => lines.push(line),
            Err(error) => {
                (ended, documents) = (Err(error), Vec::new());
                break;
            }
        }
    }
    for (place, definition) in documents {
        cluster.deadline = app.env.now() + app.global.deadline;
        match apply_definition(&cluster, definition, &place, false).await {
            Ok(applied) => sent.push((applied, place)),
            Err(error) => {
                ended = Err(error);
                break;
            }
        }
    }
    // The sets start side by side, so the first wait covers most of the others.
    let (mut done, mut waits) = (Vec::new(), !args.no_wait);
    for (mut applied, place) in sent {
        cluster.deadline = app.env.now() + app.global.deadline;
        if waits && let Err(error) = wait_placed(&cluster, &applied.name, applied.change).await {
            // One error ends the command. A manifest that was refused must not go unmentioned.
            if let Err(refused) = std::mem::replace(&mut ended, Err(error.during(applying(&applied.name, &place)))) {
                out::say(format_args!("error: {refused}"));
            }
            waits = false;
            continue;
        }
        applied.in_effect = waits;
        super::rollout::report(app, &cluster, &applied.name).await;
        done.push(applied);
    }
    if done.is_empty() && lines.is_empty() {
        return ended;
    }
    cluster.deadline = app.env.now() + app.global.deadline;
    let sets = Vec::from_iter(done.iter().map(|applied| applied.name.as_str()));
    dependents::warn_after(&cluster, Changed { sets: &sets, topics: &names, actor_type: None }).await;
    lines.extend(done.into_iter().map(Line::Set));
    out::print(app.global.output, &lines, |lines| lines.iter().map(Line::text).collect())?;
    ended.map_err(|error| match error.exit {
        // That would say that nothing was executed.
        Exit::Refused => CtlError { exit: Exit::Failed, ..error },
        _ => error,
    })
}

/// Applies one document, which stands at `place`, and, if `wait`, waits until every shard takes messages.
pub async fn apply(cluster: &Cluster, document: ActorSet, place: &str, wait: bool) -> CtlResult<Applied> {
    apply_with_policy(cluster, document, PlacementPolicy::default(), place, wait).await
}

/// [`apply`] with a placement policy.
pub async fn apply_with_policy(
    cluster: &Cluster,
    document: ActorSet,
    policy: PlacementPolicy,
    place: &str,
    wait: bool,
) -> CtlResult<Applied> {
    apply_definition(cluster, SetDefinition::from_parts(document, policy), place, wait).await
}

async fn apply_definition(cluster: &Cluster, definition: SetDefinition, place: &str, wait: bool) -> CtlResult<Applied> {
    let (tenant, name) = (&definition.tenant, &definition.name);
    // An administrator knows the sets of other tenants by their full names.
    let name = if tenant == cluster.client.tenant() { name.clone() } else { full_name(tenant, name) };
    let attempt = applying(&name, place);
    let (set, change) = match cluster.call(&attempt, definition.into_request()).await? {
        AdminAnswer::Set { set, change, .. } => (set, change),
        other => return Err(unexpected(&attempt, &other)),
    };
    if wait {
        wait_placed(cluster, &name, change).await.map_err(|error| error.during(attempt))?;
    }
    Ok(Applied { name, set, change, in_effect: wait })
}

fn applying(name: &str, place: &str) -> String {
    format!("applying {name} ({place})")
}

/// Waits for the migrations that a change causes, which do not count against the deadline, and then until every shard takes messages.
pub(crate) async fn wait_placed(cluster: &Cluster, name: &str, change: SetChange) -> CtlResult {
    let left = cluster.time_left();
    let anew =
        || Cluster { client: cluster.client.clone(), env: cluster.env.clone(), deadline: cluster.env.now() + left };
    let waiting = async {
        // A set whose group recovers, or waits for a checkpoint, moves no shard until it serves.
        if change == SetChange::Changed && !wait_migrated(cluster, name).await? {
            wait_in_effect(&anew(), name).await?;
            wait_migrated(&anew(), name).await?;
        }
        wait_in_effect(&anew(), name).await
    };
    waiting.await.map_err(|error| match error.exit {
        Exit::Refused => executed(error, "the change is applied"),
        _ => error,
    })
}

/// Fails if shards of a set that serves should move and cannot. Returns whether it serves.
async fn wait_migrated(cluster: &Cluster, name: &str) -> CtlResult<bool> {
    let attempt = format!("migrating {name}");
    let serving = wait_still(cluster, &attempt, Some(name), MOVE_TIMEOUT).await?.pop().filter(|it| it.in_effect > 0);
    match serving {
        Some(SetInfo { pending: 0, placement_problem: Some(problem), .. }) => Err(CtlError::failed(attempt, problem)),
        serving => Ok(serving.is_some()),
    }
}

/// Waits until every shard of the set takes messages.
pub async fn wait_in_effect(cluster: &Cluster, name: &str) -> CtlResult {
    let attempt = "waiting for the shards to be ready";
    loop {
        let Some(info) = cluster.set(attempt, name).await? else {
            return Err(CtlError::failed(attempt, "the set has been deleted meanwhile"));
        };
        if info.state == SetState::Deleting {
            return Err(CtlError::failed(attempt, "the set is being deleted"));
        }
        let shards = u32::from(info.document.spec.shards);
        if info.in_effect == shards && info.releasing == 0 {
            return Ok(());
        }
        if cluster.time_left() <= LAST_LOOK {
            let state = format!("{} of {shards} shards are ready, {} have no worker", info.in_effect, info.pending);
            let state = info.placement_problem.iter().fold(state, |state, problem| format!("{state}: {problem}"));
            return Err(CtlError::unreachable(attempt, format!("{state} (the manifest is applied)")));
        }
        cluster.env.sleep(POLL).await;
    }
}

/// The word for people.
pub fn change_word(change: SetChange) -> &'static str {
    match change {
        SetChange::Created => "created",
        SetChange::Changed => "changed",
        SetChange::Unchanged => "unchanged",
        SetChange::Deleting => "deleting",
    }
}
