//! Reads a topic's objects through one node, and goes on with another if that fails.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::hash::fnv1a64;
use ringfleet_abi::slots::Assembler;
use ringfleet_abi::{Envelope, SetId};
use ringfleet_link::{Alpn, Connection, Expect, Role};
use ringfleet_proto::control::MemberView;
use ringfleet_proto::control::topics::{Entry, Home, Publisher, ReadCall, ReadReply, SEGMENT_SLOTS_MAX, TopicObject};
use ringfleet_proto::wire::streams::slots;
use ringfleet_runs::{Column, Forms, Part, Queue};

use super::{Origin, Record};
use crate::client::Client;

const DIAL_LIMIT: Duration = Duration::from_secs(2);
/// Slots that stay in the first-level cache.
const EXPANDED_AT_ONCE: usize = 128;

/// Why an object was not read.
#[derive(Debug)]
pub(super) enum Miss {
    /// It is missing or corrupt. With the offset that follows it, if that is known.
    Damaged(String, Option<u64>),
    /// Another node may succeed.
    Failed(String),
}

/// A connection to a node.
#[derive(Debug)]
pub(super) struct Node {
    name: String,
    connection: Connection,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.connection.close(ringfleet_link::code::NORMAL, "the reader is done");
    }
}

impl Node {
    pub(super) async fn connect(client: &Client, member: MemberView) -> Result<Self, Miss> {
        let expect = Expect::named(Role::Node, &member.name);
        match client.endpoint().connect_to(&member.data_addr, Alpn::Control, expect, DIAL_LIMIT).await {
            Ok(connection) => Ok(Self { name: member.name, connection }),
            Err(error) => Err(Miss::Failed(format!("node {}: {error}", member.name))),
        }
    }

    fn failed(&self, reason: impl std::fmt::Display) -> Miss {
        Miss::Failed(format!("node {}: {reason}", self.name).replace(char::is_control, " "))
    }

    /// Gives `take` a reply that has the object.
    async fn call<T>(
        &self,
        call: ReadCall,
        timeout: Duration,
        take: impl FnOnce(ReadReply, &[u8]) -> Option<T>,
    ) -> Result<T, Miss> {
        let reply = self.connection.call(call.encode(), timeout).await.map_err(|error| self.failed(error))?;
        let taken = match ReadReply::decode(&reply) {
            Some((ReadReply::Damaged(reason), _)) => {
                return Err(Miss::Damaged(reason.replace(char::is_control, " "), None));
            }
            Some((ReadReply::Failed(reason), _)) => return Err(self.failed(reason)),
            reply => reply.and_then(|(reply, envelopes)| take(reply, envelopes)),
        };
        taken.ok_or_else(|| self.failed("its reply is malformed"))
    }

    /// The entries of a page; at least one.
    pub(super) async fn page(&self, home: &Home, page: u64, timeout: Duration) -> Result<Vec<Entry>, Miss> {
        let take = |reply, _: &[u8]| match reply {
            ReadReply::Page(entries) if !entries.is_empty() => Some(entries),
            _ => None,
        };
        self.call(ReadCall { home: home.clone(), object: TopicObject::Page(page), is_packed: false }, timeout, take)
            .await
    }

    pub(super) async fn segment(&self, home: &Home, entry: Entry, timeout: Duration) -> Result<Vec<Record>, Miss> {
        let take = |reply, mut body: &[u8]| match reply {
            ReadReply::Segment(publishers) => records(entry, publishers, &Queue::from_iter(slots(body))),
            ReadReply::PackedSegment(publishers, count) if count as usize <= SEGMENT_SLOTS_MAX => {
                let messages = Queue::read_blocks(&mut body, count as usize, Forms::Long)?;
                records(entry, publishers, &messages)
            }
            _ => None,
        };
        let call = ReadCall { home: home.clone(), object: TopicObject::Segment(entry.segment), is_packed: true };
        self.call(call, timeout, take).await.map_err(|miss| match miss {
            Miss::Damaged(reason, _) => Miss::Damaged(reason, Some(entry.end())),
            failed => failed,
        })
    }
}

