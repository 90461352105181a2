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

#[test]
fn a_dropped_session_delivers_what_it_has_taken() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let node = fake.node();
        let addr = fake.coordinator("c1", answer(&node));
        let client = fake.client(vec![addr], 1024);
        let tells: Vec<_> = (0..500).map(|key| Tell { set: SET, key, kind: TELL, payload: &[] }).collect();
        // One by one, and sorted into runs.
        for batch in [1, 500] {
            node.filters.lock().expect("lock").clear();
            node.busy.store(true, Ordering::SeqCst);
            let (session, before) = (client.session(LIMIT).await.expect("a session"), node.count());
            for tells in tells.chunks(batch) {
                session.tell_many(tells).await.expect("taken");
            }
            drop(session);
            node.busy.store(false, Ordering::SeqCst);
            until(&env, "every tell to be handled", || node.count() == before + 500).await;
        }
    });
}

/// The test starts itself again as the program, with what it is to do in a variable.
#[test]
fn a_program_that_exits_with_unflushed_tells_says_how_many() {
    const VARIABLE: &str = "RINGFLEET_TEST_EXIT";
    if let Ok(how) = std::env::var(VARIABLE) {
        return run(|env| async move {
            let mut fake = Fake::new(&env);
            let node = fake.node();
            let addr = fake.coordinator("c1", answer(&node));
            let session = fake.client(vec![addr], 64).session(LIMIT).await.expect("a session");
            session.tell(SET, 0, TELL, &[]).await.expect("taken");
            session.flush().await.expect("handled");
            node.busy.store(how != "flushed", Ordering::SeqCst);
            for key in 1..=3 {
                session.tell(SET, key, TELL, &[]).await.expect("taken");
            }
            if how == "flushed" {
                session.flush().await.expect("handled");
            }
        });
    }
    let stderr = |how| {
        let mut program = std::process::Command::new(std::env::current_exe().expect("its own path"));
        program.args(["--exact", "closing::a_program_that_exits_with_unflushed_tells_says_how_many"]);
        let output = program.env(VARIABLE, how).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).expect("text")
    };
    let said = stderr("unflushed");
    assert!(said.contains("without a flush, and 3 of its 4 messages may not have been handled"), "{said}");
    assert_eq!(stderr("flushed"), "");
}
