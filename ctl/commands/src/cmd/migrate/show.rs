//! `ringfleet get migrations`, `describe migration ID`, and placement in the output of other commands.

use ringfleet_proto::control::{
    AdminAnswer, AdminVerb, CordonMode, MigrationInfo, MigrationPhase, NodeInfo, SetDefinition, SetInfo,
};

use crate::app::{App, Cluster, unexpected};
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table, thousands};

/// Current and recent migrations, by id.
pub async fn list(cluster: &Cluster) -> CtlResult<Vec<MigrationInfo>> {
    let attempt = "listing migrations";
    match cluster.call(attempt, AdminVerb::Migrations { id: None }).await? {
        AdminAnswer::Migrations(all) => Ok(all),
        other => Err(unexpected(attempt, &other)),
    }
}

/// Sends a request whose answer is one migration.
pub(super) async fn one(cluster: &Cluster, attempt: &str, verb: AdminVerb) -> CtlResult<MigrationInfo> {
    match cluster.call(attempt, verb).await? {
        AdminAnswer::Migrations(mut found) if found.len() == 1 => Ok(found.remove(0)),
        AdminAnswer::Migrations(found) if found.is_empty() => {
            Err(CtlError::refused(attempt, "this tenant has no migration of that number"))
        }
        other => Err(unexpected(attempt, &other)),
    }
}

/// The phase as operators see it.
pub fn phase(info: &MigrationInfo) -> &'static str {
    match (info.phase, info.finished) {
        (MigrationPhase::Preparing, _) => "preparing",
        (MigrationPhase::Transferring, _) => "transferring",
        (MigrationPhase::Committed, false) => "committed",
        (MigrationPhase::Committed, true) => "completed",
        (MigrationPhase::Aborted, false) => "aborting",
        (MigrationPhase::Aborted, true) => "aborted",
    }
}

/// Microseconds as milliseconds; `-` if not measured.
pub fn millis(us: u64) -> String {
    if us == 0 { "-".to_owned() } else { format!("{:.2} ms", us as f64 / 1e3) }
}

fn word(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

const COLUMNS: [&str; 9] = ["id", "shard", "from", "to", "cause", "phase", "actors", "bytes", "pause"];

fn cells(info: &MigrationInfo) -> [String; COLUMNS.len()] {
    let MigrationInfo { id, shard, stats, .. } = info;
    let size = |count| if info.phase == MigrationPhase::Committed { thousands(count) } else { "-".to_owned() };
    [
        id.to_string(),
        format!("{}/{}", shard.set, shard.index),
        shard.from.to_string(),
        shard.to.to_string(),
        word(shard.cause),
        phase(info).to_owned(),
        size(stats.actors),
        size(stats.bytes),
        millis(if info.finished { stats.pause_us } else { 0 }),
    ]
}

/// Migrations as a table.
pub fn table(migrations: &[MigrationInfo]) -> String {
    let mut table = Table::new(&COLUMNS.map(str::to_uppercase).each_ref().map(String::as_str));
    migrations.iter().for_each(|info| table.row(cells(info)));
    table.render()
}

/// Runs `describe migration`.
pub async fn describe(app: &App, id: u64) -> CtlResult {
    let info =
        one(&app.cluster()?, &format!("describing migration {id}"), AdminVerb::Migrations { id: Some(id) }).await?;
    out::print(app.global.output, &info, |info @ MigrationInfo { stats, error, .. }| {
        let mut page: Vec<_> = COLUMNS.into_iter().zip(cells(info)).collect();
        let steps = [
            ("  capture", stats.capture_us),
            ("  transfer", stats.transfer_us),
            ("  restore", stats.restore_us),
            ("  commit", stats.commit_us),
            ("  activate", stats.activate_us),
        ];
        page.extend(steps.map(|(step, us)| (step, millis(us))));
        page.extend(error.clone().map(|error| ("error", error)));
        out::properties(&page)
    })
}

/// What follows a node's state, such as `, cordoned`.
pub fn node_suffix(node: &NodeInfo) -> String {
    let cordons = node.cordons.iter().map(|cordon| match (cordon.device, cordon.mode) {
        (Some(device), _) => format!(", device {device} cordoned"),
        (None, CordonMode::Cordon) => ", cordoned".to_owned(),
        (None, CordonMode::Drain) if node.shards > 0 => ", draining".to_owned(),
        (None, CordonMode::Drain) => ", drained".to_owned(),
    });
    cordons.chain(node.stopping.then(|| ", stopping".to_owned())).collect()
}

/// A set's placement policy in one line.
pub fn policy(info: &SetInfo) -> String {
    let set = SetDefinition::of_info(info);
    let layout =
        set.colocate_with.as_ref().map_or_else(|| word(set.strategy), |other| format!("co-located with {other}"));
    format!("{layout}, device {}, rebalance {}", word(set.device), word(set.rebalance))
}