/// `None` unless the slots are as many messages as the entry says.
fn records(entry: Entry, publishers: Vec<Publisher>, messages: &Queue) -> Option<Vec<Record>> {
    let mut sets = BTreeMap::<u16, (Arc<str>, HashMap<u64, Arc<str>>, Arc<Origin>)>::new();
    for Publisher { set, name, key_texts, schema } in publishers {
        let origin = Arc::new(Origin { set: SetId(set), has_texts: !key_texts.is_empty(), schema });
        let texts = key_texts.into_iter().map(|text| (fnv1a64(text.as_bytes()), text.into()));
        sets.insert(set, (name.into(), texts.collect(), origin));
    }
    let (mut assembler, mut scratch) = (Box::<Assembler>::default(), [Envelope::default(); EXPANDED_AT_ONCE]);
    let mut records = Vec::with_capacity(messages.len().min(entry.segment.messages as usize));
    let mut take = |first: &Envelope, payload: &[u8]| {
        let (set, texts, origin) = sets.get(&first.from_set)?;
        records.push(Record {
            offset: entry.offset + records.len() as u64,
            set: set.clone(),
            key: first.from_key,
            key_text: texts.get(&first.from_key).cloned(),
            timestamp: first.stamp(),
            kind: first.kind,
            message: payload.to_vec(),
            origin: origin.clone(),
        });
        Some(())
    };
    for part in messages.parts(0..messages.len()) {
        match part {
            Part::Plain(slots) => assemble(&mut assembler, slots, &mut take)?,
            // The rows of a long run are its messages.
            Part::Packed(run, slots) if run.layout().is_long() && run.is_whole(slots.clone()) => {
                // An empty message ends one that was left unfinished.
                let _ = assembler.push(&Envelope::default());
                let width = run.layout().width(Column::Payload);
                let payloads = run.column(Column::Payload, slots.clone()).chunks_exact(width);
                for (first, payload) in run.envelopes(slots).step_by(run.stride()).zip(payloads) {
                    take(&first, payload)?;
                }
            }
            Part::Packed(run, rows) => {
                let mut rest = run.slice(rows);
                while !rest.is_empty() {
                    let slots = &mut scratch[..rest.len().min(EXPANDED_AT_ONCE)];
                    rest.expand(slots);
                    rest.skip(slots.len());
                    assemble(&mut assembler, slots, &mut take)?;
                }
            }
        }
    }
    (records.len() == entry.segment.messages as usize).then_some(records)
}

/// Gives `take` the first slot and the payload of each message that ends in these slots.
fn assemble(
    assembler: &mut Assembler,
    slots: &[Envelope],
    take: &mut impl FnMut(&Envelope, &[u8]) -> Option<()>,
) -> Option<()> {
    slots.iter().try_for_each(|slot| assembler.push(slot).map_or(Some(()), |(first, payload)| take(first, payload)))
}

#[cfg(test)]
mod tests {
    use ringfleet_proto::control::topics::Segment;
    use ringfleet_runs::Run;

    use super::*;

    fn read(count: u32, messages: &Queue) -> Option<Vec<Record>> {
        let entry = Entry { offset: 7, segment: Segment { messages: count, ..Segment::default() }, ..Entry::default() };
        let publisher = Publisher { set: 1, name: "cards".to_owned(), key_texts: Vec::new(), schema: None };
        records(entry, vec![publisher], messages)
    }

    #[test]
    fn a_long_run_gives_the_records_of_its_slots_however_it_is_cut() {
        for bytes in [33, 64, 80, 512] {
            let message = |key: u8| {
                let header =
                    Envelope { from_set: 1, from_key: key.into(), hlc: key.into(), kind: 3, ..Envelope::default() };
                Vec::from_iter(header.split(&Vec::from_iter((0..bytes).map(|at: usize| at as u8 ^ key))))
            };
            let slots = Vec::from_iter((0..4).flat_map(message));
            let (run, expected) = (Run::of(&slots), read(4, &Queue::from_iter(slots.iter().copied())).unwrap());
            assert!(run.layout().is_long());
            for cut in 0..slots.len() {
                let mut messages = Queue::from_iter(slots[..cut].iter().copied());
                messages.push_run(run.slice(cut..slots.len()));
                assert_eq!(read(4, &messages).as_ref(), Some(&expected), "{bytes} bytes, cut at {cut}");
            }
            // The slots around the run are no message.
            let mut messages = Queue::from_iter([slots[0]]);
            messages.push_run(run.clone());
            slots[1..run.stride()].iter().for_each(|slot| messages.push(slot));
            assert_eq!(read(4, &messages), Some(expected));
        }
    }
}
