//! Spans: the calls about them, the replies and segments that hold them, and the header that continues a trace.

use bytemuck::bytes_of;
use ringfleet_abi::span::{SEND_HOW_SHIFT, SEND_PUBLISH, SendHead, SpanHead};
use ringfleet_actors::counter::{Add, Counter};
use ringfleet_config::traces::Span;
use ringfleet_proto::control::spans::*;

use crate::{bounded, feed, fuzz};

#[test]
fn calls_about_spans() {
    let origin = Origin { session: 1, stamp: 2 };
    let context = TraceContext { set: "a".into(), origin, parent: TraceParent { trace: origin.trace(), span: 3 } };
    let search = Search { set: "a".into(), key: 1, first: 2, last: 3, is_publish: true, with_deleted: true };
    let calls = [SpanCall::Caused(vec![origin.cause(); 3]), SpanCall::Continue(vec![context]), SpanCall::Find(search)];
    let seeds = calls.map(|call| call.encode("shop"));
    assert!(seeds.iter().all(|seed| SpanCall::decode(seed).is_some()));
    fuzz!(|plan| {
        let bytes = feed(&seeds, plan);
        if let Some((tenant, call)) = bounded(&bytes, 64, || SpanCall::decode(&bytes)) {
            assert_eq!(SpanCall::decode(&call.encode(&tenant)), Some((tenant, call)));
        }
    });
}

#[test]
fn replies_with_spans() {
    let kind = <Add as ringfleet_actor::Message>::KIND;
    let head = SpanHead {
        to_set: 1,
        kind,
        bytes: 176,
        payload_bytes: 8,
        message_bytes: 8,
        tables: 1,
        sends: 1,
        state_bytes: 16,
        ..SpanHead::default()
    };
    let send = SendHead { key: 5, detail: 6, kind, shape: SEND_PUBLISH << SEND_HOW_SHIFT | 8 };
    let records = [bytes_of(&head), &[1; 32], bytes_of(&send), &[3; 32]].concat().repeat(2);
    let ty = Some(ringfleet_node::report::type_report(ringfleet_actor::types![Counter][0]));
    let sets = vec![SpanSet { set: 1, tag: 6, name: "a".into(), ty, tables: vec!["t".into()], versions: Vec::new() }];
    let seeds = [encode_reply(Ok(&SpanBatch { sets, records, ..SpanBatch::default() }))];
    let spans = |bytes: &[u8]| decode_reply(bytes)?.ok().map(|batch| Vec::from_iter(Span::all(&batch)));
    assert_eq!(spans(&seeds[0]).unwrap()[1].message.name, "Add");
    fuzz!(|plan| {
        serde_json::to_string(&spans(&feed(&seeds, plan))).unwrap();
    });
}

#[test]
fn traceparent_headers() {
    let seeds =
        ["00", "cc"].map(|it| format!("{it}-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01").into_bytes());
    fuzz!(|plan| {
        let text = String::from_utf8_lossy(&feed(&seeds, plan)).into_owned();
        if let Some(TraceParent { trace, span }) = bounded(&[], 0, || TraceParent::sampled(&text)) {
            assert!(text[2..].starts_with(&format!("-{trace}-{span:016x}-")), "{text}");
        }
    });
}
