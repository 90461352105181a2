//! A security backup goes from one cluster into another (C11).

use super::*;
use crate::{ClusterState, Command, Rules, SecurityCommand};
use ringfleet_control::audit::{AuditEntry, AuditLog, AuditPage, ENTRIES_KEPT, Origin, Refused};
use ringfleet_control::backup::{Backup, Import, ImportStep, RESUME_ACTION};
use ringfleet_control::credentials::{Credential, CredentialChange, Revocation};
use ringfleet_control::tenants::{Quota, TenantChange, TenantSpec};

const NOW_MS: u64 = 1_800_000_000_000;
const QUOTA: Quota = Quota { sets: Some(2), actors: None, memory_bytes: None };

fn credential(holder: &str) -> Credential {
    Credential { holder: holder.parse().unwrap(), key: None }
}

fn revoke(holder: &str) -> CommandBody {
    let revocation = Revocation { credential: credential(holder), time_ms: 7, reason: "lost".into() };
    CommandBody::Security(SecurityCommand::Change(CredentialChange::Revoke(revocation)))
}

fn tenant(change: TenantChange) -> CommandBody {
    CommandBody::Security(SecurityCommand::Tenant(change))
}

fn grant(set: &str, is_granted: bool) -> CommandBody {
    tenant(TenantChange::Grant { set: set.into(), to: "shop".into(), is_granted })
}

impl Fleet {
    fn under_rules_4() -> Self {
        let mut fleet = Self::of([]);
        fleet.cluster.plain(CommandBody::SetRules { rules: Rules::V4 });
        for node in 1..=2 {
            fleet.join_reading(node, true);
            fleet.run(PlacementCommand::Upgraded { incarnation: fleet.incarnation(node), tables: Vec::new() });
        }
        fleet
    }

    fn audited(&mut self, time_ms: u64, body: CommandBody) -> Outcome {
        let (action, target, detail) = ("change".into(), self.cluster.index.to_string(), String::new());
        let origin = Some(Box::new(Origin { by: credential("operator/ann"), time_ms, action, target, detail }));
        self.cluster.index += 1;
        let outcome = self.cluster.state.apply(self.cluster.index, &Command { operation: None, body, origin });
        assert!(ClusterState::from_snapshot(&self.cluster.state.to_snapshot().unwrap()).unwrap() == self.cluster.state);
        outcome
    }

    /// One of each kind, a tenant with a predecessor, and two pages of changes. The sets `s` and `v` are granted.
    fn secured() -> Self {
        let mut fleet = Self::under_rules_4();
        let spec = TenantSpec { name: "shop".into(), quota: QUOTA, messages_per_s: Some(500), nodes: Vec::new() };
        let quota = TenantChange::Quota { holder: credential("operator/ann").holder, quota: QUOTA };
        let limit = CredentialChange::Limit { holder: credential("client/app").holder, messages_per_s: Some(100) };
        let sets = [durable("s", Durability::Journal), document("v", TYPES[1], 1)];
        let changes = [
            TenantChange::Apply(spec.clone()),
            TenantChange::Delete { name: "shop".into() },
            TenantChange::Apply(spec),
        ]
        .map(tenant)
        .into_iter()
        .chain([tenant(quota), revoke("client/thief")])
        .chain([CommandBody::Security(SecurityCommand::Change(limit))])
        .chain(sets.map(|document| CommandBody::ApplySet { document }))
        .chain([grant("s", true), grant("v", true)])
        .chain(std::iter::repeat_n(CommandBody::Security(SecurityCommand::Started), 128));
        changes.for_each(|body| assert!(!matches!(fleet.audited(NOW_MS, body), Outcome::Refused(_))));
        fleet
    }

    fn backup(&self) -> Backup {
        self.cluster.state.backup("a").unwrap()
    }

