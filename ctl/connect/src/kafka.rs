//! librdkafka's clients, set up from a manifest. Their calls block, so they run outside the executor.

use std::fmt::Display;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseProducer, Producer as _, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, TopicPartitionList};
use ringfleet_env::Env;

use crate::failure::{Failure, Outcome};
use crate::manifest::{Kafka, Protocol};
use crate::run::Context;
use crate::secret::Setting;

/// What a consumer reads ahead is bounded by the first two, whatever the backlog.
const CONSUMER_DEFAULTS: [(&str, &str); 4] = [
    ("queued.max.messages.kbytes", "16384"),
    ("fetch.max.bytes", "4194304"),
    // librdkafka would pause for a second whenever its queue is full.
    ("fetch.queue.backoff.ms", "10"),
    ("fetch.wait.max.ms", "100"),
];
const CONSUMER_SETTINGS: [(&str, &str); 3] =
    [("enable.auto.commit", "false"), ("auto.offset.reset", "error"), ("isolation.level", "read_committed")];
/// A key goes to the partition that a Java producer would choose.
const PRODUCER_DEFAULTS: [(&str, &str); 2] = [("partitioner", "murmur2_random"), ("compression.type", "lz4")];
/// Events that are handled at a time. Errors queue behind all lines of the log.
const EVENTS_MAX: usize = 100_000;

/// The properties of all clients of one attempt. It holds secrets, so it has no `Debug`.
pub(crate) struct Settings {
    pub env: Env,
    pub topic: String,
    pub group: String,
    pub timeout: Duration,
    properties: Vec<(String, String)>,
    secrets: Vec<String>,
}

impl Settings {
    /// `group` is the consumer group unless the manifest names one.
    pub(crate) fn read(context: &Context<'_>, kafka: &Kafka, group: String) -> Outcome<Self> {
        let protocol = match (kafka.protocol, kafka.sasl.is_some()) {
            (Protocol::Plaintext, false) => "plaintext",
            (Protocol::Plaintext, true) => "sasl_plaintext",
            (Protocol::Tls, false) => "ssl",
            (Protocol::Tls, true) => "sasl_ssl",
        };
        let group = kafka.group.clone().unwrap_or(group);
        let mut all = vec![
            ("bootstrap.servers", Setting::Plain(kafka.brokers.clone())),
            ("security.protocol", Setting::Plain(protocol.to_owned())),
            ("client.id", Setting::Plain(group.clone())),
            ("reconnect.backoff.max.ms", Setting::Plain("2000".to_owned())),
            ("socket.keepalive.enable", Setting::Plain("true".to_owned())),
        ];
        if let Some(tls) = &kafka.tls {
            let files = [
                ("ssl.ca.location", &tls.ca),
                ("ssl.certificate.location", &tls.certificate),
                ("ssl.key.location", &tls.key),
            ];
            for (name, path) in files {
                all.extend(path.as_ref().map(|path| (name, Setting::Plain(path.display().to_string()))));
            }
            all.extend(tls.key_password.clone().map(|secret| ("ssl.key.password", Setting::Secret(secret))));
        }
        if let Some(sasl) = &kafka.sasl {
            all.push(("sasl.mechanism", Setting::Plain(sasl.mechanism.to_uppercase())));
            all.push(("sasl.username", sasl.username.clone()));
            all.push(("sasl.password", Setting::Secret(sasl.password.clone())));
        }
        all.extend(kafka.properties.iter().map(|(name, setting)| (name.as_str(), setting.clone())));
        let (mut properties, mut secrets) = (Vec::new(), Vec::new());
        for (name, setting) in all {
            let value = setting.read()?;
            // A user's name is too likely to be a part of other words.
            if matches!(setting, Setting::Secret(_)) && name != "sasl.username" {
                secrets.push(value.clone());
            }
            properties.push((name.to_owned(), value));
        }
        let (env, timeout) = (context.env.clone(), context.options.timeout);
        Ok(Self { env, topic: kafka.topic.clone(), group, timeout, properties, secrets })
    }

    /// It joins no group: it is assigned its partitions, and only commits in the group's name.
    pub(crate) fn consumer(&self) -> Outcome<Consumer> {
        self.consumer_in(&self.group)
    }

    pub(crate) fn consumer_in(&self, group: &str) -> Outcome<Consumer> {
        self.create(&CONSUMER_DEFAULTS, &[&CONSUMER_SETTINGS[..], &[("group.id", group)]].concat())
    }

    pub(crate) fn producer(&self, settings: &[(&str, &str)]) -> Outcome<Producer> {
        self.create(&PRODUCER_DEFAULTS, &[&[("enable.idempotence", "true")][..], settings].concat())
    }

