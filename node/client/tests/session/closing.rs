//! How a session ends.

use super::*;

#[test]
fn a_session_is_closed_when_its_last_handle_is_dropped_and_before_its_client_is() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let node = fake.node();
        let (answer, closed) = (answer(&node), Arc::new(Mutex::new(Vec::new())));
        let seen = closed.clone();
        let addr = fake.coordinator("c1", move |request| {
            if let AdminVerb::CloseSession { session } = request.verb {
                seen.lock().expect("lock").push(session);
            }
            answer(request)
        });
        let client = fake.client(vec![addr], 64);
        let session = client.session(LIMIT).await.expect("a session");
        let handle = session.clone();
        drop(session);
        handle.tell(SET, 1, TELL, &[]).await.expect("there is a handle left");
        handle.flush().await.expect("handled");
        assert!(closed.lock().expect("lock").is_empty());
        drop(handle);
        // Somebody still has this one.
        let held = client.session(LIMIT).await.expect("a session");
        let began = env.now();
        client.close(LIMIT).await;
        assert!(env.now() - began < LIMIT, "it is not waited for");
        assert_eq!(*closed.lock().expect("lock"), [SESSION.0; 2]);
        let told = held.tell(SET, 1, TELL, &[]).await;
        assert!(matches!(told, Err(TellError::Ended { .. })), "{told:?}");
    });
}
