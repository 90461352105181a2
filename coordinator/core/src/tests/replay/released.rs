//! Logs that releases wrote lead to the states that those reached (C1).
//!
//! Unlike the digests, these fixtures depend neither on what a leader proposes nor on today's encoding, so they never change.

use super::difference;
use crate::{ClusterState, Command, Rules};
use ringfleet_control::encoding::from_cbor;
use std::io::Read;

const LOGS: [(Rules, &[u8]); 6] = [
    (Rules::V4, include_bytes!("../../../../../tests/fixtures/3a53b0fc/histories/400.log.gz")),
    (Rules::V4, include_bytes!("../../../../../tests/fixtures/3a53b0fc/histories/401.log.gz")),
    (Rules::V4, include_bytes!("../../../../../tests/fixtures/3a53b0fc/histories/402.log.gz")),
    (Rules::V5, include_bytes!("../../../../../tests/fixtures/0e6b4bd0/histories/801.log.gz")),
    (Rules::V5, include_bytes!("../../../../../tests/fixtures/0e6b4bd0/histories/802.log.gz")),
    (Rules::V5, include_bytes!("../../../../../tests/fixtures/0e6b4bd0/histories/803.log.gz")),
];

/// Applies a log except for the record `skipped`. Returns the rules of its last snapshot, or where the state differs from a snapshot.
fn replay(compressed: &[u8], skipped: Option<u64>) -> Result<Rules, String> {
    let mut log = Vec::new();
    flate2::read::GzDecoder::new(compressed).read_to_end(&mut log).unwrap();
    let (mut rest, mut state, mut index, mut rules) = (&log[..], ClusterState::default(), 0, Rules::V1);
    // Each entry has a letter and its length. It is a command, a change of the Raft membership, or a snapshot.
    while let Some((&[letter, length @ ..], after)) = rest.split_first_chunk::<5>() {
        let entry;
        (entry, rest) = after.split_at(u32::from_le_bytes(length) as usize);
        match letter {
            b'C' => {
                index += 1;
                if skipped != Some(index) {
                    state.apply(index, &Command::from_bytes(entry).unwrap());
                }
            }
            b'M' => state.set_coordinators(index, from_cbor(entry).unwrap()),
            _ => {
                let released = ClusterState::from_snapshot(entry).unwrap();
                if released != state {
                    return Err(format!("after record {index}, the release had:\n{}", difference(&released, &state)));
                }
                rules = released.rules();
            }
        }
    }
    Ok(rules)
}

#[test]
fn released_logs_lead_to_the_released_states() {
    for (newest, log) in LOGS {
        match replay(log, None) {
            Ok(rules) => assert_eq!(rules, newest),
            Err(difference) => panic!("C1: keep this behaviour, and put the new one behind new rules; {difference}"),
        }
    }
}

#[test]
fn contrast_one_lost_record_leads_to_another_state() {
    assert!(replay(LOGS[0].1, Some(1)).unwrap_err().starts_with("after record 500"));
}
