//! Reads the event time of a record that gives no message, because a route drops it or it is a dead letter.
//!
//! Without that time, a partition that is busy with such records would look idle, and its next row could be late.

use rdkafka::Message;
use ringfleet_records::{Rows, TimeField};

use super::decode::Decoder;
use super::target::Target;
use super::writers::Questions;
use crate::failure::Outcome;
use crate::manifest::Source;

/// It has a decoder for each route with an event time, which reads nothing else.
pub(super) struct Clock(Vec<(Decoder, TimeField)>);

impl Clock {
    /// `fields` has the time of each target, and is empty without event time.
    pub(super) fn new(
        spec: &Source,
        targets: &[Target],
        fields: &[Option<TimeField>],
        questions: &Questions,
    ) -> Outcome<Self> {
        let timed = targets.iter().zip(fields).filter_map(|(target, field)| Some((target, (*field)?)));
        let decoders = timed.map(|(target, field)| Ok((Decoder::of_time(spec, target, field, questions)?, field)));
        decoders.collect::<Outcome<_>>().map(Self)
    }

    /// The time that the first route finds which finds one.
    pub(super) fn read(&mut self, record: &impl Message) -> Option<u64> {
        self.0.iter_mut().find_map(|(decoder, field)| {
            let mut rows = Rows::new();
            decoder.decode(None, record.payload(), &mut rows).ok()?;
            decoder.stamp(|| record.timestamp().to_millis(), &mut rows, 0).ok()?;
            rows.iter().last().map(|(_, payload)| field.read(payload))
        })
    }
}
