//! Fetches, verifies and compiles one version, off the agent's loop.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_actor::loaded::{ActorType, Loaded, explain};
use ringfleet_env::Env;
use ringfleet_gpu::tables::SharedTable;
use ringfleet_ir::package::{Package, changed_message};
use ringfleet_proto::control::history::TypeHistory;
use ringfleet_proto::control::layouts::MessageLayout;
use ringfleet_proto::control::packages::{Description, HeldPackage, PackageBytes};
use ringfleet_proto::control::tables::DEFAULTS_NEED_UPGRADE;
use tokio::sync::mpsc;

use super::history::{Archive, Switch, Version};
use super::stored::ask_history;
use super::{Candidate, Catalog, Conversion, exchange};
use crate::membership::Request;
use crate::{report, tables};

const FETCH_RETRY: Duration = Duration::from_millis(200);
/// For a new version. The bounds of a package keep it far below, and end a compilation that is given up.
const COMPILE_TIME_MAX: Duration = Duration::from_secs(60);

/// A version that devices can be given.
pub(super) struct Ready {
    pub code: Arc<Loaded>,
    pub data: SharedTable,
    pub description: Description,
    /// The layouts that it stops reading, unless the operator lets their timers go.
    pub retired: Vec<MessageLayout>,
    /// From the version that runs, each after the ids of its sets. One without ids is for all.
    conversions: Vec<(Vec<u16>, Arc<Conversion>)>,
}

impl Ready {
    pub(super) fn conversion_of(&self, set: SetId) -> Option<Arc<Conversion>> {
        self.conversions.iter().find(|(sets, _)| sets.is_empty() || sets.contains(&set.0)).map(|(_, it)| it.clone())
    }
}

/// What a version's switch is planned from.
enum Before {
    /// It is current already.
    Nothing,
    /// The package that runs, while some node does not follow histories. Older coordinators give no history.
    Package(PackageBytes, Option<Box<TypeHistory>>),
    History(Box<TypeHistory>),
}

pub(super) struct Load {
    pub env: Env,
    pub requests: mpsc::Sender<Request>,
    pub catalog: Catalog,
    pub wanted: HeldPackage,
}

impl Load {
    /// A package that is gone belongs to a version that the next view no longer names, which ends this task.
    async fn fetch(&self, digest: &str) -> PackageBytes {
        loop {
            match exchange(&self.requests, Vec::new(), Some(digest.to_owned())).await {
                Some(Ok(Some(package))) => return package,
                Some(Err(failure)) => tracing::debug!(%failure, "package not fetched"),
                _ => {}
            }
            self.env.sleep(FETCH_RETRY).await;
        }
    }

    async fn before(&self) -> Before {
        let HeldPackage { name, succession, is_current, has_history, .. } = &self.wanted;
        match succession {
            _ if *is_current => Before::Nothing,
            _ if *has_history => loop {
                match ask_history(&self.requests, name, None).await {
                    Ok(Some(history)) => break Before::History(Box::new(history)),
                    Ok(None) => {}
                    Err(failure) => tracing::debug!(failure, "history not fetched"),
                }
                self.env.sleep(FETCH_RETRY).await;
            },
            Some(succession) => {
                let old = self.fetch(&succession.from).await;
                Before::Package(old, ask_history(&self.requests, name, None).await.ok().flatten().map(Box::new))
            }
            None => Before::Nothing,
        }
    }

    fn switch(&self, before: &Before, package: &Package) -> Result<Option<Switch>, String> {
        let HeldPackage { ticket, version, digest, succession, .. } = &self.wanted;
        let new = || Version::first(*version, digest, Arc::new(package.clone()));
        Ok(match (before, succession) {
            (Before::History(known), _) => match known.staged.as_ref().filter(|(staged, _)| staged == ticket) {
                Some((_, options)) => Some(Archive::new(known)?.switch(new(), options, succession.is_some())),
                None => None,
            },
            (Before::Package(old, known), Some(said)) => {
                let old = Package::from_bytes(&old.0).map_err(|error| explain(&error))?;
                let mut switch = Switch::without_history(&old, &new(), &said.options, said.is_rollback);
                if let Some(known) = known.as_ref().filter(|it| it.current != *version) {
                    switch.refuse_unless_like(&Archive::new(known)?.switch(new(), &said.options, true));
                }
                Some(switch)
            }
            _ => None,
        })
    }

