//! A client that outlives its cluster.

use ringfleet_client::KeyType;

use super::*;

#[test]
fn a_new_session_does_not_take_a_key_type_from_a_lost_cluster() {
    run(|env| async move {
        let mut fake = Fake::new(&env);
        let node = fake.node();
        let (answer, key_type) = (answer(&node), Arc::new(Mutex::new(KeyType::Number)));
        let told = key_type.clone();
        let addr = fake.coordinator("c1", move |request| {
            if request.key_types {
                return AdminReply::KeyTypes(vec![(SET.0, *told.lock().expect("lock"))]);
            }
            answer(request)
        });
        let client = fake.client(vec![addr], 64);
        let session = client.session(LIMIT).await.expect("a session");
        assert_eq!(session.key_type(SET, LIMIT).await.expect("a key type"), KeyType::Number);
        // In the restored cluster, another set has that id.
        *key_type.lock().expect("lock") = KeyType::Text;
        let session = client.session(LIMIT).await.expect("a session");
        assert_eq!(session.key_type(SET, LIMIT).await.expect("a key type"), KeyType::Text);
    });
}
