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
use ringfleet_runs::{Forms, Part, Queue};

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
    let mut take = |slot: &Envelope| {
        let Some((first, payload)) = assembler.push(slot) else { return Some(()) };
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
            Part::Plain(slots) => slots.iter().try_for_each(&mut take)?,
            Part::Packed(run, rows) => {
                let mut rest = run.slice(rows);
                while !rest.is_empty() {
                    let slots = &mut scratch[..rest.len().min(EXPANDED_AT_ONCE)];
                    rest.expand(slots);
                    rest.skip(slots.len());
                    slots.iter().try_for_each(&mut take)?;
                }
            }
        }
    }
    (records.len() == entry.segment.messages as usize).then_some(records)
}
