//! The Kafka broker of a test, with a client to write and read it.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Headers, OwnedMessage};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;

const VARIABLE: &str = "RINGFLEET_TEST_KAFKA";

pub struct Broker {
    env: Env,
    pub address: String,
    producer: BaseProducer,
    /// It serves aborted records, forgets the offsets of transactions, and keeps 5 MiB of each partition.
    pub mock: Option<MockCluster<'static, DefaultProducerContext>>,
}

impl Broker {
    /// The one that the environment names, or else a mock.
    pub fn start(env: &Env) -> Result<Self> {
        let Ok(address) = std::env::var(VARIABLE) else {
            return Self::mock(env);
        };
        let is_loopback = address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
        ensure!(is_loopback, "{VARIABLE} must be a loopback IP:PORT");
        Self::at(env, address, None)
    }

    /// For tests that inject faults.
    pub fn mock(env: &Env) -> Result<Self> {
        let mock = MockCluster::new(1)?;
        Self::at(env, mock.bootstrap_servers(), Some(mock))
    }

    /// Another client of the same broker.
    pub fn client(&self) -> Result<Self> {
        Self::at(&self.env, self.address.clone(), None)
    }

    fn at(env: &Env, address: String, mock: Option<MockCluster<'static, DefaultProducerContext>>) -> Result<Self> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &address).set("enable.idempotence", "true").set("compression.type", "lz4");
        let producer = config.set("reconnect.backoff.max.ms", "200").create()?;
        Ok(Self { env: env.clone(), address, producer, mock })
    }

    /// Creates a topic, and returns its name, which no earlier run has used.
    pub async fn topic(&self, stem: &str, partitions: i32) -> Result<String> {
        let name = format!("{stem}-{:08x}", self.env.random_u64() as u32);
        if let Some(mock) = &self.mock {
            mock.create_topic(&name, partitions, 1)?;
            return Ok(name);
        }
        let admin: AdminClient<DefaultClientContext> =
            ClientConfig::new().set("bootstrap.servers", &self.address).create()?;
        let topic = NewTopic::new(&name, partitions, TopicReplication::Fixed(1));
        let created = admin.create_topics([&topic], &AdminOptions::new()).await?.remove(0);
        created.map_err(|(name, code)| anyhow!("creating {name}: {code}"))
    }

    /// The `kafka` map of a manifest. The group is named like the topic.
    pub fn spec(&self, topic: &str) -> String {
        format!("{{brokers: '{}', protocol: plaintext, topic: {topic}, group: {topic}}}", self.address)
    }

    /// Queues a record.
    pub fn send(&self, topic: &str, partition: i32, key: &str, value: Option<&[u8]>) -> Result<()> {
        let mut record = BaseRecord::<str, [u8]>::to(topic).partition(partition).key(key);
        record.payload = value;
        while let Err((error, unsent)) = self.producer.send(record) {
            ensure!(error == KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), error);
            self.producer.poll(Duration::from_millis(10));
            record = unsent;
        }
        Ok(())
    }

    pub fn flush(&self) -> Result<()> {
        Ok(self.producer.flush(PATIENCE)?)
    }

    pub fn consumer(&self, group: &str, settings: &[(&str, &str)]) -> Result<BaseConsumer> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.address).set("group.id", group).set("enable.auto.commit", "false");
        for (name, value) in settings {
            config.set(*name, *value);
        }
        Ok(config.create()?)
    }

    /// Every committed record of a topic.
    pub fn read(&self, topic: &str, partitions: i32) -> Result<Vec<OwnedMessage>> {
        let consumer = self.consumer("reader", &[("enable.partition.eof", "true"), ("fetch.wait.max.ms", "1")])?;
        consumer.assign(&list(topic, partitions, Offset::Beginning)?)?;
        let (mut records, mut ended) = (Vec::new(), std::collections::BTreeSet::new());
        while ended.len() < partitions as usize {
            match consumer.poll(PATIENCE).context("the broker does not answer")? {
                Err(KafkaError::PartitionEOF(partition)) => _ = ended.insert(partition),
                record => records.push(record?.detach()),
            }
        }
        Ok(records)
    }
}

/// The first so many partitions, all at one offset.
pub fn list(topic: &str, partitions: i32, offset: Offset) -> Result<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    (0..partitions).try_for_each(|partition| list.add_partition_offset(topic, partition, offset))?;
    Ok(list)
}

pub fn header(record: &OwnedMessage, name: &str) -> String {
    let value = record.headers().and_then(|headers| headers.iter().find(|header| header.key == name)?.value);
    String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
}
