//! The frames of named producers.

use ringfleet_abi::{Epoch, ShardId};
use ringfleet_proto::producer::{Entry, Holder, Table};
use ringfleet_proto::wire::PROTOCOL_MAX;
use ringfleet_proto::wire::producers::{Marks, Request, Response, Status, Verb, mark};

use crate::{bounded, feed, fuzz};

#[test]
fn frames_of_producers() {
    let (holder, positions) = (Holder { token: 3, session: 4 }, [(0, 5), (9, u64::MAX)].into());
    let (shard, entry) = (ShardId::default(), Entry { name: "a/b".into(), holder, positions, ..Entry::default() });
    let seeds = [
        Request { id: 1, shard, epoch: Epoch(2), verb: Verb::Advance, entry: entry.clone() }.encode(),
        Response { id: 1, shard, status: Status::More, cut: 7, entries: vec![entry, Entry::default()] }.encode(),
        [Marks::begin("a/b", 2), [mark(0, 1), mark(9, 1 << 40)].concat()].concat(),
    ];
    assert!(Request::decode(4, &seeds[0]).is_err());
    assert!(Response::decode(4, &seeds[1]).is_err() && Marks::decode(4, &seeds[2]).is_err());
    fuzz!(|plan| {
        let bytes = feed(&seeds, plan);
        if let Ok(Some(request)) = bounded(&bytes, 64, || Request::decode(PROTOCOL_MAX, &bytes)) {
            assert_eq!(Request::decode(PROTOCOL_MAX, &request.encode()), Ok(Some(request)));
        }
        if let Ok(Some(response)) = bounded(&bytes, 64, || Response::decode(PROTOCOL_MAX, &bytes)) {
            let table: Table = response.entries.iter().collect();
            assert!(table.entries().iter().all(Entry::is_valid));
            assert_eq!(Response::decode(PROTOCOL_MAX, &response.encode()), Ok(Some(response)));
        }
        if let Ok(Some(Marks { name, marks })) = bounded(&bytes, 1, || Marks::decode(PROTOCOL_MAX, &bytes)) {
            assert_eq!([name.as_bytes(), marks.as_flattened()].concat(), bytes[8..]);
        }
    });
}
