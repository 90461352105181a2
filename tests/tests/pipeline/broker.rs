//! The Kafka broker of a test, with a client to write and read it.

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

use crate::apache::Apache;

/// A record that adds 1 to a counter.
pub const ONE: &[u8] = br#"{"amount": 1}"#;

pub struct Broker {
    env: Env,
    pub address: String,
    producer: BaseProducer,
    /// It serves aborted records, forgets the offsets of transactions, and keeps 5 MiB of each partition.
    pub mock: Option<MockCluster<'static, DefaultProducerContext>>,
    apache: Option<Apache>,
}

impl Broker {
    /// One broker of Apache Kafka.
    pub async fn start(env: &Env) -> Result<Self> {
        Self::apache(env, 1).await
    }

    pub async fn apache(env: &Env, brokers: usize) -> Result<Self> {
        let apache = Apache::start(env, brokers).await?;
        Self::at(env, apache.address(), None).map(|broker| Self { apache: Some(apache), ..broker })
    }

    pub fn servers(&mut self) -> &mut Apache {
        self.apache.as_mut().expect("it is not a mock")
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
        Ok(Self { env: env.clone(), address, producer, mock, apache: None })
    }

    /// Creates a topic, and returns its name, which no earlier run has used.
    pub async fn topic(&self, stem: &str, partitions: i32) -> Result<String> {
        let name = format!("{stem}-{:08x}", self.env.random_u64() as u32);
        self.topic_named(&name, partitions).await.map(|()| name)
    }

    /// Every broker has a replica.
    pub async fn topic_named(&self, name: &str, partitions: i32) -> Result<()> {
        let replicas = self.apache.as_ref().map_or(1, Apache::count);
        self.create(NewTopic::new(name, partitions, TopicReplication::Fixed(replicas as i32))).await
    }

    /// Waits while a deleted topic still has the name.
    pub async fn create(&self, topic: NewTopic<'_>) -> Result<()> {
        if let Some(mock) = &self.mock {
            return Ok(mock.create_topic(topic.name, topic.num_partitions, 1)?);
        }
        let deadline = self.env.now() + PATIENCE;
        loop {
            match self.admin()?.create_topics([&topic], &AdminOptions::new()).await?.remove(0) {
                Err((_, RDKafkaErrorCode::TopicAlreadyExists)) if self.env.now() < deadline => {}
                created => return created.map(drop).map_err(|(name, code)| anyhow!("creating {name}: {code}")),
            }
        }
    }

    pub fn admin(&self) -> Result<AdminClient<DefaultClientContext>> {
        Ok(ClientConfig::new().set("bootstrap.servers", &self.address).create()?)
    }

    /// A producer that has fenced all earlier ones with this ID.
    pub fn transactional(&self, id: &str) -> Result<BaseProducer> {
        let producer: BaseProducer =
            ClientConfig::new().set("bootstrap.servers", &self.address).set("transactional.id", id).create()?;
        producer.init_transactions(PATIENCE)?;
        Ok(producer)
    }

    /// The `kafka` map of a manifest. The group is named like the topic.
    pub fn spec(&self, topic: &str) -> String {
        format!("{{brokers: '{}', protocol: plaintext, topic: {topic}, group: {topic}}}", self.address)
    }

    /// Queues a record.
    pub fn send(&self, topic: &str, partition: i32, key: &str, value: Option<&[u8]>) -> Result<()> {
        self.send_bytes(topic, partition, key.as_bytes(), value)
    }

    /// Writes so many records that add 1 to the counter 7.
    pub fn add(&self, topic: &str, partition: i32, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.send(topic, partition, "7", Some(ONE)))?;
        self.flush()
    }

    pub fn send_bytes(&self, topic: &str, partition: i32, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let mut record = BaseRecord::<[u8], [u8]>::to(topic).partition(partition).key(key);
        record.payload = value;
        self.send_record(record)
    }

    pub fn send_record(&self, mut record: BaseRecord<'_, [u8], [u8]>) -> Result<()> {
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
                // A broker that was killed.
                Err(KafkaError::MessageConsumption(RDKafkaErrorCode::BrokerTransportFailure)) => {}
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
