//! Puts, rollbacks and deletions, what nodes report, and what uploaded types mean for other requests.

use super::deployment::Deployment;
use super::history::are_followed;
use super::{Context, Held, Packages, Switch, Uploaded, Version, sets_of};
use crate::names::list;
use crate::outcome::{bad, refuse};
use crate::placement::Placement;
use crate::rules::Rules;
use crate::validate;
use ringfleet_abi::Incarnation;
use ringfleet_control::packages::{
    ChangeOptions, Description, PACKAGE_BYTES_MAX, PACKAGES_BYTES_MAX, PackageReport, PackageVerb, Progress,
    Succession, TypePhase, UPLOADED_TYPES_MAX,
};
use ringfleet_control::tables::{NOTE_BYTES_MAX, TypeTables};
use ringfleet_control::{Refusal, RefusalCode, SetDefinition, TypeReport};
use std::collections::{BTreeMap, BTreeSet};

/// Characters of a node's text that are kept.
const REASON_CHARS_MAX: usize = 1000;
const RENAMES_MAX: usize = 256;

fn beyond<T>(message: String) -> Result<T, Refusal> {
    refuse(RefusalCode::LimitExceeded, message)
}

impl Packages {
    pub(crate) fn requested(&mut self, verb: &PackageVerb, cx: &Context<'_>) -> Result<(), Refusal> {
        match verb {
            PackageVerb::List { .. } | PackageVerb::Fetch { .. } | PackageVerb::History { .. } => Ok(()),
            PackageVerb::Put { name, tenant, version, package, options } => self.put(
                name,
                tenant.as_deref(),
                Version { info: version.clone(), package: package.clone() },
                options,
                cx,
            ),
            PackageVerb::Rollback { name, version, options } => self.roll_back(name, *version, options, cx),
            PackageVerb::Deploy { change, set } => self.deploy(change, set.as_deref(), cx),
            PackageVerb::Cancel { name, ticket } => {
                self.cancel(name, *ticket, cx);
                Ok(())
            }
            PackageVerb::Delete { name } => {
                self.known(name)?;
                let sets: BTreeSet<&str> = sets_of(cx.placement, name).map(|set| set.name()).collect();
                if !sets.is_empty() {
                    return bad(format!("actor type `{name}` is used by {}; delete those sets first", list(sets)));
                }
                if let Some(Uploaded { served, .. }) = self.by_name.remove(name).filter(|it| !it.served.is_empty()) {
                    self.by_name.insert(name.clone(), Uploaded { served, ..Uploaded::default() });
                }
                Ok(())
            }
        }
    }

    pub(super) fn known(&self, name: &str) -> Result<&Uploaded, Refusal> {
        self.by_name.get(name).filter(|ty| ty.held().next().is_some()).map_or_else(
            || {
                let name: String = name.escape_debug().take(100).collect();
                bad(format!("there is no uploaded actor type `{name}`; `ringfleet actor versions` lists them"))
            },
            Ok,
        )
    }

    fn put(
        &mut self,
        name: &str,
        tenant: Option<&str>,
        mut version: Version,
        options: &ChangeOptions,
        cx: &Context<'_>,
    ) -> Result<(), Refusal> {
        validate::name("actor type", name)?;
        let (bytes, note) = (version.package.0.len(), &version.info.note);
        if note.len() > NOTE_BYTES_MAX || note.contains(char::is_control) {
            return bad("the note of a version has at most 200 bytes, and no control characters");
        }
        let kept: usize = self.by_name.values().flat_map(|ty| &ty.versions).map(|it| it.package.0.len()).sum();
        if bytes > PACKAGE_BYTES_MAX || kept + bytes > PACKAGES_BYTES_MAX {
            return beyond(format!(
                "a package of {bytes} bytes does not fit beside {kept}; one has at most {PACKAGE_BYTES_MAX}, and all {PACKAGES_BYTES_MAX}"
            ));
        }
        let old = self.known(name).ok();
        let count = self.by_name.values().filter(|ty| ty.held().next().is_some()).count();
        if old.is_none() && count >= UPLOADED_TYPES_MAX {
            return beyond(format!(
                "the cluster has reached its limit of {UPLOADED_TYPES_MAX} uploaded types; delete one first"
            ));
        }
        let has_linked = |member: &&crate::placement::Member| member.actor_type(name).is_some();
        if let Some(member) = cx.placement.members().alive().find(has_linked).filter(|_| old.is_none()) {
            return bad(format!(
                "node {} has a type `{name}` linked in; give the uploaded one another name",
                member.name
            ));
        }
        let tenant = tenant.map(str::to_owned).or_else(|| old?.tenant.clone());
        tenant.iter().try_for_each(|tenant| cx.tenants.check_exists(tenant))?;
        if old.is_some_and(|old| old.tenant != tenant)
            || sets_of(cx.placement, name).any(|set| tenant.as_deref().is_some_and(|only| only != set.tenant()))
        {
            return bad(format!("actor type `{name}` exists for other tenants; delete it first, or use another name"));
        }
        // The same bytes again keep their number, so a put can be repeated.
        let same = old.and_then(|old| old.current.as_ref()).filter(|it| it.version.package == version.package);
        let same = same.filter(|_| options.history.is_none());
        version.info.version = old.map_or(0, |old| old.last_version).saturating_add(1);
        let version = same.map_or(version, |same| same.version.clone());
        self.begin_switch(name, version, options, false, cx)?.tenant = tenant;
        let mut ended = 0;
        self.by_name.retain(|_, ty| {
            ty.held().next().is_some() || {
                ended += 1;
                ended <= UPLOADED_TYPES_MAX
            }
        });
        Ok(())
    }

