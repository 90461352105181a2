//! A deployment happens whole or not at all.

use super::*;
use crate::{Command, Rules, SecurityCommand};
use ringfleet_control::audit::Origin;
use ringfleet_control::credentials::{Credential, Holder};
use ringfleet_control::document::{FailurePolicy, OnFailure};
use ringfleet_control::layouts::Recipient;
use ringfleet_control::tenants::{Quota, TenantChange, TenantSpec};
use ringfleet_control::{DeviceChoice, Keys, MessageReport, PlacementPolicy, SetDefinition, SetState};

/// A version that nodes have loaded without a conversion.
fn fresh(code: u64, state_bytes: u32) -> Description {
    let mut description = Description { pauses: false, ..described(NAME, code, code) };
    description.report.state_bytes = state_bytes;
    description
}

fn root() -> Holder {
    "operator/root".parse().unwrap()
}

fn recreate(options: &mut ChangeOptions) {
    options.recreate = true;
}

impl Fleet {
    fn deploying() -> Self {
        let mut fleet = Self::uploading();
        fleet.cluster.plain(CommandBody::SetRules { rules: Rules::V5 });
        fleet
    }

    /// With nodes that report their routes.
    fn announcing() -> Self {
        let mut fleet = Self::deploying();
        for node in 1..=2 {
            fleet.run(PlacementCommand::Implements { incarnation: fleet.incarnation(node), rules: 5 });
        }
        fleet
    }

    fn show(&mut self, set: &str) {
        self.run(PlacementCommand::Routed { up_to: self.set(set).0 });
    }

    fn reload(&mut self) {
        self.cluster.state = crate::ClusterState::from_snapshot(&self.cluster.state.to_snapshot().unwrap()).unwrap();
    }

    fn try_deploy(&mut self, content: u8, edit: fn(&mut ChangeOptions), set: Option<SetDefinition>) -> Outcome {
        let (package, mut version, mut options) =
            (PackageBytes([content].into()), TypeVersion::default(), Default::default());
        version.digest = package.digest();
        edit(&mut options);
        let change = Box::new(PackageVerb::Put { name: NAME.into(), tenant: None, version, package, options });
        let verb = PackageVerb::Deploy { change, set: set.map(|set| Box::new(set.into_parts())) };
        let body = CommandBody::Package(PackageCommand::Requested(verb));
        assert!(!body.exists_under(Rules::V4));
        let (by, (action, target, detail)) = (Credential { holder: root(), key: None }, Default::default());
        let origin = Some(Box::new(Origin { by, time_ms: 1, action, target, detail }));
        self.cluster.run(Command { operation: None, body, origin })
    }

    /// Both nodes load it. Returns the ticket.
    fn deploy(&mut self, next: &Description, edit: fn(&mut ChangeOptions), set: Option<SetDefinition>) -> u64 {
        let outcome = self.try_deploy(next.report.code_hash as u8, edit, set);
        let Outcome::Requested { index: ticket } = outcome else { panic!("{outcome}") };
        self.reach(&[1, 2], ticket, &Progress::Loaded, next);
        ticket
    }

    fn change_tenants(&mut self, change: TenantChange) {
        let outcome = self.cluster.plain(CommandBody::Security(SecurityCommand::Tenant(change)));
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome}");
    }

    /// The tenant `shop`, whose volatile set has 1,000 actors of 32 bytes, and room for twice that.
    fn add_shop(&mut self) {
        let quota = Quota { memory_bytes: Some(64_000), ..Quota::default() };
        self.change_tenants(TenantChange::Apply(TenantSpec { name: "shop".into(), quota, ..TenantSpec::default() }));
        let mut set = document("shop/s", NAME, 2);
        (set.spec.tenant, set.spec.keys) = ("shop".into(), Keys::Dense { count: 1000 });
        self.cluster.create(set);
    }

    fn definition(&self, name: &str) -> SetDefinition {
        let set = self.cluster.state.sets().find(|set| set.name() == name).unwrap();
        SetDefinition { lineage: Default::default(), ..set.definition.clone() }
    }

    fn active_sets(&self) -> Vec<u16> {
        self.cluster.state.sets().filter(|set| set.state == SetState::Active).map(|set| set.set).collect()
    }

    fn fail_cut(&mut self) {
        let failed = GroupEvent::Failed { checkpoint: self.group().cut, reason: "the store is away".into() };
        self.tell(self.incarnation(1), failed);
    }

    fn assert_refused(&self, ticket: u64, cause: &str) {
        let ty = self.uploaded(NAME);
        assert!(ty.refused.as_ref().is_some_and(|it| it.0 == ticket && it.1.contains(cause)), "{ty:?}");
        assert_eq!(self.type_phase(), (1, None));
        assert!(self.info().serving);
    }
}

