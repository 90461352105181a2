//! The log of a live topic after its publisher is deleted (C11).

use super::*;
use crate::effects::Effects;
use crate::topics::Topics;

#[test]
fn only_earlier_subscribers_read_what_a_deleted_set_has_published() {
    let (mut topics, tag, view) = (Topics::default(), (7, 1), view());
    let from = ActorId::new(view.sets[0].set_id(), 1);
    let message = [Envelope::new(from, from, 1, Flags::NONE, &[]).unwrap()];
    let sent_to = |topics: &mut Topics, session| {
        let before = topics.stats().sent;
        assert!(topics.subscribe((SessionId(session), 0), (LINK, 4), tag, true, Some((0, 0))));
        topics.advance(0, 1 << 20, &mut Effects::default());
        topics.stats().sent - before
    };
    topics.handle_view(0, &view, 1);
    topics.publish(tag, &message);
    assert_eq!(sent_to(&mut topics, 1), 1);
    topics.handle_view(0, &NodeView { sets: Vec::new(), ..view }, 1);
    assert_eq!([1, 2].map(|session| sent_to(&mut topics, session)), [1, 0]);
}