    fn roll_back(
        &mut self,
        name: &str,
        wanted: Option<u32>,
        options: &ChangeOptions,
        cx: &Context<'_>,
    ) -> Result<(), Refusal> {
        let ty = self.known(name)?;
        let current = ty.current.as_ref().map_or(0, |it| it.version.info.version);
        let is_before = |number| if cx.rules >= Rules::V5 { Some(number) == ty.previous() } else { number < current };
        let fits =
            |it: &&Version| wanted.map_or_else(|| is_before(it.info.version), |wanted| it.info.version == wanted);
        let Some(version) = ty.versions.iter().rfind(fits).cloned() else {
            let what = wanted.map_or(format!("version before {current}"), |wanted| format!("version {wanted}"));
            let retained = Vec::from_iter(ty.versions.iter().map(|it| it.info.version.to_string())).join(", ");
            return bad(format!("actor type `{name}` has no {what}; retained versions: {retained}"));
        };
        let is_rollback = version.info.version < current;
        self.begin_switch(name, version, options, is_rollback, cx).map(drop)
    }

    /// It takes the place of a switch that has paused nothing yet.
    fn begin_switch(
        &mut self,
        name: &str,
        version: Version,
        options: &ChangeOptions,
        is_rollback: bool,
        cx: &Context<'_>,
    ) -> Result<&mut Uploaded, Refusal> {
        let members = cx.placement.members();
        if members.alive().next().is_none() {
            return bad("no node is running that could verify the package");
        }
        if !members.are_upgraded(cx.rules) {
            return Err(Refusal::upgrade_required("an uploaded actor type"));
        }
        if options.renames.len() > RENAMES_MAX
            || options.renames.iter().any(|(old, new)| old.len().max(new.len()) > 255)
        {
            return beyond(format!("at most {RENAMES_MAX} fields can be renamed, with names of at most 255 bytes"));
        }
        let stuck = self.by_name.get(name).map(|ty| ty.stuck_sets(name, cx.placement, cx.groups)).unwrap_or_default();
        let is_busy = |ty: &Uploaded| match ty.switch.as_ref().map(|switch| switch.phase) {
            None => false,
            Some(TypePhase::Loading | TypePhase::CheckpointBefore) => options.dry_run,
            // That checkpoint waits for a recovery which only another version can end.
            Some(TypePhase::CheckpointAfter) => stuck.is_empty(),
            Some(_) => true,
        };
        if self.by_name.get(name).is_some_and(is_busy) {
            return bad(format!(
                "actor type `{name}` is being switched; `ringfleet actor versions {name}` says what that waits for"
            ));
        }
        let ignores_sets = options.recreate || options.dry_run && options.ignore_sets;
        let has_sets = sets_of(cx.placement, name).next().is_some() && !ignores_sets;
        let mut said = options.clone();
        (said.history, said.layouts) = (None, Vec::new());
        let inheritance = self.inheritance(name, has_sets, options, cx)?;
        let ty = self.by_name.entry(name.to_owned()).or_default();
        let succession = ty.current.as_ref().filter(|_| has_sets).map(|current| Succession {
            from: current.version.info.digest.clone(),
            options: said,
            is_rollback,
            stuck,
        });
        let (nodes, has_history) = (BTreeMap::new(), are_followed(cx.placement));
        ty.staged =
            Some(Held { ticket: cx.index, version, succession, inheritance, description: None, nodes, has_history });
        let deployment = (cx.rules >= Rules::V5).then(|| Deployment::new(options));
        ty.switch = Some(Switch { phase: TypePhase::Loading, since: cx.index, options: options.clone(), deployment });
        Ok(ty)
    }