#[test]
fn recreated_sets_come_back_with_their_settings_and_grants_without_a_further_request() {
    let mut fleet = Fleet::deploying();
    fleet.add_shop();
    fleet.change_tenants(TenantChange::Grant { set: "s".into(), to: "shop".into(), is_granted: true });
    // The follower's parent is gone, which `apply` would refuse.
    fleet.cluster.create(document("parent", TYPES[0], 1));
    let (mut follower, mut policy) = (document("follower", NAME, 6), PlacementPolicy::default());
    let parent = Some("parent".to_owned());
    follower.spec.on_failure =
        Some(OnFailure { policy: FailurePolicy::Escalate, max_restarts: None, window_ms: None, parent });
    policy.colocate_with = Some("s".into());
    fleet.cluster.plain(CommandBody::ApplySetWithPolicy { document: follower, policy });
    fleet.cluster.delete("parent");
    fleet.cluster.release_all();
    let (names, next) = (["s", "shop/s", "follower"], fresh(2, 48));
    let (before, ids) = (names.map(|name| fleet.definition(name)), fleet.active_sets());

    let (_, said) = refusal(fleet.try_deploy(2, recreate, None));
    assert!(said.ends_with("(shop/s); confirm with --allow-tenants shop"), "{said}");
    let ticket = fleet.deploy(&next, |it| (it.recreate, it.allow_tenants) = (true, vec!["shop".into()]), None);
    assert!(fleet.info().serving);
    fleet.finish_cut(1);
    assert!(!fleet.info().serving && fleet.active_sets() == ids);
    fleet.finish_cut(2);
    assert_eq!((fleet.type_phase(), fleet.active_sets()), ((1, Some(TypePhase::Switching)), Vec::new()));

    // Nothing can end it now, or take its names.
    fleet.reload();
    fleet.reach(&[2], ticket, &Progress::Failed("no memory".into()), &next);
    fleet.lose(2);
    fleet
        .cluster
        .plain(CommandBody::Package(PackageCommand::Requested(PackageVerb::Cancel { name: NAME.into(), ticket })));
    assert_eq!(refusal(fleet.cluster.apply(document("s", TYPES[0], 1))).0, RefusalCode::SetDeleting);
    let forced = CommandBody::DeleteSet { set: "s".into() };
    for deletion in [forced, CommandBody::Group(GroupCommand::Delete { set: "s".into() })] {
        assert!(refusal(fleet.cluster.plain(deletion)).1.contains("set `s` is being recreated"));
    }
    assert!(refusal(fleet.cluster.apply(document("new", NAME, 1))).1.contains("is being switched"));
    fleet.cluster.release_all();
    fleet.reach(&[1], ticket, &Progress::Bound, &next);
    assert_eq!((fleet.uploaded(NAME).finished, names.map(|name| fleet.definition(name))), ((ticket, 2), before));
    assert!(fleet.cluster.state.sets().all(|set| !ids.contains(&set.set) && set.code_hash == 2));
    assert_eq!(fleet.cluster.state.tenant_infos()[0].grants, [("s".to_owned(), "shop".to_owned())]);
    fleet.finish_cut(0);
    assert!(fleet.info().serving);
}

#[test]
fn a_state_beyond_a_quota_is_refused_with_and_without_a_conversion() {
    let edits: [fn(&mut ChangeOptions); 3] = [
        |it| it.allow_tenants = vec!["*".into()],
        |it| (it.recreate, it.allow_tenants) = (true, vec!["*".into()]),
        |it| (it.dry_run, it.recreate, it.allow_tenants) = (true, true, vec!["*".into()]),
    ];
    let mut fleet = Fleet::deploying();
    fleet.add_shop();
    let (ids, cause) =
        (fleet.active_sets(), "tenant `shop` has a quota of 64000 bytes of memory; it has 32000, and would have 96000");
    for edit in edits {
        let ticket = fleet.deploy(&fresh(2, 49), edit, None);
        fleet.assert_refused(ticket, cause);
    }
    // A released client's.
    let ticket = fleet.upload_type(NAME, 2);
    fleet.reach(&[1, 2], ticket, &Progress::Loaded, &fresh(2, 49));
    fleet.assert_refused(ticket, cause);

    // A quota that is lowered meanwhile counts too.
    let ticket = fleet.deploy(&fresh(2, 48), edits[0], None);
    let quota = Quota { memory_bytes: Some(40_000), ..Quota::default() };
    fleet.change_tenants(TenantChange::Apply(TenantSpec { name: "shop".into(), quota, ..TenantSpec::default() }));
    fleet.finish_cut(1);
    fleet.assert_refused(ticket, "a quota of 40000");
    assert_eq!(fleet.active_sets(), ids);
}

