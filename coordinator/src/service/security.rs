//! Requests about credentials, tenants and the audit log, and the way of this coordinator's refusals into that log (C11).

use super::node::odd;
use super::origin::Operation;
use super::{Caller, Service};
use ringfleet_control::audit::{REPORT_REFUSALS_MAX, Refused};
use ringfleet_control::backup::ImportStep;
use ringfleet_control::credentials::{CredentialChange, SecurityAnswer, SecurityVerb};
use ringfleet_control::refusals::RefusalMeter;
use ringfleet_control::tenants::TenantChange;
use ringfleet_control::{
    AdminReply, AdminRequest, AdminVerb, Failure, Refusal, RefusalCode, Role, SetChange, decode, encode,
};
use ringfleet_coordinator_core::{Command, CommandBody, Outcome, SecurityCommand};
use ringfleet_env::Instant;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// Between two reports, so that a flood of refusals costs few records of the log.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_LIMIT: Duration = Duration::from_secs(2);
/// How long the name of a deleted tenant stays unused. Gateways ask for news every second, and nodes more often.
const VACANCY: Duration = Duration::from_millis(1500);

/// The refusals that this coordinator has made, until the log has them.
#[derive(Debug, Default)]
pub struct Refusals {
    meter: Mutex<RefusalMeter>,
    noted: Notify,
}

