//! Asks for a switch and waits for it. An error of a kind that promises no effect comes only while there is none.

use std::time::Duration;

use ringfleet_abi::backoff::Backoff;
use ringfleet_proto::control::packages::{PackageVerb, TypePhase};
use ringfleet_proto::control::tables::DEFAULTS_NEED_UPGRADE;
use ringfleet_proto::control::{Refusal, RefusalCode, SetDefinition};

use super::TypeError;
use crate::{CallError, Client};

const POLL_FIRST: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(200);
/// How coordinators before rules 5 refuse a verb that they do not know.
const UNKNOWN_VERB: &str = "reading the body of a control message";
/// A part of the refusal while an earlier switch cannot be replaced.
const BUSY: &str = "is being switched";

/// How long a switch may make no progress.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// In a request, and in a checkpoint before the switch, which is then cancelled.
    pub short: Duration,
    /// In any other step. The switch then goes on.
    pub long: Duration,
}

impl From<Duration> for Patience {
    fn from(timeout: Duration) -> Self {
        Self { short: timeout, long: timeout }
    }
}

fn refusal<T>(result: &Result<T, TypeError>) -> Option<&Refusal> {
    if let Err(TypeError::Call(CallError::Refused(refusal))) = result { Some(refusal) } else { None }
}

fn interrupted(name: &str, cause: impl ToString) -> TypeError {
    TypeError::Interrupted { name: name.to_owned(), cause: cause.to_string() }
}

impl Client {
    /// Has the coordinators carry out `change`, a put or a rollback of the type `name`, together with `set`. Returns the version.
    pub(super) async fn switch_type(
        &self,
        name: &str,
        change: PackageVerb,
        set: Option<SetDefinition>,
        patience: Patience,
    ) -> Result<u32, TypeError> {
        let parts = set.clone().map(|set| Box::new(set.into_parts()));
        let deploy = PackageVerb::Deploy { change: Box::new(change.clone()), set: parts };
        let mut accepted = self.change_type(deploy.clone(), patience.short).await;
        if refusal(&accepted).is_some_and(|it| it.message.contains(BUSY)) {
            self.await_earlier_switch(name, patience.short).await?;
            accepted = self.change_type(deploy, patience.short).await;
        }
        let is_outdated = |it: &Refusal| it.code == RefusalCode::UpgradeRequired || it.message == UNKNOWN_VERB;
        let is_dry_run = change.switch().is_some_and(|(_, options)| options.dry_run);
        let version = if refusal(&accepted).is_some_and(is_outdated) {
            if change.switch().is_some_and(|(_, options)| options.has_row_defaults) {
                let refusal = Refusal::new(RefusalCode::UpgradeRequired, DEFAULTS_NEED_UPGRADE);
                return Err(CallError::Refused(refusal).into());
            }
            self.switch_in_steps(name, change, set, patience).await?
        } else {
            self.await_type(name, accepted?, patience).await?
        };
        if !is_dry_run {
            self.coordinators().note_change();
        }
        Ok(version)
    }

    /// One that was interrupted goes on, so its repetition may find it in progress.
    async fn await_earlier_switch(&self, name: &str, timeout: Duration) -> Result<(), TypeError> {
        let (deadline, mut pause) = (self.env().now() + timeout, Duration::ZERO);
        while self.env().now() < deadline
            && self.list_uploaded(Some(name.to_owned()), timeout).await?.iter().any(|ty| ty.switch.is_some())
        {
            pause = Backoff::new(POLL_FIRST, POLL_MAX).after(pause);
            self.env().sleep(pause).await;
        }
        Ok(())
    }

    /// What is possible before cluster rules 5: the switch, and then the set.
    async fn switch_in_steps(
        &self,
        name: &str,
        mut change: PackageVerb,
        set: Option<SetDefinition>,
        patience: Patience,
    ) -> Result<u32, TypeError> {
        if change.switch().is_some_and(|(_, options)| options.recreate) {
            return Err(CallError::Refused(Refusal::upgrade_required("recreating the sets of a type")).into());
        }
        if let Some(ty) = self.list_uploaded(Some(name.to_owned()), patience.short).await?.pop() {
            let current = ty.versions.iter().find(|it| it.version == ty.version).map(|it| &it.digest);
            let is_same = matches!(&change, PackageVerb::Put { package, .. } if current == Some(&package.digest()));
            change
                .check_consent(ty.sets.iter().map(String::as_str).filter(|_| !is_same))
                .map_err(CallError::Refused)?;
        }
        // Earlier rules ask for none of these.
        if let Some(options) = change.options_mut() {
            (options.allow_tenants, options.drop_messages, options.allow_misread) = Default::default();
        }
        let ticket = self.change_type(change, patience.short).await?;
        let version = self.await_type(name, ticket, patience).await?;
        if let Some(set) = set {
            let applied = self.call(set.into_request(), patience.short).await;
            applied.map_err(|error| interrupted(name, format!("applying its set has failed: {error}")))?;
        }
        Ok(version)
    }

    async fn await_type(&self, name: &str, ticket: u64, patience: Patience) -> Result<u32, TypeError> {
        let (mut last, mut since, mut pause) = (None, self.env().now(), Duration::ZERO);
        let superseded = || TypeError::Superseded { name: name.to_owned() };
        let mut may_cancel = true;
        loop {
            let listed = self.list_uploaded(Some(name.to_owned()), patience.long).await;
            let listed = listed.map_err(|error| interrupted(name, format!("its outcome is not known: {error}")));
            let ty = listed?.pop().ok_or_else(superseded)?;
            if let Some((_, reason)) = ty.refused.filter(|(refused, _)| *refused == ticket) {
                return Err(TypeError::Refused(reason));
            }
            if ty.finished.0 == ticket {
                return Ok(ty.finished.1);
            }
            let switch = ty.switch.filter(|switch| switch.ticket == ticket).ok_or_else(superseded)?;
            let waited = self.env().now() - since;
            if last.as_ref() != Some(&switch) {
                (last, since, pause) = (Some(switch), self.env().now(), Duration::ZERO);
            } else if may_cancel && switch.phase == Some(TypePhase::CheckpointBefore) && waited >= patience.short {
                // The next look shows what has come of it. Before rules 5 it is refused.
                let _ = self.change_type(PackageVerb::Cancel { name: name.to_owned(), ticket }, patience.short).await;
                may_cancel = false;
            } else if waited >= patience.long {
                let (version, waiting_for) = (switch.version, switch.waiting_for.join(", "));
                return Err(TypeError::Unfinished { name: name.to_owned(), version, waiting_for });
            }
            pause = Backoff::new(POLL_FIRST, POLL_MAX).after(pause);
            self.env().sleep(pause).await;
        }
    }
}
