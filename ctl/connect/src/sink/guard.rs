//! After a write or a flush has failed or was cancelled, nobody knows what a destination has. So it takes and confirms nothing more.

use ringfleet_env::Instant;

use super::Destination;
use super::event::Event;
use crate::failure::{Failure, Outcome};

pub(super) struct Guarded<D> {
    destination: D,
    /// Whether a call has begun and not returned.
    is_busy: bool,
    /// Every later call repeats it, so the status has the cause whichever caller ends the attempt.
    failure: Option<Failure>,
}

impl<D> Guarded<D> {
    pub(super) const fn new(destination: D) -> Self {
        Self { destination, is_busy: false, failure: None }
    }

    fn begin(&mut self) -> Outcome {
        if std::mem::replace(&mut self.is_busy, true) {
            self.failure.get_or_insert_with(|| Failure::retry("a write was interrupted"));
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn end<T>(&mut self, outcome: Outcome<T>) -> Outcome<T> {
        (self.is_busy, self.failure) = (false, outcome.as_ref().err().cloned());
        outcome
    }
}

impl<D: Destination> Destination for Guarded<D> {
    const NAME: &'static str = D::NAME;
    const IS_EAGER: bool = D::IS_EAGER;

    fn stored(&self) -> u64 {
        self.destination.stored()
    }

    async fn write(&mut self, events: &[Event]) -> Outcome<usize> {
        self.begin()?;
        let written = self.destination.write(events).await;
        self.end(written)
    }

    fn due(&self) -> Option<Instant> {
        self.destination.due()
    }

    async fn flush(&mut self) -> Outcome {
        self.begin()?;
        let flushed = self.destination.flush().await;
        self.end(flushed)
    }

    fn reach_end(&mut self) {
        self.destination.reach_end();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Its calls end in these ways, and `None` never does.
    struct Scripted(Vec<Option<Outcome>>);

    impl Destination for Scripted {
        const NAME: &'static str = "the script";

        fn stored(&self) -> u64 {
            0
        }

        async fn write(&mut self, _: &[Event]) -> Outcome<usize> {
            self.flush().await.map(|()| 1)
        }

        async fn flush(&mut self) -> Outcome {
            match self.0.remove(0) {
                Some(outcome) => outcome,
                None => std::future::pending().await,
            }
        }
    }

    #[test]
    fn no_call_reaches_a_destination_after_one_has_failed_or_was_cancelled() {
        let call = |guarded: &mut Guarded<Scripted>, is_write: bool| {
            let calling = async { if is_write { guarded.write(&[]).await.map(drop) } else { guarded.flush().await } };
            calling.now_or_never()
        };
        for (end, cause) in [(Some(Err(Failure::retry("too large"))), "too large"), (None, "a write was interrupted")] {
            for is_write in [true, false] {
                let mut guarded = Guarded::new(Scripted(vec![Some(Ok(())), end.clone(), Some(Ok(()))]));
                assert_eq!(call(&mut guarded, is_write), Some(Ok(())));
                assert_eq!(call(&mut guarded, is_write), end);
                for is_write in [true, false, true] {
                    assert_eq!(call(&mut guarded, is_write), Some(Err(Failure::retry(cause))));
                }
                assert_eq!(guarded.destination.0.len(), 1);
            }
        }
    }
}