impl Refusals {
    fn meter(&self) -> MutexGuard<'_, RefusalMeter> {
        self.meter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Service {
    /// Refuses access, and has it recorded.
    pub(super) fn deny(&self, caller: &Caller, action: &str, target: &str, message: String) -> Failure {
        let refused = Refused::of(&caller.credential(), self.env.wall_ms(), action, &message);
        self.refusals.meter().note(Refused { target: target.to_owned(), ..refused });
        self.refusals.noted.notify_one();
        Failure::refused(RefusalCode::NotAllowed, message)
    }

    /// By this coordinator's state, which may be behind.
    pub(crate) fn is_revoked(&self, caller: &Caller) -> bool {
        self.refusal(caller).is_some()
    }

    fn refusal(&self, caller: &Caller) -> Option<String> {
        let state = self.group.published().state();
        let view = Some(state.credential_view()).filter(|view| view.version > 0)?;
        view.refusal(&caller.credential(), caller.claims.issued_ms)
    }

    /// Waits until nodes and gateways have heard that the last tenant of this name is deleted.
    async fn await_vacancy(&self, name: &str, deadline: Instant) -> Result<(), Failure> {
        self.confirm(deadline, "tenants").await?;
        let Some(since_ms) = self.group.published().state().tenant_vacant_since_ms(name) else { return Ok(()) };
        let left = VACANCY.saturating_sub(Duration::from_millis(self.env.wall_ms().saturating_sub(since_ms)));
        if self.env.now() + left >= deadline {
            return Err(Failure::Unavailable { message: format!("tenant `{name}` has only just been deleted") });
        }
        self.env.sleep(left).await;
        Ok(())
    }

    /// A refusal is final, so it needs a current state: the certificate may have been reinstated.
    pub(super) async fn check_certificate(&self, caller: &Caller, action: &str, target: &str) -> Result<(), Failure> {
        if self.is_revoked(caller) {
            self.confirm(self.deadline(0), action).await?;
            if let Some(reason) = self.refusal(caller) {
                self.metrics.denied.inc();
                return Err(self.deny(caller, action, target, reason));
            }
        }
        Ok(())
    }

    pub(super) async fn security_request(
        &self,
        caller: &Caller,
        operation: &Operation,
        verb: SecurityVerb,
        deadline: Instant,
    ) -> Result<SecurityAnswer, Failure> {
        let published = self.group.published();
        match verb {
            SecurityVerb::Change(change) => self.change_credential(caller, operation, change, deadline).await,
            SecurityVerb::Tenant(change) => {
                if let TenantChange::Apply(spec) = &change {
                    self.await_vacancy(&spec.name, deadline).await?;
                }
                self.change_security(operation, SecurityCommand::Tenant(change), deadline).await
            }
            SecurityVerb::Tenants => {
                self.confirm(deadline, "tenants").await?;
                Ok(SecurityAnswer::Tenants(published.state().tenant_infos()))
            }
            SecurityVerb::Stores => {
                self.confirm(deadline, "stores").await?;
                Ok(SecurityAnswer::Stores(self.stores()))
            }
            SecurityVerb::KnowsFolder(prefix) => {
                self.confirm(deadline, "restore").await?;
                Ok(SecurityAnswer::KnowsFolder(published.state().knows_folder(&prefix)))
            }
            SecurityVerb::Import(step) => self.import(caller, operation, step, deadline).await,
            SecurityVerb::View { have_version } => {
                self.confirm(deadline, "credentials").await?;
                let state = published.state();
                let view = state.credential_view();
                Ok(SecurityAnswer::View((have_version != Some(view.version)).then(|| view.clone())))
            }
            SecurityVerb::Revocations => {
                self.confirm(deadline, "credentials").await?;
                Ok(SecurityAnswer::Revocations(published.state().revocations()))
            }
            SecurityVerb::Audit { log, after } => {
                self.confirm(deadline, "audit").await?;
                let state = published.state();
                if state.rules() < ringfleet_coordinator_core::Rules::V3 {
                    return Err(Refusal::upgrade_required("the audit log").into());
                }
                Ok(SecurityAnswer::Audit(state.audit_page(log, after)))
            }
            SecurityVerb::Announce { .. } => {
                self.propose(operation.command(CommandBody::Security(SecurityCommand::Started)), deadline).await?;
                Ok(SecurityAnswer::Done { changed: true })
            }
            SecurityVerb::Report(refusals) => {
                self.record_refusals(caller, refusals, deadline).await?;
                Ok(SecurityAnswer::Done { changed: true })
            }
        }
    }

    async fn change_credential(
        &self,
        caller: &Caller,
        operation: &Operation,
        change: CredentialChange,
        deadline: Instant,
    ) -> Result<SecurityAnswer, Failure> {
        if matches!(&change, CredentialChange::Revoke(revocation) if revocation.credential.covers(&caller.credential()))
        {
            let message = "this would revoke the certificate in use; revoke it with another operator's";
            return Err(Failure::refused(RefusalCode::BadRequest, message));
        }
        self.change_security(operation, SecurityCommand::Change(change), deadline).await
    }

    async fn import(
        &self,
        caller: &Caller,
        operation: &Operation,
        step: ImportStep,
        deadline: Instant,
    ) -> Result<SecurityAnswer, Failure> {
        let own = caller.credential();
        let command = match &step {
            ImportStep::Page(..) => Command::plain(CommandBody::Import(step)),
            ImportStep::Finish(import) if import.policy.revocations.iter().any(|it| it.credential.covers(&own)) => {
                let message = format!("the backup says that {}; use another operator's", own.revoked());
                return Err(Failure::refused(RefusalCode::BadRequest, message));
            }
            ImportStep::Finish(_) => operation.command(CommandBody::Import(step)),
        };
        match self.propose(command, deadline).await? {
            Outcome::Set { change, .. } => Ok(SecurityAnswer::Done { changed: change != SetChange::Unchanged }),
            other => Err(odd(&other)),
        }
    }

    async fn change_security(
        &self,
        operation: &Operation,
        command: SecurityCommand,
        deadline: Instant,
    ) -> Result<SecurityAnswer, Failure> {
        match self.propose(operation.command(CommandBody::Security(command)), deadline).await? {
            Outcome::Set { change, .. } => Ok(SecurityAnswer::Done { changed: change != SetChange::Unchanged }),
            other => Err(odd(&other)),
        }
    }

    /// Makes a change of the Raft group between two entries, because it has no record that could carry one.
    ///
    /// These have no operation id: the change itself has none, and a repeated id must not hide it.
    pub(super) async fn audited<T>(
        &self,
        operation: &Operation,
        deadline: Instant,
        change: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let note = |command| Command { operation: None, ..operation.command(CommandBody::Security(command)) };
        match self.propose(note(SecurityCommand::Started), deadline).await {
            Ok(_) => {}
            Err(Failure::Refused(refusal)) if refusal.code == RefusalCode::UpgradeRequired => return change.await,
            Err(Failure::Unknown { message }) => return Err(Failure::Unavailable { message }),
            Err(failure) => return Err(failure),
        }
        let result = change.await;
        let refusal = match &result {
            Ok(_) => None,
            Err(Failure::Refused(refusal)) => Some(refusal.clone()),
            Err(_) => return result,
        };
        // A leader that has removed itself cannot write this entry.
        let _ = self.propose(note(SecurityCommand::Ended { refusal }), deadline).await;
        result
    }

    pub(super) async fn record_refusals(
        &self,
        reporter: &Caller,
        refusals: Vec<Refused>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        if refusals.len() > REPORT_REFUSALS_MAX {
            let message = format!("a report has {} refusals; the limit is {REPORT_REFUSALS_MAX}", refusals.len());
            return Err(Failure::refused(RefusalCode::LimitExceeded, message));
        }
        let via = reporter.credential().holder.to_string();
        let command = SecurityCommand::Denied { via, refusals: refusals.into_iter().map(Refused::clipped).collect() };
        self.propose(Command::plain(CommandBody::Security(command)), deadline).await.map(drop)
    }

    /// Brings the refusals of the coordinator `name` to the leader, for as long as it runs.
    pub(crate) async fn report_refusals(self: Arc<Self>, name: String) {
        let own = Caller { role: Role::Coordinator, name, key: None, claims: Default::default() };
        loop {
            if self.refusals.meter().is_idle() {
                self.refusals.noted.notified().await;
            }
            let report = self.refusals.meter().take(self.env.wall_ms());
            if !report.is_empty() && !self.report(&own, report.clone()).await {
                self.refusals.meter().put_back(report);
            }
            self.env.sleep(REPORT_INTERVAL).await;
        }
    }

    /// False if it is worth another try. A cluster that is not upgraded yet refuses, because it has no audit log.
    async fn report(&self, own: &Caller, report: Vec<Refused>) -> bool {
        if self.group.leadership().leads {
            let recorded = self.record_refusals(own, report, self.env.now() + REPORT_LIMIT).await;
            return matches!(recorded, Ok(()) | Err(Failure::Refused(_)));
        }
        let security = Some(Box::new(SecurityVerb::Report(report)));
        let deadline_ms = REPORT_LIMIT.as_millis() as u32;
        let request = AdminRequest { security, deadline_ms, ..AdminRequest::plain(AdminVerb::Types) };
        let Ok(request) = encode(&request) else { return true };
        let Some(reply) = self.group.call_leader(request, REPORT_LIMIT).await else { return false };
        matches!(decode::<AdminReply>(&reply), Ok(AdminReply::Security(_) | AdminReply::Failed(Failure::Refused(_))))
    }
}