    /// Whether a report would change the state.
    pub(crate) fn is_news(&self, incarnation: u64, report: &PackageReport) -> bool {
        self.by_name.values().any(|ty| {
            let is_staged = ty.staged.as_ref().is_some_and(|it| it.ticket == report.ticket);
            ty.held().filter(|held| held.ticket == report.ticket).any(|held| {
                match (held.nodes.get(&incarnation), &report.progress) {
                    (None, _) => true,
                    // The first reason stays, and ends a switch.
                    (Some(Progress::Failed(_)), new) => !is_staged && !matches!(new, Progress::Failed(_)),
                    (Some(_), Progress::Failed(_)) => is_staged,
                    (Some(known), new) => new > known,
                }
            })
        })
    }

    pub(crate) fn reported(&mut self, incarnation: u64, reports: &[PackageReport], placement: &Placement) {
        for report in reports {
            if placement.members().live(Incarnation(incarnation)).is_none() || !self.is_news(incarnation, report) {
                continue;
            }
            for (name, ty) in &mut self.by_name {
                let Some(held) = ty.current.iter_mut().chain(&mut ty.staged).find(|it| it.ticket == report.ticket)
                else {
                    continue;
                };
                let shown = |text: &str| {
                    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(REASON_CHARS_MAX).collect()
                };
                let progress = match (&report.progress, &report.description) {
                    (Progress::Failed(reason), _) => Progress::Failed(shown(reason)),
                    (progress, _) if held.description.is_some() => progress.clone(),
                    (_, None) => continue,
                    (progress, Some(description)) => match check_description(name, description) {
                        Ok(()) => {
                            held.description = Some(description.clone());
                            progress.clone()
                        }
                        Err(refusal) => Progress::Failed(shown(&refusal.message)),
                    },
                };
                held.nodes.insert(incarnation, progress);
            }
        }
    }

    /// Refuses a node that would run other code under an uploaded type's name, or drop packages from checkpoints.
    pub(crate) fn check_join(&self, node: &str, types: &[TypeReport], is_upgraded: bool) -> Result<(), Refusal> {
        for name in self.by_name.keys().filter(|name| self.known(name).is_ok()) {
            if !is_upgraded {
                let message = format!(
                    "the cluster has the uploaded actor type `{name}`, which node {node} cannot run; upgrade it"
                );
                return refuse(RefusalCode::UpgradeRequired, message);
            }
            if types.iter().any(|report| report.name == *name) {
                return bad(format!(
                    "node {node} has a type `{name}` linked in, and the cluster an uploaded one; remove either (`ringfleet actor delete {name}`)"
                ));
            }
        }
        Ok(())
    }

    /// Refuses a new set whose type is another tenant's, or was checked for a switch without sets.
    pub(crate) fn check_set(&self, definition: &SetDefinition) -> Result<(), Refusal> {
        let name = &definition.actor_type;
        let Ok(ty) = self.known(name) else { return Ok(()) };
        self.check_tenant(definition)?;
        match &ty.switch {
            Some(switch) if ty.staged.is_some() && !switch.options.dry_run => {
                bad(format!("actor type `{name}` is being switched; apply the set when that has ended"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_tenant(&self, SetDefinition { actor_type, tenant, .. }: &SetDefinition) -> Result<(), Refusal> {
        if self.is_for(actor_type, tenant) {
            return Ok(());
        }
        Err(Refusal::new(RefusalCode::NotAllowed, format!("actor type `{actor_type}` is not for tenant `{tenant}`")))
    }
}

fn check_description(name: &str, Description { report, tables, .. }: &Description) -> Result<(), Refusal> {
    if report.name != name {
        return bad(format!("the package holds the type `{}`", report.name));
    }
    validate::actor_type(report, false)?;
    validate::tables(&[TypeTables { actor_type: name.to_owned(), tables: tables.clone() }], Rules::V4)
}
