//! A durable topic into a destination.
//!
//! The connector is a named subscriber, which fences an older process and commits what the destination has stored. A destination
//! that stores the offset with its output may be further than that commit, and then decides where to resume.

mod event;
#[cfg(feature = "parquet")]
mod folders;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "parquet")]
mod parquet;
mod subscriber;
#[cfg(feature = "kafka")]
mod values;
#[cfg(feature = "webhook")]
mod webhook;

use std::cell::Cell;

use ringfleet_client::topics::{Record, TopicError, TopicInfo, TopicReader};
use ringfleet_config::error::chain;
use ringfleet_config::schemas::Schemas;
use ringfleet_env::Instant;

use self::event::Event;
use self::subscriber::{Subscriber, is_same_history, resume_offset};
use crate::failure::{Failure, Outcome};
use crate::manifest::{Sink, Target, WhenExpired};
use crate::run::{Context, TICK};

/// Where a sink writes. After a failure it is dropped, and opened again.
trait Destination: Sized {
    type Spec;
    /// Follows "waiting for".
    const NAME: &'static str;

    async fn open(context: &Context<'_>, spec: &Self::Spec, topic: &TopicInfo) -> Outcome<Self>;

    /// The offset after the last message that is stored for good; 0 if it knows of none.
    fn stored(&self) -> u64;

    /// Takes the first of `events`, at least one, and returns how many.
    async fn write(&mut self, events: &[Event]) -> Outcome<usize>;

    /// When what it has taken and not stored must be flushed.
    fn due(&self) -> Option<Instant> {
        None
    }

    async fn flush(&mut self) -> Outcome {
        Ok(())
    }
}

pub(crate) async fn run(context: &Context<'_>, spec: &Sink) -> Outcome {
    match &spec.to {
        #[cfg(feature = "kafka")]
        Target::Kafka(to) => run_into::<kafka::Transactions>(context, spec, &((**to).clone(), spec.clone())).await,
        #[cfg(not(feature = "kafka"))]
        Target::Kafka(_) => Err(crate::run::lacks("kafka")),
        #[cfg(feature = "parquet")]
        Target::Parquet(to) => run_into::<parquet::Files>(context, spec, to).await,
        #[cfg(not(feature = "parquet"))]
        Target::Parquet(_) => Err(crate::run::lacks("parquet")),
        #[cfg(feature = "webhook")]
        Target::Webhook(to) => run_into::<webhook::Endpoint>(context, spec, to).await,
        #[cfg(not(feature = "webhook"))]
        Target::Webhook(_) => Err(crate::run::lacks("webhook")),
    }
}

async fn run_into<D: Destination>(context: &Context<'_>, spec: &Sink, to: &D::Spec) -> Outcome {
    let stored = Cell::new(None);
    let mut subscriber = Subscriber::default();
    let running = context.keep_trying(async || {
        let reader = subscriber.hold(context, spec, &stored).await?;
        let destination = D::open(context, to, reader.info()).await?;
        let committed = (reader.offset(), context.env.now());
        Pump { context, spec, reader, destination, stored: &stored, committed }.run().await
    });
    // The reader hears nothing while the destination is slow or away, which is when the lag matters.
    let watching = async {
        loop {
            context.env.sleep(TICK).await;
            let topic = context.options.client.topic(&spec.topic, context.options.timeout).await;
            if let (Ok(topic), Some(stored)) = (topic, stored.get()) {
                context.monitor.set_lag(0, topic.end.saturating_sub(stored));
            }
        }
    };
    tokio::select! {
        ran = running => ran,
        () = watching => Ok(()),
    }
}

fn failure(spec: &Sink, error: &TopicError) -> Failure {
    let attempt = format!("reading topic {}", spec.topic);
    match error {
        // The next attempt finds out whether these are final.
        TopicError::Unknown { .. } | TopicError::Fenced { .. } => Failure::transient(attempt, chain(error)),
        TopicError::Expired { .. } => {
            Failure::fatal(attempt, format_args!("{error}; set `when_expired: skip` to go on without them"))
        }
        _ if error.is_transient() => Failure::transient(attempt, chain(error)),
        _ => Failure::fatal(attempt, chain(error)),
    }
}

/// One attempt. It reads only when the destination has taken all of the last read, which bounds its memory.
struct Pump<'a, D> {
    context: &'a Context<'a>,
    spec: &'a Sink,
    reader: &'a mut TopicReader,
    destination: D,
    stored: &'a Cell<Option<u64>>,
    /// The last commit, and its time.
    committed: (u64, Instant),
}

