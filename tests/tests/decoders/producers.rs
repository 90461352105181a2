//! The frames of named producers.

use ringfleet_abi::{Epoch, ShardId};
use ringfleet_proto::producer::{Entry, Holder, Table};
use ringfleet_proto::wire::PROTOCOL_MAX;
use ringfleet_proto::wire::producers::{Marks, MarksWriter, Request, Response, Status, Verb, mark, read_mark};

use crate::{bounded, feed, fuzz};

/// The frame of protocol 9 for these partitions, positions and numbers of slots.
fn record_marks(name: &str, records: impl IntoIterator<Item = (u32, u64, u16)>) -> Vec<u8> {
    let mut frame = MarksWriter::new(9, name, 0);
    records.into_iter().for_each(|(partition, position, slots)| frame.push(partition, position, slots));
    frame.finish()
}

#[test]
fn marks_of_records_are_refused_if_empty_cut_off_or_for_more_slots_than_a_frame_has() {
    let slots = |frame: &[u8]| Marks::decode(9, frame).map(|marks| marks.map(|it| it.of_slots().count())).ok();
    let full = record_marks("a", (0..1028).map(|position| (0, position, 4)));
    assert_eq!((full.len(), slots(&full)), (9 + 16 + 4 * 1028, Some(Some(4112))));
    assert_eq!(Marks::decode(9, &full).unwrap().unwrap().marks.len(), 1028, "a node keeps one mark for each record");
    assert_eq!(slots(&full[..full.len() - 1]), None);
    assert_eq!(slots(&record_marks("a", [(0, 0, 4112), (0, 1, 1)])), None);
    assert_eq!(slots(&record_marks("a", [(0, 0, 0)])), None);
}

#[test]
fn frames_of_producers() {
    let (holder, positions) = (Holder { token: 3, session: 4 }, [(0, 5), (9, u64::MAX)].into());
    let (shard, entry) = (ShardId::default(), Entry { name: "a/b".into(), holder, positions, ..Entry::default() });
    let seeds = [
        Request { id: 1, shard, epoch: Epoch(2), verb: Verb::Advance, entry: entry.clone() }.encode(),
        Response { id: 1, shard, status: Status::More, cut: 7, entries: vec![entry, Entry::default()] }.encode(),
        [Marks::begin("a/b", 2), [mark(0, 1), mark(9, 1 << 40)].concat()].concat(),
        record_marks("a/b", [(0, 7, 3), (0, 2, 3), (0, 1 << 40, 3), (9, u64::MAX, 1)]),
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
        if let Ok(Some(Marks { name, marks, slots_each })) = bounded(&bytes, 1, || Marks::decode(PROTOCOL_MAX, &bytes))
        {
            if bytes[..2] == seeds[2][..2] {
                assert_eq!([name.as_bytes(), marks.as_flattened()].concat(), bytes[8..]);
            }
            let records = marks.iter().map(read_mark).map(|(partition, position)| (partition, position, slots_each));
            let again = record_marks(&name, records);
            assert_eq!(Marks::decode(9, &again), Ok(Some(Marks { name, marks, slots_each })));
        }
    });
}
