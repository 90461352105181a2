//! Many concurrent calls of one client.

use futures_util::FutureExt;
use futures_util::future::join_all;
use ringfleet_client::KeyType;
use ringfleet_proto::control::{TypeInfo, TypeReport};

use super::*;

const CALLERS: usize = 500;

/// A coordinator, and the number of its lookups of actor types and key types.
fn coordinator(fake: &mut Fake) -> (String, Arc<AtomicU64>) {
    let (answer, lookups) = (answer(&fake.node()), Arc::new(AtomicU64::new(0)));
    let counted = lookups.clone();
    let addr = fake.coordinator("c1", move |request| {
        if !matches!(request.verb, AdminVerb::Types) {
            return answer(request);
        }
        counted.fetch_add(1, Ordering::SeqCst);
        if request.key_types {
            return AdminReply::KeyTypes(vec![(SET.0, KeyType::Text)]);
        }
        let report = TypeReport { name: "thing".to_owned(), code_hash: 1, ..TypeReport::default() };
        AdminReply::Answer(AdminAnswer::Types(vec![TypeInfo { report, nodes: Vec::new() }]))
    });
    (addr, lookups)
}

#[test]
fn concurrent_calls_share_one_dial() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let (addr, _) = coordinator(&mut fake);
        let client = fake.client(vec![addr], 64);
        let answers = join_all((0..CALLERS).map(|_| client.directory(LIMIT))).await;
        assert!(answers.iter().all(Result::is_ok));
        assert_eq!(fake.dials.load(Ordering::SeqCst), 1);
    });
}

#[test]
fn concurrent_first_uses_of_a_set_share_their_lookups() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let (addr, lookups) = coordinator(&mut fake);
        let session = fake.client(vec![addr], 64).session(LIMIT).await.expect("a session");
        join_all((0..CALLERS).map(|_| async {
            assert_eq!(session.actor_type(SET, LIMIT).await.expect("a type").name, "thing");
            assert_eq!(session.key_type(SET, LIMIT).await.expect("a key type"), KeyType::Text);
        }))
        .await;
        assert_eq!(lookups.load(Ordering::SeqCst), 2);
    });
}

#[test]
fn a_call_that_is_not_polled_keeps_no_other_from_its_dial_or_lookup() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let (addr, _) = coordinator(&mut fake);
        let client = fake.client(vec![addr], 64);
        let mut parked = Box::pin(client.key_type(SET, LIMIT));
        assert!((&mut parked).now_or_never().is_none());
        assert_eq!(client.key_type(SET, LIMIT).await.expect("a key type"), KeyType::Text);
    });
}
