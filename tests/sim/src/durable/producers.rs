//! Named producers under faults (C5): every record of a replayable source takes effect once and in order.
//!
//! Each record names its key's record before it, so a tally notices one that is lost or repeated in whichever history survives. Clients keep
//! opening their name again, while its earlier holder goes on sending.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::hash::mix64;
use ringfleet_actor::Message;
use ringfleet_actor::prelude::*;
use ringfleet_client::{Client, Producer, ProducerError, Record, Session};
use ringfleet_proto::control::{ActorSet, PlacementPolicy, SetDefinition};

use super::work::{SETTLE_TIMEOUT, policy};
use crate::checks::Violation;
use crate::cluster::{Cluster, SHARDS};
use crate::mutants::Mutant;
use crate::rng::Rng;

/// The name of the set.
pub const SET: &str = Tally::NAME;
/// The keys of each partition. The second leaves most shards without records, and has long messages.
const KEYS: [u64; 2] = [7, 1];
/// Positions are this far apart.
const STRIDE: u64 = 3;
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// The first client that has fed for its share of this time lifts the limit on the tallies.
const FULL_MS_MAX: u64 = 20_000;
const PAUSE: Duration = Duration::from_millis(30);

/// A record.
#[message]
pub struct Line {
    /// From 1, in its partition.
    pub number: u64,
    /// That of its key's record before it, or 0.
    pub previous: u64,
}

/// The same in several slots.
#[message]
pub struct LongLine {
    /// As in a [`Line`].
    pub number: u64,
    /// The same.
    pub previous: u64,
    /// Nothing.
    pub padding: [u64; 10],
}

/// Asks for the [`Tallied`].
#[message]
pub struct Look {}

/// A tally's state.
#[message]
#[derive(Debug)]
pub struct Tallied {
    /// The last record.
    pub last: u64,
    /// Records that did not follow the last.
    pub faults: u64,
}

/// Follows the records of one key.
#[actor(name = "sim.tally", width = lane)]
#[derive(Default)]
pub struct Tally {
    last: u64,
    faults: u64,
}

#[handlers]
impl Tally {
    fn on_line(&mut self, m: &Line, _ctx: &mut Ctx) {
        self.faults += u64::from(m.previous != self.last);
        self.last = m.number;
    }

    fn on_long_line(&mut self, m: &LongLine, _ctx: &mut Ctx) {
        self.faults += u64::from(m.previous != self.last);
        self.last = m.number;
    }

    fn on_look(&mut self, _m: &Look, ctx: &mut Ctx) {
        ctx.reply(&Tallied { last: self.last, faults: self.faults });
    }
}

/// Applies the tallies' set to the group of the workload, with room for only one actor in each shard.
pub async fn apply_tallies(cluster: Arc<Cluster>, client: Client) {
    apply(&cluster, &client, Some(SHARDS.into())).await;
}

async fn apply(cluster: &Cluster, client: &Client, max_actors: Option<u64>) {
    let mut document = ActorSet::new(SET, Tally::NAME);
    (document.spec.shards, document.spec.durability) = (SHARDS, cluster.scenario.durability);
    let mut wanted = PlacementPolicy::default();
    wanted.recovery = policy();
    let set = SetDefinition { max_actors, ..SetDefinition::from_parts(document, wanted) };
    while client.call(set.clone().into_request(), STEP_TIMEOUT).await.is_err() {
        client.env().sleep(PAUSE).await;
    }
}

/// A producer, and the number of the next record that it reads from each partition.
struct Reader {
    producer: Producer,
    next: [u64; 2],
}

impl Reader {
    fn new(producer: Producer) -> Self {
        let next = [0, 1].map(|partition| producer.resume_position(partition).unwrap_or(0).div_ceil(STRIDE).max(1));
        Self { producer, next }
    }
}

