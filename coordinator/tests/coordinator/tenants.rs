//! Tenants in the state machine, beside nodes of earlier releases and in stored form.

use ringfleet_control::RefusalCode;
use ringfleet_control::tenants::{Quota, TenantChange, TenantSpec};
use ringfleet_coordinator_core::{ClusterState, Command, CommandBody, Outcome, Rules, SecurityCommand};

use crate::access::{Log, join};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/rules-3-tenants");

fn change(change: TenantChange) -> CommandBody {
    CommandBody::Security(SecurityCommand::Tenant(change))
}

fn apply(name: &str) -> CommandBody {
    change(TenantChange::Apply(TenantSpec { name: name.into(), ..TenantSpec::default() }))
}

fn delete(name: &str) -> CommandBody {
    change(TenantChange::Delete { name: name.into() })
}

#[test]
fn no_node_that_ignores_tenants_is_a_member_beside_one() {
    assert!(!apply("shop").exists_under(Rules::V2));
    let mut log = Log::new();
    let Outcome::Joined { incarnation, .. } = log.plain(join("old", false)) else { panic!("not joined") };
    assert_eq!(log.refusal(apply("shop")), Some(RefusalCode::UpgradeRequired));
    log.plain(CommandBody::Leave { incarnation });
    assert_eq!(log.refusal(apply("shop")), None);
    assert_eq!(log.refusal(join("old", false)), Some(RefusalCode::UpgradeRequired));
    assert_eq!(log.refusal(join("new", true)), None);
    assert_eq!(log.refusal(delete("shop")), None);
    assert_eq!(log.refusal(join("old", false)), None);
}

#[test]
fn bad_names_and_one_tenant_too_many_are_refused() {
    let mut log = Log::new();
    for bad in [apply("Shop"), apply("a/b"), apply(""), delete("default"), delete("nobody")] {
        assert!(log.refusal(bad.clone()).is_some(), "{bad:?}");
    }
    (0..256).for_each(|at| assert_eq!(log.refusal(apply(&format!("t{at}"))), None));
    assert_eq!(log.refusal(apply("last")), Some(RefusalCode::LimitExceeded));
}

#[test]
fn the_stored_snapshot_and_records_give_the_same_state() {
    let quota = Quota { sets: Some(1), actors: Some(2), memory_bytes: Some(3) };
    let shop = TenantSpec { name: "shop".into(), quota, messages_per_s: Some(400), nodes: vec!["n1".into()] };
    let commands = [
        join("n1", true),
        change(TenantChange::Apply(shop)),
        apply("risk"),
        change(TenantChange::Quota { holder: "operator/shop/ann".parse().unwrap(), quota }),
        change(TenantChange::Grant { set: "shop/a".into(), to: "risk".into(), is_granted: true }),
        delete("risk"),
    ];
    let mut log = Log::new();
    for (at, command) in commands.map(Command::plain).iter().enumerate() {
        let stored = std::fs::read(format!("{FIXTURE}/record-{at}.bin")).unwrap();
        assert_eq!(Command::from_bytes(&stored).unwrap(), *command);
        log.run(command);
    }
    let stored = std::fs::read(format!("{FIXTURE}/snapshot.bin")).unwrap();
    assert_eq!(ClusterState::from_snapshot(&stored).unwrap(), log.0);
    assert!(log.0.check_tenant("shop").is_ok() && log.0.check_tenant("risk").is_err());
}