#[test]
fn a_set_that_would_be_refused_or_find_no_room_keeps_the_old_version_and_the_old_set() {
    let mut fleet = Fleet::deploying();
    fleet.change_tenants(TenantChange::Quota { holder: root(), quota: Quota { sets: Some(0), ..Quota::default() } });
    let (s, ids) = (fleet.definition("s"), fleet.active_sets());
    let cases: [(fn(&mut ChangeOptions), _, _); 5] = [
        (|_| (), SetDefinition { shards: 3, ..s.clone() }, "spec.shards of set `s` is 6"),
        (|_| (), SetDefinition { name: "new".into(), ..s.clone() }, "has a quota of 0 sets"),
        (recreate, SetDefinition { nodes: vec!["n9".into()], ..s.clone() }, "names `n9`"),
        (recreate, SetDefinition { device: DeviceChoice::Gpu, ..s.clone() }, "would not fit"),
        (recreate, SetDefinition { keys: Keys::Dense { count: 1 << 28 }, ..s.clone() }, "would not fit"),
    ];
    for (edit, set, cause) in cases {
        let ticket = fleet.deploy(&fresh(2, 16), edit, Some(set));
        fleet.assert_refused(ticket, cause);
        assert_eq!((fleet.definition("s"), fleet.active_sets()), (s.clone(), ids.clone()));
    }
}

#[test]
fn one_set_is_recreated_with_other_settings_while_another_is_converted() {
    let (mut fleet, next) = (Fleet::deploying(), described(NAME, 2, 2));
    let (kept, old) = (fleet.set("s"), fleet.cluster.create(document("staging", NAME, 2)));
    let staging = SetDefinition { shards: 3, ..fleet.definition("staging") };
    let ticket = fleet.deploy(&next, recreate, Some(staging.clone()));
    fleet.finish_cut(1);
    fleet.finish_cut(2);
    assert_eq!((fleet.type_phase(), fleet.set("staging")), ((1, Some(TypePhase::Converting)), old));
    fleet.reach(&[1, 2], ticket, &Progress::Converted, &next);
    fleet.reach(&[1, 2], ticket, &Progress::Bound, &next);
    assert_eq!(fleet.uploaded(NAME).switch.unwrap().waiting_for, ["the deletion of set staging"]);
    fleet.cluster.release_all();
    fleet.finish_cut(3);
    assert_eq!((fleet.type_phase(), fleet.set("s"), fleet.definition("staging")), ((2, None), kept, staging));
}

#[test]
fn a_failing_store_leaves_the_old_version_serving_and_ends_the_switch() {
    let (mut fleet, next) = (Fleet::deploying(), described(NAME, 2, 2));
    let ticket = fleet.deploy(&next, |_| (), None);
    assert!(fleet.info().serving);
    fleet.finish_cut(1);
    assert!(!fleet.info().serving);
    for _ in 0..3 {
        assert_eq!(fleet.type_phase(), (1, Some(TypePhase::CheckpointBefore)));
        fleet.fail_cut();
        assert!(fleet.info().serving);
        fleet.ask_for_checkpoint();
    }
    fleet.assert_refused(ticket, "group default cannot take a checkpoint: n1: the store is away");

    let ticket = fleet.deploy(&fresh(2, 16), recreate, None);
    fleet
        .cluster
        .plain(CommandBody::Package(PackageCommand::Requested(PackageVerb::Cancel { name: NAME.into(), ticket })));
    fleet.assert_refused(ticket, "it has waited too long for a trial checkpoint of group default");
}

#[test]
fn a_recreation_ends_when_clients_see_the_new_set() {
    let (mut fleet, next) = (Fleet::announcing(), fresh(2, 16));
    let ticket = fleet.deploy(&next, recreate, None);
    fleet.finish_cut(1);
    fleet.finish_cut(2);
    fleet.cluster.release_all();
    fleet.reach(&[1, 2], ticket, &Progress::Bound, &next);
    // The set's first checkpoint began before the last phase, which needs its own.
    fleet.finish_cut(0);
    fleet.finish_cut(0);
    fleet.reload();
    assert_eq!(fleet.uploaded(NAME).switch.unwrap().waiting_for, ["every node's routes to set s"]);
    fleet.show("s");
    assert_eq!((fleet.uploaded(NAME).finished, fleet.type_phase()), ((ticket, 2), (2, None)));
}