    /// The requests that import its backup.
    fn steps(&self, edit: impl FnOnce(&mut Import)) -> Vec<ImportStep> {
        let (backup, state) = (self.backup(), &self.cluster.state);
        let pages = |log: AuditLog| -> Vec<AuditPage> {
            let chain = &backup.logs[log as usize];
            chain.pages.iter().map(|last| state.backup_page(log, last.seq)).chain([chain.tail.clone()]).collect()
        };
        let mut import = Import::of(&backup, &self.group().prefix, NOW_MS + 9);
        edit(&mut import);
        import.steps(Some(AuditLog::ALL.map(pages)))
    }

    fn import(&mut self, steps: impl IntoIterator<Item = ImportStep>) -> Outcome {
        steps.into_iter().map(|step| self.cluster.plain(CommandBody::Import(step))).collect::<Vec<_>>().pop().unwrap()
    }

    fn changes(&self) -> Vec<AuditEntry> {
        let page = self.cluster.state.audit_page(AuditLog::Changes, 0);
        assert!(page.is_chained(AuditLog::Changes));
        page.entries
    }
}

#[test]
fn an_import_brings_the_policy_and_continues_the_audit_log_once() {
    let (old, mut new) = (Fleet::secured(), Fleet::under_rules_4());
    let (prefix, steps) = (old.group().prefix, old.steps(|_| ()));
    assert!(old.cluster.state.knows_folder(&prefix) && !new.cluster.state.knows_folder(&prefix));
    assert!(!CommandBody::Import(steps[0].clone()).exists_under(Rules::V3));
    new.audited(NOW_MS + 5, tenant(TenantChange::Apply(TenantSpec { name: "shop".into(), ..TenantSpec::default() })));
    // An attempt that was cut short, and one that repeats its requests.
    new.import(steps[..1].to_vec());
    new.import(steps.iter().flat_map(|step| [step.clone(), step.clone()]));
    new.cluster.create(durable("s", Durability::Journal));
    assert_eq!(new.backup().policy, old.backup().policy);
    assert_eq!(
        new.cluster.state.credential_view().deleted_tenants,
        old.cluster.state.credential_view().deleted_tenants
    );
    assert!(new.backup().succeeds(&old.backup()) && new.cluster.state.knows_folder(&prefix));
    assert_eq!(new.cluster.state.border_views(0).unwrap().sets[0].guests, ["shop"]);

    let (before, after) = (old.changes(), new.changes());
    let rest = Vec::from_iter(after[before.len()..].iter().map(|it| (it.link.seq, &it.event.action[..])));
    assert!(after.starts_with(&before) && rest == [(139, RESUME_ACTION), (140, "change")], "{rest:?}");

    let reinstate = SecurityCommand::Change(CredentialChange::Reinstate(credential("client/thief")));
    new.cluster.plain(CommandBody::Security(reinstate));
    new.cluster.plain(grant("v", false));
    new.import(steps);
    new.cluster.create(document("v", TYPES[1], 1));
    let policy = new.backup().policy;
    assert!(policy.revocations.is_empty() && policy.grants.len() == 1 && new.changes() == after, "{policy:?}");
}

