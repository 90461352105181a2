//! Batched asks.

use ringfleet_client::{Replies, Session};

use super::*;

pub(crate) async fn start(env: &Env, window: usize) -> (Fake, Arc<FakeNode>, Client, Session) {
    let mut fake = Fake::new(env);
    let node = fake.node();
    let addr = fake.coordinator("c1", answer(&node));
    let client = fake.client(vec![addr], window);
    let session = client.session(LIMIT).await.expect("a session");
    (fake, node, client, session)
}

fn ask(key: u64, kind: u16, payload: &[u8]) -> Tell<'_> {
    Tell { set: SET, key, kind, payload }
}

fn ends(replies: &Replies) -> Vec<Result<&[u8], AskError>> {
    replies.iter().map(|end| end.map(|reply| reply.payload).map_err(Clone::clone)).collect()
}

#[test]
fn batches_larger_than_the_window_are_answered_in_the_order_asked() {
    run(|env| async move {
        let (_fake, node, _client, session) = start(&env, 700).await;
        let payloads: Vec<[u8; 8]> = (0..10_000_u64).map(u64::to_le_bytes).collect();
        let asks: Vec<_> = payloads.iter().zip(0..).map(|(payload, at)| ask(at * 251 % 1000, ECHO, payload)).collect();
        let (first, second, single) = tokio::join!(
            session.ask_many(&asks[..5000], LIMIT),
            session.ask_many(&asks[5000..], LIMIT),
            session.ask(SET, 1, ECHO, b"single", LIMIT),
        );
        assert!([ends(&first), ends(&second)].concat().into_iter().eq(payloads.iter().map(|sent| Ok(&sent[..]))));
        assert_eq!(
            (first.len(), first.get(5000), first.get(0).map(|end| end.map(|reply| reply.kind))),
            (5000, None, Some(Ok(ECHO)))
        );
        assert_eq!((single.expect("an answer").payload(), node.count()), (&b"single"[..], 10_001));
        assert!(session.ask_many(&[], LIMIT).await.is_empty());
    });
}

#[test]
fn each_ask_of_a_batch_ends_in_its_own_way() {
    run(|env| async move {
        let (_fake, _node, _client, session) = start(&env, 64).await;
        session.ask(SET, 1, ECHO, &[], LIMIT).await.expect("the link is up");
        let asks = [
            ask(1000, ECHO, b""),
            ask(1, ECHO, b"first"),
            ask(2, SILENT, b""),
            ask(3, ECHO, &[0; 66_049]),
            ask(900, FAILED_BEFORE, b""),
            ask(5, ECHO, b"last"),
            ask(4, FAULTY, b""),
        ];
        let replies = session.ask_many(&asks, Duration::from_secs(3)).await;
        let not_sent = |error| Err(AskError::Refused(RefusedReason::NotSent(error)));
        let expected = [
            not_sent(TellError::NoSuchKey { set: SET, key: 1000 }),
            Ok(&b"first"[..]),
            Err(AskError::Unknown(UnknownReason::Deadline)),
            not_sent(TellError::PayloadLength { bytes: 66_049 }),
            Err(AskError::Refused(RefusedReason::Verdict(Verdict::ActorFailed))),
            Ok(&b"last"[..]),
        ];
        assert_eq!(ends(&replies)[..6], expected);
        assert!(matches!(replies.get(6), Some(Err(AskError::Failed { verdict: Verdict::HandlerFailed, .. }))));
        let nowhere = Tell { set: SetId(9), ..asks[1] };
        let replies = session.ask_many(&[nowhere], Duration::from_millis(20)).await;
        assert_eq!(ends(&replies), [not_sent(TellError::NoSuchSet { set: SetId(9) })]);
    });
}

#[test]
fn batches_that_no_node_took_are_taken_back_and_nothing_else_is() {
    run(|env| async move {
        let (_fake, node, _client, session) = start(&env, 1 << 16).await;
        node.busy.store(true, Ordering::SeqCst);
        let keys = [1, 900, 1, 1, 900];
        // Long ones take several slots, so what is behind them moves up by more than one.
        let [early, late] = [&[1; 100][..], &[2][..]].map(|payload| keys.map(|key| ask(key, SILENT, payload)));
        let kept = keys.map(|key| ask(key, ECHO, b"kept"));
        let mut early = Box::pin(session.ask_many(&early, LIMIT));
        let mut kept = Box::pin(session.ask_many(&kept, LIMIT));
        let mut late = Box::pin(session.ask_many(&late, LIMIT));
        for batch in [&mut early, &mut kept, &mut late] {
            env.timeout(Duration::ZERO, batch).await.expect_err("nothing is answered");
        }
        session.tell(SET, 1, TELL, b"after").await.expect("taken");
        // An ask is in doubt while it is on its way, which is rare once the backoff has grown.
        for (batch, left) in [(early, 11), (late, 6)] {
            let retries = session.counters().busy_retries.max(10);
            until(&env, "the node refuses them", || session.counters().busy_retries >= retries + 2).await;
            drop(batch);
            until(&env, "the batch is taken back", || session.counters().outstanding() == left).await;
        }
        node.busy.store(false, Ordering::SeqCst);
        assert_eq!(ends(&kept.await), [const { Ok(b"kept".as_slice()) }; 5]);
        session.flush().await.expect("handled");
        let handled = node.handled.lock().expect("lock");
        let at_1: Vec<_> = handled.iter().filter(|slot| slot.to_key == 1).map(Envelope::payload).collect();
        assert_eq!((at_1, handled.len()), (vec![&b"kept"[..], b"kept", b"kept", b"after"], 6));
    });
}

#[test]
fn a_batch_ends_by_its_deadline_and_with_its_session() {
    run(|env| async move {
        let (_fake, node, client, session) = start(&env, 2).await;
        let asks = [ask(1, ECHO, b"answered"), ask(1, SILENT, b"")];
        let close = async {
            until(&env, "both are handled", || session.counters().acked == 2).await;
            session.ask(SET, 1, ECHO, &[], LIMIT).await.expect("an answer behind the batch's");
            node.frozen.store(true, Ordering::SeqCst);
            let full = session.ask_many(&[asks[0]; 3], Duration::from_millis(100)).await;
            assert_eq!(full.get(2), Some(Err(&AskError::Refused(RefusedReason::Deadline))), "it found no room");
            assert!(full.iter().all(|end| end.is_err()));
            client.close(LIMIT).await;
        };
        let (replies, ()) = tokio::join!(session.ask_many(&asks, LIMIT), close);
        let ended = AskError::Unknown(UnknownReason::Ended("its client was closed".to_owned()));
        assert_eq!(ends(&replies), [Ok(&b"answered"[..]), Err(ended)]);
    });
}
