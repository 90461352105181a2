//! `ringfleet table put|list|show|rollback|delete`

mod put;
mod show;

use clap::Subcommand;
use ringfleet_client::CallError;
use ringfleet_client::tables::{TableError, TableInfo};
use ringfleet_proto::control::RefusalCode;
use serde_json::json;

use crate::app::{App, Cluster, call_error};
use crate::error::{CtlError, CtlResult};
use crate::out;

/// The verbs of `table`.
#[derive(Debug, Subcommand)]
pub enum TableVerb {
    /// Upload rows or a model as a new version, and wait until handlers see it.
    Put(Box<put::PutArgs>),
    /// List the tables that exist or that actor types declare.
    List,
    /// Show a table's schema, versions and readers, and a switch in progress.
    Show {
        /// Name of the table.
        name: String,
    },
    /// Switch back to a retained version, and wait until handlers see it.
    Rollback {
        /// Name of the table.
        name: String,
        /// The version [default: the one before the current].
        #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        to: Option<u32>,
    },
    /// Delete a table that no set reads, with all its versions.
    Delete {
        /// Name of the table.
        name: String,
    },
}

/// Carries the verb out.
pub async fn run(app: &App, verb: &TableVerb) -> CtlResult {
    let (cluster, timeout) = (app.cluster()?, app.global.deadline);
    match verb {
        TableVerb::Put(args) => put::run(app, &cluster, args).await,
        TableVerb::List => {
            let tables = cluster.client.tables(timeout).await.map_err(|error| explain("listing tables", error))?;
            out::print(app.global.output, &tables, |tables| show::list(tables, app.env.wall_ms()))
        }
        TableVerb::Show { name } => {
            let table = cluster.client.table(name, timeout).await;
            out::print(
                app.global.output,
                &table.map_err(|error| explain(&format!("showing table {name}"), error))?,
                show::page,
            )
        }
        TableVerb::Rollback { name, to } => {
            let version = cluster.client.rollback_table(name, *to, timeout).await;
            let version = version.map_err(|error| explain(&format!("rolling back table {name}"), error))?;
            let value =
                json!({ "name": name, "version": version.version, "digest": version.digest, "note": version.note });
            out::print(app.global.output, &value, |_| format!("{name} is at version {}\n", version.version))
        }
        TableVerb::Delete { name } => {
            let deleted = cluster.client.delete_table(name, timeout).await;
            deleted.map_err(|error| explain(&format!("deleting table {name}"), error))?;
            out::print(app.global.output, &json!({ "name": name }), |_| format!("table {name} deleted\n"))
        }
    }
}

/// The tables that a set reads.
pub(super) async fn of_set(cluster: &Cluster, set: &str) -> CtlResult<Vec<TableInfo>> {
    Ok(all(cluster).await?.into_iter().filter(|table| table.sets.iter().any(|reader| reader == set)).collect())
}

/// The document of the console's page of tables.
pub(crate) async fn for_console(cluster: &Cluster) -> CtlResult<serde_json::Value> {
    Ok(all(cluster).await?.iter().map(show::document).collect())
}

/// Coordinators of an older release have no tables.
async fn all(cluster: &Cluster) -> CtlResult<Vec<TableInfo>> {
    match cluster.client.tables(cluster.time_left()).await {
        Ok(tables) => Ok(tables),
        Err(TableError::Call(CallError::Refused(refusal))) if refusal.code == RefusalCode::UpgradeRequired => {
            Ok(Vec::new())
        }
        Err(error) => Err(explain("listing tables", error)),
    }
}

/// Their line in `describe set`.
pub(super) fn property(tables: &[TableInfo]) -> Option<(&'static str, String)> {
    let each: Vec<_> = tables.iter().map(|table| format!("{} ({})", table.name, show::state(table))).collect();
    (!each.is_empty()).then(|| ("tables", each.join(", ")))
}

fn explain(attempt: &str, error: TableError) -> CtlError {
    match error {
        TableError::Call(error) => call_error(attempt, &error),
        TableError::Unknown { .. } => CtlError::refused(attempt, format!("{error}; see `ringfleet table list`")),
        TableError::Invalid(_) => CtlError::usage(attempt, error),
        TableError::Refused(_) => CtlError::refused(attempt, error),
        TableError::Unfinished { .. } => {
            CtlError::unreachable(attempt, format!("{error}; follow it with `ringfleet table show`"))
        }
        _ => CtlError::failed(attempt, error),
    }
}
