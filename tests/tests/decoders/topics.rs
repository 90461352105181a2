//! The calls by which clients read durable topics.

use ringfleet_proto::control::topics::{Entry, Home, Publisher, ReadCall, ReadReply, Segment, TopicObject};

use crate::{bounded, feed, fuzz};

#[test]
fn reads_of_topics() {
    let schema = Some(crate::control::type_report());
    let publisher = Publisher { set: 1, name: "sales".to_owned(), key_texts: vec!["Zoë".to_owned()], schema };
    let seeds = [
        ReadCall { home: Home::default(), object: TopicObject::Page(3) }.encode(),
        ReadCall { home: Home::default(), object: TopicObject::Segment(Segment::default()) }.encode(),
        ReadReply::Page(vec![Entry::default(); 2]).encode(),
        [ReadReply::Segment(vec![publisher]).encode(), vec![7; 64]].concat(),
    ];
    fuzz!(|plan| {
        let bytes = feed(&seeds, plan);
        if let Some(call) = bounded(&bytes, 4096, || ReadCall::decode(&bytes)) {
            assert_eq!(ReadCall::decode(&call.encode()), Some(call));
        }
        if let Some((reply, _)) = bounded(&bytes, 4096, || ReadReply::decode(&bytes)) {
            assert_eq!(ReadReply::decode(&reply.encode()), Some((reply, &[][..])));
        }
    });
}
