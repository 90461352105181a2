//! C6 happens-before, by vector clocks: whatever happened before a handling, by however long a way, has a smaller stamp.
//!
//! The clocks exist here alone, and owe nothing to stamps. A clock counts, for each actor, how many of its handlings are in the past of an event. It
//! goes with every message: from a session to an actor, from a relay to its sink, and with a reply back into the session, whose later messages carry it
//! to other actors on other nodes. An actor keeps its clock when it moves (C2).

use std::collections::VecDeque;

use ringfleet_abi::Hlc;
use ringfleet_abi::hlc::check_ahead;

use super::Violation;
use crate::actors::{Handling, Hop, KEYS};
use crate::digest::Table;

const ACTORS: usize = 2 * KEYS as usize;

/// Handlings of each actor.
type Clock = [u32; ACTORS];

fn place(hop: Hop, key: u64) -> usize {
    key as usize * 2 + hop as usize
}

/// The clocks of one run.
#[derive(Debug, Default)]
pub struct Causes {
    actors: [Clock; ACTORS],
    /// The stamps of each actor's handlings.
    stamps: [Vec<u64>; ACTORS],
    sessions: Table<u64, Clock>,
    /// Messages of streams under way, by session and receiver: their numbers, rising, and clocks.
    told: Table<(u64, usize), VecDeque<(u64, Clock)>>,
    /// Asks under way, by session and number.
    asks: Table<(u64, u64), Clock>,
    /// Their replies, each with the stamp of its handling.
    replies: Table<(u64, u64), (Clock, u64)>,
}

impl Causes {
    /// A session tells a relay a message.
    pub fn tell(&mut self, session: u64, key: u64, seq: u64) {
        let clock = *self.sessions.entry(session).or_default();
        self.told.entry((session, place(Hop::Relay, key))).or_default().push_back((seq, clock));
    }

    /// A session asks.
    pub fn ask(&mut self, session: u64, number: u64) {
        self.asks.insert((session, number), *self.sessions.entry(session).or_default());
    }

    /// A session has its reply, when its own wall clock shows `wall_ms`. A stamp that is too far ahead of that is never merged, and so no cause.
    pub fn answer(&mut self, session: u64, number: u64, wall_ms: u64) {
        if let Some((clock, stamp)) = self.replies.remove(&(session, number))
            && check_ahead(Hlc(stamp), wall_ms).is_ok()
        {
            merge(self.sessions.entry(session).or_default(), &clock);
        }
    }

    /// A handler has run.
    ///
    /// # Errors
    /// What broke.
    pub fn handle(&mut self, handling: &Handling) -> Result<(), Violation> {
        let Handling { hop, key, handled_at, of, ask, .. } = *handling;
        let own = place(hop, key);
        let Some(brought) = self.take_message(handling) else {
            return Err(format!("C3: {hop:?} {key} handled {:?}, which was not under way", of.or(ask)));
        };
        let clock = &mut self.actors[own];
        // What its last handling knew is before that one, and of each other actor the last handling is after all earlier ones.
        for other in (0..ACTORS).filter(|other| brought[*other] > clock[*other] || *other == own) {
            let count = brought[other].max(clock[other]) as usize;
            if let Some(cause) = self.stamps[other][..count].last().filter(|cause| **cause >= handled_at) {
                let (other_hop, other_key) = ([Hop::Relay, Hop::Sink][other % 2], other / 2);
                return Err(format!(
                    "C6: happens-before: {hop:?} {key} handled at {handled_at:#x} after {other_hop:?} {other_key} had at {cause:#x}"
                ));
            }
        }
        merge(clock, &brought);
        clock[own] += 1;
        self.stamps[own].push(handled_at);
        if let Some(ask) = ask {
            self.replies.insert(ask, (*clock, handled_at));
        } else if let (Hop::Relay, Some((session, seq))) = (hop, of) {
            self.told.entry((session, place(Hop::Sink, key))).or_default().push_back((seq, *clock));
        }
        Ok(())
    }

    /// The clock of the message that was handled. Those of its stream before it were lost.
    fn take_message(&mut self, handling: &Handling) -> Option<Clock> {
        let Some((session, seq)) = handling.of else { return self.asks.remove(&handling.ask?) };
        let stream = self.told.get_mut(&(session, place(handling.hop, handling.key)))?;
        std::iter::from_fn(|| stream.pop_front()).find(|(number, _)| *number == seq).map(|(_, clock)| clock)
    }
}

fn merge(into: &mut Clock, other: &Clock) {
    into.iter_mut().zip(other).for_each(|(own, other)| *own = (*own).max(*other));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::HostId;

    /// Message `seq` of session 1 is handled at a time.
    fn told(hop: Hop, key: u64, seq: u64, ms: u64) -> Handling {
        let (host, handled_at, of) = (HostId(65), ms << 16, Some((1, seq)));
        Handling {
            hop,
            key,
            host,
            task: 1,
            sent_at: 0,
            handled_at,
            of,
            ask: None,
            relayed_at: None,
            state: Default::default(),
            step: None,
        }
    }

    /// Sink 0 answers at 1000 ms; relay 5 is told one message before the reply has come, and one after.
    fn around_a_reply(client_ms: u64, history: &[Handling]) -> Result<(), Violation> {
        let mut causes = Causes::default();
        causes.ask(1, 1);
        causes.handle(&Handling { of: None, ask: Some((1, 1)), ..told(Hop::Sink, 0, 0, 1000) })?;
        causes.tell(1, 5, 1);
        causes.answer(1, 1, client_ms);
        causes.tell(1, 5, 2);
        history.iter().try_for_each(|handling| causes.handle(handling))
    }

    #[test]
    fn what_is_concurrent_may_have_any_stamp() {
        let history = [told(Hop::Relay, 5, 1, 900), told(Hop::Relay, 5, 2, 1001), told(Hop::Sink, 5, 1, 901)];
        around_a_reply(1000, &history).unwrap();
        around_a_reply(700, &[told(Hop::Relay, 5, 2, 900)]).expect("the stamp of the reply was refused");
    }

    #[test]
    fn damaged_histories_are_flagged() {
        let damaged: [(&str, &[Handling]); 5] = [
            ("after Sink 0", &[told(Hop::Relay, 5, 2, 1000)]),
            ("after Relay 5", &[told(Hop::Relay, 5, 1, 900), told(Hop::Sink, 5, 1, 900)]),
            ("after Relay 5", &[told(Hop::Relay, 5, 1, 1100), told(Hop::Relay, 5, 2, 1050)]),
            ("not under way", &[told(Hop::Sink, 5, 1, 1100)]),
            ("not under way", &[Handling { of: None, ask: Some((1, 1)), ..told(Hop::Sink, 0, 0, 1100) }]),
        ];
        for (what, history) in damaged {
            let violation = around_a_reply(1000, history).expect_err(what);
            assert!(violation.contains(what), "{violation}");
        }
    }
}
