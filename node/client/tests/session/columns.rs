//! Calls with columns, and the sorted path of `tell_many`.

use ringfleet_actor::prelude::*;
use ringfleet_client::ColumnsError;

use super::batches::start;
use super::*;

#[message]
pub struct Reading {
    value: u64,
}

#[actor(name = "thing")]
#[derive(Default)]
pub struct Thing {
    last: u64,
}

#[handlers]
impl Thing {
    fn on_reading(&mut self, m: &Reading, _ctx: &mut Ctx) {
        self.last = m.value;
    }
}

fn columns(values: std::ops::Range<u64>) -> (Vec<u64>, Vec<Reading>) {
    values.map(|value| (value * 251 % 1000, Reading { value })).unzip()
}

/// The values that the node has handled, which must have reached their keys in order.
fn handled(node: &FakeNode) -> Vec<u64> {
    let (mut last, mut values) = (HashMap::new(), Vec::new());
    for tell in node.handled.lock().expect("lock").iter() {
        let value = Reading::from_envelope(tell).expect("a reading").value;
        assert_eq!((tell.to_key, tell.from_key >> 32), (value * 251 % 1000, SESSION.0.into()));
        assert!(last.insert(tell.to_key, value) < Some(value), "C3: {value} is out of order");
        values.push(value);
    }
    values.sort_unstable();
    values
}

#[test]
fn columns_and_single_tells_keep_their_order_through_refusals_and_a_broken_link() {
    run(|env| async move {
        let (_fake, node, _client, session) = start(&env, 3_000).await;
        node.drop_links_at.store(2_500, Ordering::SeqCst);
        node.prefix.store(300, Ordering::SeqCst);
        for first in (0..20_000).step_by(5_000) {
            let (keys, readings) = columns(first..first + 5_000);
            session.tell_columns::<Thing, _>("things", &keys[..3_990], &readings[..3_990]).await.expect("taken");
            let payloads: Vec<_> = readings.iter().map(|reading| reading.value.to_le_bytes()).collect();
            let tell = |row: usize| Tell { set: SET, key: keys[row], kind: Reading::KIND, payload: &payloads[row] };
            for rows in [3_990..4_000, 4_000..5_000] {
                session.tell_many(&rows.map(tell).collect::<Vec<_>>()).await.expect("taken");
            }
        }
        session.flush().await.expect("all are handled");
        assert!(handled(&node).into_iter().eq(0..20_000) && node.links.load(Ordering::SeqCst) > 1);
    });
}

#[test]
fn short_batches_keep_their_order_and_their_shape_among_other_messages() {
    run(|env| async move {
        let (_fake, node, _client, session) = start(&env, 3_000).await;
        let (keys, readings) = columns(0..9_000);
        let mut row = 0;
        // Two batches share their columns, unless a single tell or another kind comes between them.
        for (turn, rows) in [20, 25, 1, 17, 300, 3, 16].into_iter().cycle().enumerate() {
            let batch = row..keys.len().min(row + rows);
            if batch.is_empty() {
                break;
            }
            row = batch.end;
            session.tell_columns::<Thing, _>("things", &keys[batch.clone()], &readings[batch]).await.expect("taken");
            if turn % 5 == 0 {
                let other = Tell { set: SET, key: 7, kind: Reading::KIND + 1, payload: &[9; 8] };
                session.tell_many(&[other; 16]).await.expect("taken");
            }
        }
        session.flush().await.expect("all are handled");
        node.handled.lock().expect("lock").retain(|tell| (tell.kind, tell.payload()) != (Reading::KIND + 1, &[9; 8]));
        assert!(handled(&node).into_iter().eq(0..9_000));
    });
}

#[test]
fn a_bad_row_is_named_and_exactly_those_before_it_are_sent() {
    run(|env| async move {
        let (_fake, node, _client, session) = start(&env, 3_000).await;
        let (mut keys, readings) = columns(0..500);
        keys[321] = 1000;
        let refused = session.tell_columns::<Thing, _>("things", &keys, &readings).await;
        assert!(matches!(refused, Err(ColumnsError::Refused { row: 321, error: TellError::NoSuchKey { .. }, .. })));
        let uneven = session.tell_columns::<Thing, _>("things", &keys[1..], &readings).await;
        assert!(matches!(uneven, Err(ColumnsError::Lengths { keys: 499, messages: 500, .. })));
        session.tell_columns::<Thing, Reading>("things", &[], &[]).await.expect("nothing to do");
        session.flush().await.expect("all are handled");
        assert!(handled(&node).into_iter().eq(0..321));
    });
}

#[test]
fn each_row_of_asked_columns_gets_its_own_end() {
    run(|env| async move {
        let (_fake, _node, _client, session) = start(&env, 700).await;
        let (mut keys, readings) = columns(0..5_000);
        keys[77] = 1000;
        let replies = session.ask_columns::<Thing, _>("things", &keys, &readings, LIMIT).await.expect("asked");
        let values = replies.iter().map(|reply| Some(reply.ok()?.message::<Reading>()?.value));
        assert!(values.eq((0..5_000).map(|value| (value != 77).then_some(value))));
    });
}

/// An ask with a reading is answered with the same.
pub fn echoes(message: &Envelope) -> bool {
    message.kind == Reading::KIND && message.flags().has(Flags::ASK)
}
