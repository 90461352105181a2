//! The stream: events from a file, told to the aircraft through one session.

use ringfleet_actors::flights::aircraft::Flight;
use ringfleet_actors::flights::names::Names;
use ringfleet_actors::flights::serial::Serial;
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult, chain};

pub use super::read::Events;
use crate::driver::Stage;
use crate::driver::stream::{BATCH, flush, tell_batch};

/// What failed if it does.
const ATTEMPT: &str = "streaming the events";
/// Malformed lines that are reported one by one; the rest is only counted.
const REPORTED_MAX: u64 = 20;
/// The share of the stream, in thousandths, before which the second set must have been used.
const HOLD_AT: u64 = 950;

/// What was fed.
pub struct Fed {
    /// Events told.
    pub events: u64,
    /// Lines that were no events.
    pub malformed: u64,
    /// Who occurs in them.
    pub names: Names,
    /// The same events, added up one after the other.
    pub serial: Serial,
}

/// Tells every event to its aircraft, in order, and waits until all of it has been handled.
pub async fn feed(mut events: Events, stage: &Stage<'_>) -> CtlResult<Fed> {
    let Stage { env, session, progress, half_way, .. } = *stage;
    let set = session.set("flights.aircraft").await.map_err(|error| CtlError::failed(ATTEMPT, chain(&error)))?;
    let mut fed = Fed { events: 0, malformed: 0, names: Names::default(), serial: Serial::new() };
    let (total, started) = (events.lines(), env.now());
    let mut batch: Vec<(u64, Flight)> = Vec::with_capacity(BATCH);
    loop {
        let parsed = events.next(|event| {
            fed.names.note(event);
            fed.serial.add(event);
            batch.push((event.aircraft_key(), event.message()));
        })?;
        let more = parsed.is_some();
        if let Some(Err(cause)) = parsed {
            malformed(&mut fed, &cause);
        }
        if batch.len() == BATCH || !more {
            tell_batch(env, session, ATTEMPT, set, &batch).await?;
            fed.events += batch.len() as u64;
            batch.clear();
            progress.told(fed.events);
            half_way.pace(env).await;
            let lines = fed.events + fed.malformed;
            if lines >= total / 2 || !more {
                half_way.reach();
            }
            if lines * 1000 >= total * HOLD_AT || !more {
                half_way.wait_done().await;
            }
            if let Some(span) = stage.span_min {
                let due = span.mul_f64(lines.min(total) as f64 / total.max(1) as f64);
                env.sleep_until(started + due).await;
            }
        }
        if !more {
            break;
        }
    }
    flush(env, session, ATTEMPT).await?;
    Ok(fed)
}

fn malformed(fed: &mut Fed, error: &str) {
    fed.malformed += 1;
    if fed.malformed <= REPORTED_MAX {
        out::say(format_args!("skipped {}", out::escape_controls(error)));
    } else if fed.malformed == REPORTED_MAX + 1 {
        out::say("further malformed lines are only counted");
    }
}
