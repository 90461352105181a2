//! When a failed request is repeated.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::backoff::Backoff;
use ringfleet_env::{Env, Instant};

use crate::StoreError;

const BACKOFF: Backoff<Duration> = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));

type Observer = Arc<dyn Fn(&StoreError, Duration) + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Retries {
    /// Counted from a request's first failure, so that one that hung until its timeout is repeated too.
    limit: Duration,
    observer: Option<Observer>,
}

impl fmt::Debug for Retries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "retries for {:?}", self.limit)
    }
}

impl Retries {
    pub(crate) fn lasting(limit: Duration) -> Self {
        Self { limit, observer: None }
    }

    pub(crate) fn observed_by(self, observer: impl Fn(&StoreError, Duration) + Send + Sync + 'static) -> Self {
        Self { observer: Some(Arc::new(observer)), ..self }
    }

    pub(crate) fn begin<'a>(&'a self, env: &'a Env) -> Attempts<'a> {
        Attempts { retries: self, env, began: env.now(), deadline: None, backoff: Duration::ZERO }
    }
}

/// The attempts at one request.
pub(crate) struct Attempts<'a> {
    retries: &'a Retries,
    env: &'a Env,
    began: Instant,
    deadline: Option<Instant>,
    backoff: Duration,
}

impl Attempts<'_> {
    /// Waits for the next attempt, or returns the error if there is to be none.
    pub(crate) async fn failed(&mut self, error: StoreError) -> Result<(), StoreError> {
        let now = self.env.now();
        if now >= *self.deadline.get_or_insert(now + self.retries.limit) {
            return Err(error);
        }
        if let Some(observer) = &self.retries.observer {
            observer(&error, now.saturating_since(self.began));
        }
        self.backoff = BACKOFF.after(self.backoff);
        // Requests that were throttled together must not return together.
        let jitter = Duration::from_nanos(self.env.random_below(self.backoff.as_nanos() as u64 / 2));
        self.env.sleep(self.backoff.saturating_sub(jitter)).await;
        Ok(())
    }
}