impl<D: Destination> Pump<'_, D> {
    async fn run(mut self) -> Outcome {
        let ended = self.pump().await;
        // The next attempt could not read these messages again.
        if ended.is_err() && self.destination.due().is_some() && self.has_lost_topic().await {
            self.destination.flush().await?;
            self.note_stored();
        }
        ended
    }

    async fn has_lost_topic(&self) -> bool {
        match self.context.options.client.topic(&self.spec.topic, self.context.options.timeout).await {
            Ok(topic) => !is_same_history(&topic, self.reader.info()),
            Err(error) => matches!(error, TopicError::Unknown { .. }),
        }
    }

    async fn pump(&mut self) -> Outcome {
        let context = self.context;
        let Context { env, monitor, .. } = context;
        let resume =
            resume_offset(self.spec.start, self.reader.info(), self.reader.offset(), self.destination.stored());
        self.reader.seek(resume);
        self.stored.set(Some(resume));
        let mut schemas = Schemas::new(&self.spec.topic, context.options.timeout);
        loop {
            let wait = self.destination.due().map_or(TICK, |due| TICK.min(due - env.now()));
            let read = tokio::select! {
                biased;
                () = context.stopped() => break,
                read = self.reader.read(wait) => read,
            };
            let records = match read {
                Err(TopicError::Expired { offset, start, .. }) if self.spec.when_expired == WhenExpired::Skip => {
                    self.skip(offset, start).await?;
                    continue;
                }
                Err(error @ TopicError::Expired { .. }) => {
                    self.flush().await?;
                    return Err(failure(self.spec, &error));
                }
                read => read.map_err(|error| failure(self.spec, &error))?,
            };
            let (events, described) = self.describe(&mut schemas, records).await;
            let mut rest = &events[..];
            while !rest.is_empty() && !context.is_stopping() {
                rest = &rest[monitor.blocked_on(D::NAME, self.destination.write(rest)).await?..];
                self.note_stored();
                if env.now() - self.committed.1 >= TICK {
                    self.commit().await?;
                }
            }
            if described.is_err() {
                self.flush().await?;
                return described;
            }
            // After a failure, only a write shows that it is over.
            if self.destination.due().is_some_and(|due| due <= env.now() || monitor.is_failing()) {
                self.flush().await?;
            }
            self.commit().await?;
            monitor.works();
        }
        self.flush().await
    }

    /// The events up to the first record that does not become one, and why it does not.
    async fn describe(&self, schemas: &mut Schemas, records: Vec<Record>) -> (Vec<Event>, Outcome) {
        let mut events = Vec::with_capacity(records.len());
        for record in records {
            match Event::new(self.context, schemas, self.reader.info(), record).await {
                Ok(event) => events.push(event),
                Err(failure) => return (events, Err(failure)),
            }
        }
        (events, Ok(()))
    }

    async fn skip(&mut self, offset: u64, start: u64) -> Outcome {
        self.flush().await?;
        tracing::warn!(connector = self.context.name, "offsets {offset} to {} have expired unread", start - 1);
        self.context.monitor.skipped.add(start - offset);
        self.reader.seek(start);
        self.stored.set(Some(start));
        Ok(())
    }

    async fn flush(&mut self) -> Outcome {
        self.context.monitor.blocked_on(D::NAME, self.destination.flush()).await?;
        self.note_stored();
        self.commit().await
    }

    fn note_stored(&self) {
        let (before, now) = (self.stored.get().unwrap_or(0), self.destination.stored());
        if now > before {
            self.stored.set(Some(now));
            self.context.monitor.delivered.add(now - before);
            self.context.monitor.works();
        }
    }

    async fn commit(&mut self) -> Outcome {
        if let Some(stored) = self.stored.get().filter(|stored| *stored != self.committed.0) {
            self.reader.commit(stored).await.map_err(|error| failure(self.spec, &error))?;
            self.committed = (stored, self.context.env.now());
        }
        Ok(())
    }
}
