//! Requests about shared tables.

use super::node::odd;
use super::{Caller, Operation, Service};
use ringfleet_control::tables::{TableAnswer, TableReport, TableVerb};
use ringfleet_control::tenants::Scope;
use ringfleet_control::{Failure, NodeAnswer};
use ringfleet_coordinator_core::tables::TableCommand;
use ringfleet_coordinator_core::{Command, CommandBody, Outcome};
use ringfleet_env::Instant;

impl Service {
    pub(super) async fn table_request(
        &self,
        scope: Option<&Scope>,
        operation: &Operation,
        verb: TableVerb,
        deadline: Instant,
    ) -> Result<TableAnswer, Failure> {
        if let TableVerb::List { name } = &verb {
            self.confirm(deadline, "tables").await?;
            let (state, only) = (self.group.published().state(), name.as_deref());
            let tables = scope.map_or_else(|| state.table_infos(only), |it| state.table_infos_for(&it.tenant, only));
            return Ok(TableAnswer::Tables(tables));
        }
        let command = operation.command(CommandBody::Table(TableCommand::Requested(verb)));
        match self.propose(command, deadline).await? {
            Outcome::Requested { index } => Ok(TableAnswer::Accepted(index)),
            other => Err(odd(&other)),
        }
    }

    pub(super) async fn tables_reported(
        &self,
        caller: &Caller,
        incarnation: u64,
        report: TableReport,
        deadline: Instant,
    ) -> Result<NodeAnswer, Failure> {
        self.confirm(deadline, "tables").await?;
        self.own(caller, incarnation)?;
        if self.group.published().state().is_table_news(incarnation, &report) {
            self.propose(Command::plain(CommandBody::Table(TableCommand::Reported { incarnation, report })), deadline)
                .await?;
        }
        Ok(NodeAnswer::Tables(self.group.published().state().table_view()))
    }
}
