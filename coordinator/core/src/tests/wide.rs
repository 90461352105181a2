//! Wide actor types: when a node's are known, and what their sets need.

use ringfleet_control::{Keys, RefusalCode, TypeReport};

use super::helpers::{Cluster, both_types, document, join_body, refusal, report};
use crate::{CommandBody, Outcome, Rules};

fn join(cluster: &mut Cluster, name: &str, state_bytes: u32) -> Outcome {
    let mut join = join_body(name, 1, &[1], both_types());
    if let CommandBody::Join { packed_journal, wide_types, .. } = &mut join {
        *packed_journal = true;
        wide_types.push(TypeReport { width: "block".into(), state_bytes, ..report("tile", 1, 2) });
    }
    let outcome = cluster.plain(join);
    cluster.end_gathering();
    outcome
}

#[test]
fn a_wide_set_needs_the_newest_rules_dense_keys_and_no_older_node() {
    let mut tiles = document("tiles", "tile", 2);
    let mut cluster = Cluster::new();
    cluster.plain(CommandBody::SetRules { rules: Rules::V2 });
    let Outcome::Joined { incarnation, .. } = join(&mut cluster, "early", 1 << 20) else { panic!("not joined") };
    assert_eq!(refusal(cluster.apply(tiles.clone())).0, RefusalCode::UnknownType);

    cluster.plain(CommandBody::SetRules { rules: Rules::V3 });
    assert_eq!(refusal(join(&mut cluster, "huge", (1 << 20) + 16)).0, RefusalCode::LimitExceeded);
    join(&mut cluster, "new", 1 << 20);
    let (code, message) = refusal(cluster.apply(tiles.clone()));
    assert!(code == RefusalCode::BadRequest && message.ends_with("set spec.keys to dense"), "{message}");
    tiles.spec.keys = Keys::Dense { count: 4 };
    let (code, message) = refusal(cluster.apply(tiles.clone()));
    assert!(code == RefusalCode::UpgradeRequired && message.ends_with("waiting for early"), "{message}");

    cluster.plain(CommandBody::Leave { incarnation });
    cluster.create(tiles);
    let (code, message) = refusal(cluster.plain(join_body("old", 1, &[1], both_types())));
    assert!(code == RefusalCode::UpgradeRequired && message.starts_with("set `tiles` has wide actors"), "{message}");
}
