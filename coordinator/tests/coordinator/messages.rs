//! Messages of the Raft group as bytes.

use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::vote::RaftLeaderId;
use ringfleet_abi::hash::mix64;
use ringfleet_coordinator::raft::inside::{Entry, LogId, Record, Vote};
use ringfleet_coordinator::raft::{Introduction, Letter, RaftReply, RaftRequest, decode, encode, is_raft};
use ringfleet_coordinator_core::{Command, CommandBody};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// What stands before the body.
const HEADER_BYTES: usize = 8;

fn append() -> Letter {
    let vote = Vote::new_committed(3, 1);
    let id = |index| LogId::new(vote.leader_id.to_committed(), index);
    let record =
        Record::new(Command::operation(7, CommandBody::DeleteSet { set: "a".into() }).to_bytes().unwrap()).unwrap();
    let entries = vec![Entry::new_normal(id(5), record), Entry::new_blank(id(6))];
    let leader_commit = Some(id(4));
    let request = RaftRequest::Append(AppendEntriesRequest { vote, prev_log_id: Some(id(4)), entries, leader_commit });
    Letter { to: 9, request }
}

#[test]
fn messages_come_back_as_they_went() {
    let bytes = encode(&append()).unwrap();
    assert!(is_raft(&bytes));
    let back: Letter = decode(&bytes).unwrap();
    assert_eq!(encode(&back).unwrap(), bytes);
    let Letter { to: 9, request: RaftRequest::Append(back) } = back else { panic!() };
    assert_eq!(back.entries.len(), 2);
}

#[test]
fn wrong_headers_and_damaged_bodies_are_errors_and_never_panics() {
    let good = encode(&append()).unwrap();
    assert!(decode::<Letter>(&good[..5]).unwrap_err().contains("truncated"));
    let mut other = good.clone();
    other[4] = 9;
    assert!(decode::<Letter>(&other).unwrap_err().contains("version 9"));
    assert!(decode::<Letter>(b"RFC1____").unwrap_err().contains("not a Raft message"));
    for seed in ringfleet_seed::seeds(20_000) {
        let mut bytes = good.clone();
        let at = 8 + (mix64(seed) as usize) % (bytes.len() - 8);
        bytes[at] = mix64(!seed) as u8;
        let _ = decode::<Letter>(&bytes);
        let _ = decode::<RaftReply>(&bytes);
        let _ = decode::<Letter>(&bytes[..at]);
    }
}

/// A fuzz target, like those of `tests/tests/decoders`: pairs of a place and a byte are put into a message; then bytes as they come.
#[test]
fn whatever_is_read_can_be_written_and_read_again() {
    fn check<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
        let Ok(message) = decode::<T>(bytes) else { return };
        let written = encode(&message).expect("what was read can be written");
        let read: T = decode(&written).expect("what was written can be read");
        assert_eq!(encode(&read).expect("again"), written);
    }
    let vote = Vote::new(3, 1);
    let ask = Letter { to: 9, request: RaftRequest::Vote(VoteRequest::new(vote, None).into()) };
    let reply =
        RaftReply::Pong(Introduction { name: "c1".into(), members: vec![(1, "c1".into())], ..Introduction::default() });
    let letters = [append(), ask].map(|letter| encode(&letter).expect("plain data"));
    assert!(letters.iter().all(|letter| decode::<Letter>(letter).is_ok()), "what is damaged below is a letter");
    let [first, second] = letters;
    let seeds = [first, second, encode(&reply).expect("plain data")];
    assert!(decode::<RaftReply>(&seeds[2]).is_ok(), "and a reply");
    ringfleet_seed::fuzz!(inputs: 20_000, max_len: 256, |plan| {
        for seed in &seeds {
            let mut bytes = seed.clone();
            for &[at, byte] in plan.as_chunks().0 {
                let at = HEADER_BYTES + usize::from(at) % (bytes.len() - HEADER_BYTES);
                bytes[at] = byte;
            }
            check::<Letter>(&bytes);
            check::<RaftReply>(&bytes);
        }
        let raw = [&seeds[0][..HEADER_BYTES], plan].concat();
        check::<Letter>(&raw);
        check::<RaftReply>(&raw);
    });
}