    fn create<T>(&self, defaults: &[(&str, &str)], settings: &[(&str, &str)]) -> Outcome<Handle<T>>
    where
        T: FromClientConfigAndContext<Events> + Send + 'static,
    {
        let mut config = ClientConfig::new();
        let own = self.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in defaults.iter().copied().chain(own).chain(settings.iter().copied()) {
            config.set(name, value);
        }
        config.set_log_level(RDKafkaLogLevel::Debug);
        let events = Events { secrets: self.secrets.clone(), ..Events::default() };
        match config.create_with_context(events) {
            Ok(client) => Ok(Handle(Some(client))),
            Err(KafkaError::ClientConfig(_, cause, name, _)) => {
                Err(Failure::fatal(format_args!("setting the Kafka property `{name}`"), redact(&self.secrets, &cause)))
            }
            Err(error) => Err(Failure::fatal("setting up the Kafka client", redact(&self.secrets, &error.to_string()))),
        }
    }
}

fn redact(secrets: &[String], text: &str) -> String {
    secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "[secret]"))
}

/// A client that is closed on a thread of its own, because closing waits for brokers that may be away.
pub(crate) struct Handle<T: Send + 'static>(Option<T>);

pub(crate) type Consumer = Handle<BaseConsumer<Events>>;
pub(crate) type Producer = Handle<BaseProducer<Events>>;

impl<T: Send + 'static> Deref for Handle<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only `drop` takes it")
    }
}

impl<T: Send + 'static> Drop for Handle<T> {
    fn drop(&mut self) {
        let client = self.0.take();
        // If there is no thread to be had, the closure is dropped here.
        let _ = std::thread::Builder::new().name("kafka-close".to_owned()).spawn(move || drop(client));
    }
}

impl Consumer {
    /// Handles the events of a consumer that has no partitions.
    pub(crate) fn handle_events(&self) {
        self.context().drain(|| drop(self.poll(Duration::ZERO)));
    }

    /// The failure of a consumer that has no partitions.
    pub(crate) fn failure(&self, attempted: impl Display, error: impl Display) -> Failure {
        self.handle_events();
        self.context().failure(attempted, error)
    }
}

impl Producer {
    pub(crate) fn failure(&self, attempted: impl Display, error: impl Display) -> Failure {
        self.context().drain(|| self.poll(Duration::ZERO));
        self.context().failure(attempted, error)
    }

    /// Waits for the outcome of every record, and returns the numbers and errors of those that were refused.
    /// The library's `flush` would take at least 100 ms.
    pub(crate) fn settle(&self, settings: &Settings) -> Result<Vec<(usize, KafkaError)>, KafkaError> {
        let deadline = settings.env.now() + settings.timeout;
        while self.in_flight_count() > 0 {
            if settings.env.now() > deadline {
                return Err(KafkaError::Flush(RDKafkaErrorCode::OperationTimedOut));
            }
            self.poll(Duration::from_millis(1));
        }
        Ok(std::mem::take(&mut *self.context().undelivered.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

/// What a client reports beside the results of its calls.
#[derive(Default)]
pub(crate) struct Events {
    secrets: Vec<String>,
    /// Set by each event, because a poll does not say whether it handled one.
    was_called: AtomicBool,
    /// Why a connection last failed. Calls only say that they timed out.
    cause: Mutex<Option<String>>,
    undelivered: Mutex<Vec<(usize, KafkaError)>>,
}

impl Events {
    fn drain(&self, poll: impl Fn()) {
        for _ in 0..EVENTS_MAX {
            poll();
            if !self.was_called.swap(false, Ordering::Relaxed) {
                break;
            }
        }
    }

    pub(crate) fn failure(&self, attempted: impl Display, error: impl Display) -> Failure {
        let text = match &*self.cause.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(cause) => format!("{error}; the last connection error was: {cause}"),
            None => error.to_string(),
        };
        Failure::transient(attempted, redact(&self.secrets, &text))
    }
}

impl ClientContext for Events {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        self.was_called.store(true, Ordering::Relaxed);
        tracing::debug!(facility, "{}", redact(&self.secrets, message));
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.was_called.store(true, Ordering::Relaxed);
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::AllBrokersDown) {
            // Without the durations and counts, the same cause reads the same.
            let cause = reason.split(" (after ").next().unwrap_or(reason);
            *self.cause.lock().unwrap_or_else(PoisonError::into_inner) = Some(cause.to_owned());
        }
    }
}

impl ConsumerContext for Events {
    fn commit_callback(&self, _: Result<(), KafkaError>, _: &TopicPartitionList) {
        self.was_called.store(true, Ordering::Relaxed);
    }
}

impl ProducerContext for Events {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        self.was_called.store(true, Ordering::Relaxed);
        if let Err((error, _)) = result {
            self.undelivered.lock().unwrap_or_else(PoisonError::into_inner).push((number, error.clone()));
        }
    }
}

#[cfg(test)]
impl Settings {
    pub(crate) fn plain(env: &Env, brokers: String, topic: &str, group: &str) -> Self {
        let (topic, group, timeout) = (topic.to_owned(), group.to_owned(), Duration::from_secs(60));
        let properties = vec![("bootstrap.servers".to_owned(), brokers)];
        Self { env: env.clone(), topic, group, timeout, properties, secrets: Vec::new() }
    }
}
