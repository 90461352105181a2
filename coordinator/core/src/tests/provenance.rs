//! What `spec.provenance` needs.

use ringfleet_control::durability::StoreReport;
use ringfleet_control::{PlacementPolicy, RefusalCode};

use super::helpers::{Cluster, TYPES, both_types, document, join_body, refusal};
use crate::{CommandBody, Outcome, Rules};

fn apply(provenance_ms: Option<u64>) -> CommandBody {
    let mut policy = PlacementPolicy::default();
    policy.provenance_ms = provenance_ms;
    CommandBody::ApplySetWithPolicy { document: document("a", TYPES[0], 4), policy }
}

fn join(cluster: &mut Cluster, name: &str, has_store: bool) {
    let mut join = join_body(name, 1, &[1], both_types());
    if let CommandBody::Join { packed_journal, store, .. } = &mut join {
        (*packed_journal, *store) = (true, has_store.then(|| StoreReport { id: "a".into(), location: "/a".into() }));
    }
    cluster.plain(join);
    cluster.end_gathering();
}

#[test]
fn provenance_can_change_and_needs_the_newest_rules_a_store_and_no_older_node() {
    assert!(!apply(Some(1_000)).exists_under(Rules::V2));
    let mut cluster = Cluster::new();
    cluster.plain(CommandBody::SetRules { rules: Rules::V3 });
    join(&mut cluster, "n1", true);
    for ms in [999, u64::MAX] {
        let expected = format!("spec.provenance is {ms} ms; it must be 1s to 3650d");
        assert_eq!(refusal(cluster.plain(apply(Some(ms)))), (RefusalCode::LimitExceeded, expected));
    }
    for ms in [Some(1_000), Some(2_000), None] {
        assert!(matches!(cluster.plain(apply(ms)), Outcome::Set { .. }));
        assert_eq!(cluster.state.provenance_sets(), Vec::from_iter(ms.map(|ms| (1, ms))));
    }
    join(&mut cluster, "bare", false);
    let (code, message) = refusal(cluster.plain(apply(Some(1_000))));
    assert!(code == RefusalCode::BadRequest && message.ends_with("have none: bare"), "{message}");
    cluster.join("old", &[1]);
    let (code, message) = refusal(cluster.plain(apply(Some(1_000))));
    assert!(code == RefusalCode::UpgradeRequired && message.ends_with("waiting for old"), "{message}");
}