#[test]
fn a_refused_import_changes_nothing() {
    let old = Fleet::secured();
    type Spoil = fn(&mut Fleet, &mut Vec<ImportStep>);
    fn finish(steps: &mut [ImportStep]) -> &mut Import {
        let Some(ImportStep::Finish(import)) = steps.last_mut() else { panic!("no last step") };
        import
    }
    let cases: [(Spoil, &str); 6] = [
        (
            |new, _| {
                let create = TenantChange::Apply(TenantSpec { name: "shop".into(), ..TenantSpec::default() });
                let changes = [create, TenantChange::Delete { name: "shop".into() }];
                changes.iter().cycle().take(4).for_each(|change| _ = new.audited(NOW_MS + 5, tenant(change.clone())));
            },
            "has deleted a tenant `shop`",
        ),
        (|new, _| _ = new.audited(NOW_MS - 1, revoke("client/own")), "an audit log of its own"),
        (|_, steps| _ = steps.remove(0), "has interfered"),
        (
            |_, steps| finish(steps).policy.tenants[0].nodes = vec!["n9".into()],
            "reserved nodes that this cluster lacks: n9",
        ),
        (|_, steps| finish(steps).policy.revocations[0].credential = credential("node/n1"), "node/n1 was revoked"),
        (
            |_, steps| {
                let ImportStep::Page(_, page) = &mut steps[1] else { panic!("no page") };
                page.entries[3].event.who = "operator/bob".into();
            },
            "has interfered",
        ),
    ];
    for (spoil, words) in cases {
        let (mut new, mut steps) = (Fleet::under_rules_4(), old.steps(|_| ()));
        spoil(&mut new, &mut steps);
        let (before, changes) = (new.cluster.state.without_tails(), new.changes());
        let (_, message) = refusal(new.import(steps));
        assert!(message.contains(words), "{message}");
        assert!(new.cluster.state.without_tails() == before && new.changes() == changes, "{words}");
    }
}

#[test]
fn a_log_that_may_be_short_or_is_lost_never_gives_a_number_again() {
    let old = Fleet::secured();
    let lost = Import { folder: "f".into(), without: vec!["audit".into()], time_ms: NOW_MS + 9, ..Import::default() };
    for (steps, last) in [(old.steps(|import| import.may_be_short = true), 138), (lost.clone().steps(None), 0)] {
        let mut new = Fleet::under_rules_4();
        new.audited(NOW_MS + 5, revoke("client/own"));
        new.import(steps);
        let page = new.cluster.state.audit_page(AuditLog::Changes, 500);
        let numbers = Vec::from_iter(page.entries.iter().map(|entry| entry.link.seq - NOW_MS));
        assert_eq!((page.previous.seq, numbers), (last, vec![10, 11]));
        // The restore of another group leaves the log alone.
        let before = new.changes();
        new.import(Import { folder: "g".into(), ..lost.clone() }.steps(None));
        assert!(new.changes() == before && new.cluster.state.knows_folder("g"));
    }
}

#[test]
fn a_cluster_that_imports_a_part_does_not_answer_for_the_other_ones_checkpoints() {
    let (old, mut new) = (Fleet::secured(), Fleet::under_rules_4());
    new.import(old.steps(|import| import.without = vec!["revocations".into()]));
    new.cluster.create(durable("s", Durability::Journal));
    assert!(!new.backup().succeeds(&old.backup()) && new.backup().ancestry.folders.len() == 1);
    assert!(new.cluster.state.knows_folder(&old.group().prefix));
}

#[test]
fn a_backup_has_no_grant_of_a_set_that_awaits_its_final_checkpoint() {
    let mut fleet = Fleet::secured();
    fleet.finish_cut(0);
    fleet.command(GroupCommand::Delete { set: "s".into() });
    assert_eq!(fleet.group().sets.len(), 1);
    assert_eq!(fleet.backup().policy.grants, [("v".to_owned(), "shop".to_owned())]);
}

#[test]
fn a_full_log_is_imported_whole() {
    let (mut old, mut new) = (Fleet::secured(), Fleet::under_rules_4());
    let refusals = vec![Refused::default(); ENTRIES_KEPT + 70];
    old.cluster.plain(CommandBody::Security(SecurityCommand::Denied { via: "node/n1".into(), refusals }));
    for (index, step) in (new.cluster.index + 1..).zip(old.steps(|_| ())) {
        assert!(!matches!(
            new.cluster.state.apply(index, &Command::plain(CommandBody::Import(step))),
            Outcome::Refused(_)
        ));
    }
    let [ours, theirs] = [new, old].map(|fleet| fleet.cluster.state.audit_range(AuditLog::Refusals));
    assert!(ours == theirs && ours.0.seq == 70);
}
