//! `ringfleet store list`

use ringfleet_proto::control::upkeep::BackupState;
use serde::Serialize;

use super::super::checkpoint::require_all_groups;
use crate::app::App;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table};
use crate::stores;

#[derive(Serialize)]
struct Row<'a> {
    id: &'a str,
    location: &'a str,
    backup: &'static str,
    /// Empty if the cluster needs nothing there.
    needed_by: Vec<String>,
}

pub(super) async fn run(app: &App) -> CtlResult {
    let (cluster, attempt) = (app.cluster()?, "listing the stores");
    require_all_groups(&cluster, attempt)?;
    let all = stores::try_list(&cluster).await?.map_err(|refusal| CtlError::refused(attempt, refusal))?;
    let rows = all.iter().map(|info| Row {
        id: &info.store.id,
        location: &info.store.location,
        backup: match info.backup {
            BackupState::NotKept => "none",
            BackupState::Current => "current",
            BackupState::Pending => "pending",
            BackupState::Late(_) => "late",
        },
        needed_by: stores::needs(info),
    });
    out::print(app.global.output, &Vec::from_iter(rows), |rows| {
        let mut table = Table::new(&["STORE", "BACKUP", "NEEDED BY"]);
        for (row, info) in rows.iter().zip(&all) {
            let unneeded = || "nothing; it may have earlier checkpoints, and files of sinks".to_owned();
            let needs = if row.needed_by.is_empty() { unneeded() } else { row.needed_by.join("; ") };
            table.row([stores::name(info).to_owned(), row.backup.to_owned(), needs]);
        }
        table.render()
    })
}