    pub(super) async fn run(self) -> Result<Ready, String> {
        let package = self.fetch(&self.wanted.digest).await;
        let before = self.before().await;
        let (env, is_current) = (self.env.clone(), self.wanted.is_current);
        let compiling = env.run_blocking(move || self.compile(&package, &before));
        if is_current {
            return compiling.await;
        }
        let too_slow = |_| format!("compiling it takes more than {} s", COMPILE_TIME_MAX.as_secs());
        env.timeout(COMPILE_TIME_MAX, compiling).await.map_err(too_slow)?
    }

    fn compile(&self, package: &PackageBytes, before: &Before) -> Result<Ready, String> {
        let HeldPackage { name, digest, succession, is_current, .. } = &self.wanted;
        if package.digest() != *digest {
            return Err("the package does not have its digest".to_owned());
        }
        let inheritance = self.wanted.inheritance.as_ref();
        let heir = inheritance.map(|it| Candidate::new(&package.0)?.inherit(&package.0, it)).transpose()?;
        let may_drop = inheritance.is_some_and(|it| it.may_drop_messages);
        let retired = heir.as_ref().filter(|_| !may_drop).map(|it| it.retired.clone()).unwrap_or_default();
        // No pause shows the timers and the journal of a set that waits for its recovery.
        if let Some(layout) = retired.first().filter(|_| succession.as_ref().is_some_and(|it| !it.stuck.is_empty())) {
            return Err(format!(
                "a checkpoint that waits for its recovery may have timers or journaled messages of {layout}, and the new version \
                 does not handle that; keep the handler, or drop them with --drop-messages"
            ));
        }
        let bytes = heir.as_ref().map_or(&package.0[..], |it| &it.package);
        let code = ringfleet_gpu::load_package(bytes)?;
        let running = self.catalog.current(name).filter(|_| heir.is_none() && succession.is_some() && !is_current);
        if let Some(problem) = running.and_then(|old| changed_message(old.code.package(), code.package())) {
            return Err(problem.to_string());
        }
        // Without an inheritance, a coordinator or node is older. The defaults would then not be in every copy of the cluster's state.
        if inheritance.is_none() && !is_current && ringfleet_describe::has_row_defaults(bytes) {
            return Err(DEFAULTS_NEED_UPGRADE.to_owned());
        }
        let ty = ActorType::Loaded(code.clone());
        // Running actors keep their tables loaded.
        let mut types = self.catalog.all();
        types.retain(|other| succession.is_some() && !is_current || other.descriptor().name != name);
        tables::check_declarations(types.into_iter().chain([ty.clone()]))?;
        let mut switch = self.switch(before, heir.as_ref().map_or(code.package(), |it| &it.original))?;
        switch.as_ref().and_then(Switch::problem).map_or(Ok(()), Err)?;
        let description = Description {
            report: heir.as_ref().map_or_else(|| report::report_of(&ty), |it| it.report.clone()),
            tables: ty.tables().iter().map(|table| ringfleet_describe::schema_in(&ty, table)).collect(),
            draws: code.package().draws(),
            pauses: switch.as_ref().is_some_and(Switch::pauses)
                || succession.is_some() && heir.as_ref().is_some_and(|it| it.pauses),
            histories: switch.as_mut().and_then(|it| it.histories.take()).map(Box::new),
            sends: heir.as_ref().map(|it| it.sends.clone()),
        };
        let conversions = switch.into_iter().flat_map(|it| it.routes).map(|(sets, route)| {
            Ok((sets.iter().map(|it| it.set).collect(), Arc::new(Conversion::new(route, &code)?)))
        });
        let conversions = conversions.collect::<Result<_, String>>()?;
        let data =
            SharedTable::of_package(bytes, code.clone()).map_err(|error| format!("no memory for it: {error}"))?;
        Ok(Ready { code, data, description, retired, conversions })
    }
}
