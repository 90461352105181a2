//! Many concurrent calls of one client.

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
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

#[test]
fn concurrent_lookups_of_a_deleted_set_share_their_miss() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let (addr, lookups) = coordinator(&mut fake);
        let client = fake.client(vec![addr], 64);
        for answer in join_all((0..CALLERS).map(|_| client.key_type(SetId(9), LIMIT))).await {
            assert!(matches!(&answer, Err(CallError::Refused(it)) if it.code == RefusalCode::UnknownSet), "{answer:?}");
        }
        // The first began before the other calls, so it might have missed a new set.
        assert_eq!(lookups.load(Ordering::SeqCst), 2);
    });
}

#[test]
fn a_leader_without_key_types_gives_each_of_several_sets_numbers() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let addr = fake.coordinator("c1", |_| AdminReply::Answer(AdminAnswer::Types(Vec::new())));
        let client = fake.client(vec![addr], 64);
        for answer in join_all((1..5).map(|set| client.key_type(SetId(set), LIMIT))).await {
            assert_eq!(answer.expect("a key type"), KeyType::Number);
        }
    });
}

/// A client whose dials take 300 ms.
fn distant_client(fake: &mut Fake) -> Client {
    let (addr, _) = coordinator(fake);
    let net = Arc::new(SlowNames { env: fake.env.clone(), takes: Duration::from_millis(300) });
    fake.env = Env::new(EnvParts { net, ..fake.env.parts().clone() });
    fake.client(vec![addr], 64)
}

#[test]
fn the_timeout_of_a_hurried_dial_is_not_shared_with_a_patient_call() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let client = distant_client(&mut fake);
        let call = |limit_ms| client.directory(Duration::from_millis(limit_ms));
        let (hurried, patient) = join(call(100), call(440)).await;
        assert!(hurried.is_err());
        patient.expect("a directory");
    });
}

#[test]
fn a_dial_that_failed_before_a_call_began_is_not_shared_with_it() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let client = distant_client(&mut fake);
        let call = |limit_ms| Box::pin(client.directory(Duration::from_millis(limit_ms)));
        let (mut failing, mut queued) = (call(200), call(200));
        assert!((&mut failing).now_or_never().is_none() && (&mut queued).now_or_never().is_none());
        assert!(failing.await.is_err());
        env.sleep(Duration::from_millis(1)).await;
        let (late, ()) = join(call(340), async { drop(queued) }).await;
        late.expect("a directory");
    });
}
