//! Collects what an application publishes while it runs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfleet_actor::{AnyMessage, Topic};
use ringfleet_client::{Event, Published, Session, WhenSlow};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::{Env, TaskHandle};

/// How long subscribing may take, and how long a missing message is waited for after the cluster has become idle.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Folds the messages of some topics into one value.
pub struct Subscriber<T> {
    received: Arc<Mutex<Received<T>>>,
    tasks: Vec<TaskHandle>,
}

#[derive(Default)]
struct Received<T> {
    value: T,
    messages: u64,
    /// The first gap or error, which would explain a missing message.
    interruption: Option<String>,
}

fn lock<T>(received: &Mutex<T>) -> MutexGuard<'_, T> {
    received.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T: Clone + Default + Send + 'static> Subscriber<T> {
    pub(crate) fn new() -> Self {
        Self { received: Arc::default(), tasks: Vec::new() }
    }

    /// Passes everything that is published to `topic` from now on to `add`.
    pub(crate) async fn follow<M>(
        &mut self,
        env: &Env,
        session: &Session,
        topic: Topic<M>,
        add: fn(&mut T, &Published<M>),
    ) -> CtlResult
    where
        M: AnyMessage + Send + 'static,
    {
        let topic = topic.name().to_owned();
        let subscribed = session.subscribe_to::<M>(topic.as_str(), WhenSlow::Backpressure, TIMEOUT).await;
        let mut events =
            subscribed.map_err(|error| CtlError::failed(format!("subscribing to {topic}"), chain(&error)))?;
        let received = self.received.clone();
        let collect = async move {
            loop {
                let event = events.next().await;
                let mut received = lock(&received);
                match event {
                    Ok(Event::Message(published)) => {
                        add(&mut received.value, &published);
                        received.messages += 1;
                    }
                    Ok(Event::Gap(gap)) => drop(received.interruption.get_or_insert(format!("{topic}: {gap}"))),
                    Err(error) => return received.interruption = Some(format!("{topic}: {}", chain(&error))),
                }
            }
        };
        self.tasks.push(env.spawn("subscriber", collect).abort_on_drop());
        Ok(())
    }

    /// Waits until `difference` finds none, or messages have stopped coming. Returns the value and what is wrong with it.
    pub async fn settle(self, env: &Env, difference: impl Fn(&T) -> Option<String>) -> (T, Option<String>) {
        let (mut seen, mut since) = (0, env.now());
        loop {
            {
                let Received { value, messages, interruption } = &*lock(&self.received);
                if *messages != seen {
                    (seen, since) = (*messages, env.now());
                }
                let difference = difference(value);
                if difference.is_none() || env.now() - since >= TIMEOUT {
                    let cause = interruption.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
                    return (value.clone(), difference.map(|difference| difference + &cause));
                }
            }
            env.sleep(POLL_INTERVAL).await;
        }
    }
}