#[test]
fn a_restored_set_runs_only_when_every_node_has_routes_to_it() {
    for has_other_set in [true, false] {
        let mut fleet = Fleet::announcing();
        fleet.ask_for_checkpoint();
        let CheckpointManifest { sets, streams, .. } = fleet.finish_cut(1);
        let checkpoint = fleet.info().checkpoints.pop().unwrap().checkpoint;
        if has_other_set {
            fleet.cluster.create(document("other", TYPES[0], 2));
            fleet.show("other");
        }
        fleet.cluster.delete("s");
        fleet.cluster.release_all();
        fleet.command(GroupCommand::Restore(Box::new(RestoreRequest { store: "a".into(), checkpoint, sets, streams })));
        if has_other_set {
            fleet.cluster.create(document("later", TYPES[0], 2));
            fleet.reload();
            assert!(fleet.holders().is_empty());
            assert!(!fleet.problem("s").contains("room"), "{}", fleet.problem("s"));
            fleet.show("s");
        }
        assert_eq!(fleet.holders().values().sum::<u32>(), 6);
        fleet.finish_recovery();
        fleet.finish_cut(0);
        assert!(fleet.info().serving);
    }
}

#[test]
fn the_refusal_of_a_new_set_names_no_set_of_another_tenant() {
    for (name, receiver, is_named) in [("out", "secret", true), ("shop/out", "default/secret", false)] {
        let mut fleet = Fleet::announcing();
        fleet.change_tenants(TenantChange::Apply(TenantSpec { name: "shop".into(), ..TenantSpec::default() }));
        let (mut sender, kind) = (described("sender", 3, 1), ringfleet_abi::hash::fnv1a16(b"Pay"));
        sender.report.replies = vec![MessageReport { name: "Pay".into(), kind, payload_bytes: 0, fields: Vec::new() }];
        sender.sends = Some(vec![(kind, Recipient::Set(fnv1a32(receiver.as_bytes())))]);
        let ticket = fleet.upload_type("sender", 3);
        fleet.reach(&[1, 2], ticket, &Progress::Loaded, &sender);
        fleet.cluster.create(document("secret", NAME, 1));
        fleet.change_tenants(TenantChange::Grant { set: "secret".into(), to: "shop".into(), is_granted: true });
        let mut set = document(name, "sender", 1);
        set.spec.tenant = ringfleet_control::tenants::tenant_of(name).into();
        let (_, said) = refusal(fleet.cluster.apply(set));
        assert_eq!((said.contains("secret"), said.contains("another tenant")), (is_named, !is_named), "{said}");
    }
}

#[test]
fn an_uploaded_type_that_sends_across_the_border_of_its_group_is_warned_of() {
    for (receiver, count) in [("s", 1), ("other", 0)] {
        let mut fleet = Fleet::announcing();
        let mut sender = described("sender", 3, 1);
        sender.sends = Some(vec![(1, Recipient::Set(fnv1a32(receiver.as_bytes()))), (1, Recipient::AnySet)]);
        let ticket = fleet.upload_type("sender", 3);
        fleet.reach(&[1, 2], ticket, &Progress::Loaded, &sender);
        fleet.cluster.create(document("out", "sender", 1));
        let warnings = fleet.info().warnings;
        let crossing = warnings.iter().filter(|it| it.starts_with("the volatile set `out` sends to set `s` of group"));
        assert_eq!((crossing.count(), warnings.len()), (count, count), "{warnings:?}");
    }
}

#[test]
fn defaults_of_rows_wait_for_every_node_and_outlast_a_snapshot() {
    let mut fleet = Fleet::deploying();
    let outcome = fleet.try_deploy(2, |options| options.has_row_defaults = true, None);
    assert!(outcome.to_string().contains("needs every node upgraded"), "{outcome}");
    for node in 1..=2 {
        fleet.run(PlacementCommand::Implements { incarnation: fleet.incarnation(node), rules: 5 });
    }
    let mut declare = |name: &str, defaults: &[(&str, u8)]| {
        let mut schema = TableSchema::new("rules".into(), 1, TableShape::Rows { row_bytes: 8, fields: Vec::new() });
        schema.defaults.extend(defaults.iter().map(|(path, byte)| ((*path).to_owned(), vec![*byte])));
        let (ticket, description) =
            (fleet.upload_type(name, 2), Description { tables: vec![schema], ..described(name, 2, 1) });
        fleet.reach(&[1, 2], ticket, &Progress::Loaded, &description);
        fleet.reload();
        let schema = fleet.cluster.state.table_infos(Some("rules")).remove(0).schema.unwrap();
        format!("{:?}", schema.defaults)
    };
    assert_eq!(declare("a", &[("fee", 1), ("tax", 2)]), r#"{"fee": [1], "tax": [2]}"#);
    assert_eq!(declare("b", &[]), r#"{"fee": [1], "tax": [2]}"#);
    assert_eq!(declare("c", &[("fee", 1), ("tax", 3), ("tip", 4)]), r#"{"fee": [1], "tax": [], "tip": [4]}"#);
    let outcome = fleet.try_deploy(2, |options| options.has_row_defaults = true, None);
    assert!(matches!(outcome, Outcome::Requested { .. }), "{outcome}");
}
