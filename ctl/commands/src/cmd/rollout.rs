//! Which code a set runs and what its rollout waits for, as `apply` and `describe set` say it.

use ringfleet_proto::control::{AdminAnswer, AdminVerb, BuildInfo, SetDetail};

use crate::app::{App, Cluster};
use crate::out;

/// Nodes that are named in one line. The rest are counted.
const NODES_NAMED: usize = 8;

fn names<'a>(mut nodes: impl Iterator<Item = &'a String>) -> String {
    let named = nodes.by_ref().take(NODES_NAMED).cloned().collect::<Vec<_>>().join(", ");
    match nodes.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

fn build_line(build: &BuildInfo) -> String {
    let line = format!("{:#018x} runs {} shards on {}", build.code_hash, build.shards, names(build.nodes.iter()));
    build.problem.iter().fold(line, |line, problem| format!("{line} and takes no more: {problem}"))
}

/// A `build` property for each build, and `rollout` while there are several.
pub(crate) fn properties(detail: &SetDetail) -> Vec<(&'static str, String)> {
    let mut lines: Vec<_> = detail.builds.iter().map(|build| ("build", build_line(build))).collect();
    if let Some((newest, older @ [_, ..])) = detail.builds.split_last() {
        let state = if newest.problem.is_some() {
            format!("blocked: {:#018x} cannot take the shards", newest.code_hash)
        } else {
            let nodes = names(older.iter().flat_map(|build| &build.nodes));
            format!("waits for {nodes} to restart with {:#018x}", newest.code_hash)
        };
        lines.push(("rollout", state));
    }
    lines
}

/// After an `apply`: says on stderr which code the set runs, unless that is only this binary's.
pub(crate) async fn report(app: &App, cluster: &Cluster, name: &str) {
    // The manifest is applied whether or not this look-up succeeds.
    let answer = cluster.call("describing the set", AdminVerb::DescribeSet { name: name.to_owned() }).await;
    let Ok(AdminAnswer::SetDetail(detail)) = answer else { return };
    let own = app.types.iter().find(|ty| ty.name == detail.info.document.spec.actor_type).map(|ty| ty.code_hash());
    let is_own = |build: &BuildInfo| Some(build.code_hash) == own;
    if detail.builds.iter().all(is_own) {
        return;
    }
    properties(&detail).iter().for_each(|(label, text)| out::say(format!("{name}: {label} {text}")));
    if let Some(own) = own.filter(|_| !detail.builds.iter().any(is_own)) {
        out::say(format!(
            "{name}: no node runs this binary's code {own:#018x}; restart the nodes with it, one at a time"
        ));
    }
}