/// One client's source.
pub(super) struct Feeder<'a> {
    pub cluster: &'a Cluster,
    pub client: &'a Client,
    pub session: &'a Session,
    /// Which client, from 0.
    pub index: u64,
}

impl Feeder<'_> {
    fn name(&self) -> String {
        format!("feed-{}", self.index)
    }

    fn key(&self, partition: usize, number: u64) -> u64 {
        self.index * 100 + partition as u64 * 10 + mix64(number) % KEYS[partition]
    }

    /// The last record of a key below `end`, or 0.
    fn last(&self, partition: usize, key: u64, end: u64) -> u64 {
        (1..end).rfind(|&number| self.key(partition, number) == key).unwrap_or(0)
    }

    /// Sends what the source has below `ends`. A send that times out is made again at the next step.
    async fn send(&self, reader: &mut Reader, ends: [u64; 2]) -> Result<(), ProducerError> {
        for (partition, end) in ends.into_iter().enumerate() {
            let encode = |number| {
                let key = self.key(partition, number);
                let words = [number, self.last(partition, key, number)].into_iter().chain(std::iter::repeat(0));
                let bytes = [size_of::<Line>(), size_of::<LongLine>()][partition];
                (number * STRIDE, key, words.flat_map(u64::to_le_bytes).take(bytes).collect::<Vec<_>>())
            };
            let rows: Vec<_> = (reader.next[partition]..end).map(encode).collect();
            let kind = [Line::KIND, LongLine::KIND][partition];
            let records: Vec<_> = rows.iter().map(|(at, key, payload)| Record::new(*at, *key, kind, payload)).collect();
            if let Ok(sent) = self.client.env().timeout(PAUSE, reader.producer.send(partition as u32, &records)).await {
                sent?;
                reader.next[partition] = end.max(reader.next[partition]);
            }
        }
        Ok(())
    }

    /// Sends, or rewinds. `durable` is the most that any holder has called durable. Returns `None` if the reader is fenced.
    async fn step(
        &self,
        mut reader: Reader,
        ends: [u64; 2],
        durable: &mut [u64; 2],
    ) -> Result<Option<Reader>, Violation> {
        for (partition, most) in (0..).zip(durable.iter_mut()) {
            *most = reader.producer.durable_position(partition).unwrap_or(0).max(*most);
        }
        let mut outcome = self.send(&mut reader, ends).await;
        if let Err(ProducerError::Full { .. }) = outcome {
            self.cluster.counts.op("producers refused");
        }
        if let Err(ProducerError::Rewind { .. } | ProducerError::Full { .. }) = outcome {
            outcome = reader.producer.rewind(STEP_TIMEOUT).await;
            if outcome.is_ok() {
                self.cluster.counts.op("producers rewound");
                return resumed(reader.producer, *durable).map(Some);
            }
        }
        match outcome {
            Ok(()) | Err(ProducerError::Unavailable { .. }) => Ok(Some(reader)),
            Err(ProducerError::Fenced { .. }) => Ok(None),
            Err(error) => Err(format!("C5: a producer failed: {error}")),
        }
    }

    /// Opens the name, while its last holder keeps sending.
    async fn take_over(&self, old: &mut Option<Reader>, ends: &mut [u64; 2]) -> Result<Producer, Violation> {
        let (env, name) = (self.client.env(), self.name());
        let opening = async {
            if self.cluster.mutant == Some(Mutant::LostPositions) {
                _ = self.client.forget_producer(SET, &name, STEP_TIMEOUT).await;
            }
            loop {
                match self.client.producer(SET, &name, STEP_TIMEOUT).await {
                    Err(ProducerError::Unavailable { .. } | ProducerError::NoSuchSet { .. }) => env.sleep(PAUSE).await,
                    opened => return opened.map_err(|error| format!("C5: a producer cannot be opened: {error}")),
                }
            }
        };
        let sending = async {
            for _ in 0..100 {
                let Some(old) = old else { break };
                *ends = ends.map(|end| end + 2);
                _ = self.send(old, *ends).await;
                env.sleep(Duration::from_micros(500)).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            opened = opening => opened,
            never = sending => never,
        }
    }

    /// Feeds until the work is over and all is durable, and then audits the tallies.
    pub(super) async fn feed_all(&self, mut rng: Rng) -> Result<(), Violation> {
        let (env, mut ends, mut durable) = (self.client.env(), [1; 2], [0; 2]);
        let mut holder = Reader::new(self.take_over(&mut None, &mut ends).await?);
        let (mut old, mut deadline) = (None, None);
        let mut full_until = Some(env.now() + Duration::from_millis(rng.below(FULL_MS_MAX)));
        loop {
            if full_until.take_if(|until| *until < env.now() || !self.cluster.is_working()).is_some() {
                apply(self.cluster, self.client, None).await;
            }
            if self.cluster.is_working() {
                ends = [ends[0] + rng.below(60), ends[1] + rng.below(3)];
                if rng.chance(20_000) {
                    old = Some(holder);
                    holder = resumed(self.take_over(&mut old, &mut ends).await?, durable)?;
                    self.cluster.counts.op("producers taken over");
                }
            } else if env.now() > *deadline.get_or_insert(env.now() + SETTLE_TIMEOUT) {
                return Err(format!("C10: a producer has sent {:?} of {ends:?}, durable {durable:?}", holder.next));
            } else if holder.next == ends && matches!(env.timeout(PAUSE, holder.producer.flush()).await, Ok(Ok(()))) {
                return self.audit(ends).await;
            }
            if let Some(reader) = old.take() {
                old = self.step(reader, ends, &mut durable).await?;
                if old.is_none() {
                    self.cluster.counts.op("producers fenced");
                }
            }
            holder = self.step(holder, ends, &mut durable).await?.ok_or("C5: the newest holder of a name is fenced")?;
            env.sleep(PAUSE).await;
        }
    }

    async fn audit(&self, ends: [u64; 2]) -> Result<(), Violation> {
        let listed = self.client.producers(SET, SETTLE_TIMEOUT).await.map_err(|error| format!("C10: {error}"))?;
        let partitions = listed.iter().filter(|it| it.name == self.name()).flat_map(|it| &it.partitions);
        let resumes: Vec<_> = partitions.map(|it| it.resume_position).collect();
        let wanted: Vec<_> = ends.iter().filter(|end| **end > 1).map(|end| Some((end - 1) * STRIDE + 1)).collect();
        for (partition, key) in (0..2).flat_map(|at| (0..KEYS[at]).map(move |key| (at, at as u64 * 10 + key))) {
            let key = self.index * 100 + key;
            let tallied = self.session.ask_of::<_, _, Tallied>(Tally::at(key), &Look {}, SETTLE_TIMEOUT).await;
            let last = self.last(partition, key, ends[partition]);
            if !tallied.as_ref().is_ok_and(|it| (it.last, it.faults) == (last, 0)) {
                return Err(format!(
                    "C5: records were lost or repeated: key {key} ends at {last}, and has {tallied:?}"
                ));
            }
        }
        if resumes != wanted {
            return Err(format!("C5: after a flush a producer would resume at {resumes:?}, not at {wanted:?}"));
        }
        self.cluster.counts.op("producers audited");
        Ok(())
    }
}

/// A reader at the producer's resume positions. The source has dropped what was `durable` before they were read.
fn resumed(producer: Producer, durable: [u64; 2]) -> Result<Reader, Violation> {
    let resumes = [0, 1].map(|partition| producer.resume_position(partition).unwrap_or(0));
    if resumes.iter().zip(durable).any(|(resume, durable)| *resume < durable) {
        return Err(format!("C5: a producer resumes at {resumes:?}, although {durable:?} was durable"));
    }
    Ok(Reader::new(producer))
}
