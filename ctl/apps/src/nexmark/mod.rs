//! The `nexmark` application: generated events and watermarks go in, and the rows of five queries come out by subscription.

use std::path::Path;
use std::time::Duration;

use ringfleet_actors::nexmark::events::Event;
use ringfleet_actors::nexmark::generator::Generator;
use ringfleet_actors::nexmark::lot::{Lot, Watermark};
use ringfleet_actors::nexmark::plan::{Pane, panes};
use ringfleet_actors::nexmark::results::Results;
use ringfleet_actors::nexmark::seller::Seller;
use ringfleet_actors::nexmark::window::{Expected, Window};
use ringfleet_actors::nexmark::{SETS_YAML, category, seller, serial, window};
use ringfleet_client::{Session, TellError};
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Env;

use crate::driver::checks::Checks;
use crate::driver::stream::{STALL_PATIENCE, flush};
use crate::driver::subscriber::Subscriber;
use crate::driver::{Application, Stage};

const ATTEMPT: &str = "streaming the events";
/// The share of the stream, in thousandths, before which the second set must have been used.
const HOLD_AT: u64 = 950;

/// The application with its events.
pub(crate) struct Nexmark {
    events: Vec<Event>,
}

/// The events that were sent, and the rows that have come back.
pub(crate) struct Streamed {
    events: Vec<Event>,
    watermarks: u64,
    rows: Subscriber<Results>,
}

impl Nexmark {
    /// Generates the events.
    pub(crate) fn open(path: Option<&Path>) -> CtlResult<Self> {
        match path {
            Some(path) => {
                Err(CtlError::usage(format!("reading {}", path.display()), "nexmark generates its own events"))
            }
            None => Ok(Self { events: Generator::new(Generator::DEMO_SEED).take(Generator::DEMO_EVENTS).collect() }),
        }
    }
}

impl Application for Nexmark {
    type Told = Streamed;

    const SETS: (&'static str, &'static str) = ("nexmark.yaml", SETS_YAML);
    const UNIT: &'static str = "events";

    fn units(&self) -> u64 {
        self.events.len() as u64
    }

    async fn run(self, stage: &Stage<'_>) -> CtlResult<Streamed> {
        let Stage { env, session, progress, half_way, span_min, .. } = *stage;
        let rows = subscribe(env, session).await?;
        let (started, total) = (env.now(), self.units());
        let (mut sent, mut watermarks) = (0, 0);
        for pane in panes(&self.events) {
            let told = env.timeout(STALL_PATIENCE, send(session, pane)).await;
            let told =
                told.map_err(|elapsed| CtlError::unreachable(ATTEMPT, format!("no room for messages: {elapsed}")))?;
            told.map_err(|error| CtlError::failed(ATTEMPT, chain(&error)))?;
            sent += pane.events.len() as u64;
            watermarks += 1;
            progress.told(sent);
            half_way.pace(env).await;
            if sent >= total / 2 {
                half_way.reach();
            }
            if sent * 1000 >= total * HOLD_AT {
                half_way.wait_done().await;
            }
            if let Some(span) = span_min {
                env.sleep_until(started + span.mul_f64(sent as f64 / total as f64)).await;
            }
        }
        flush(env, session, ATTEMPT).await?;
        Ok(Streamed { events: self.events, watermarks, rows })
    }

    fn summary(told: &Streamed, took: Duration) -> String {
        let events = out::thousands(told.events.len() as u64);
        format!("{events} events and {} watermarks in {:.1} s", told.watermarks, took.as_secs_f64())
    }

    async fn judge(told: Streamed, stage: &Stage<'_>, checks: &mut Checks) -> CtlResult {
        let expected = serial::results(&told.events);
        let (rows, difference) = told.rows.settle(stage.env, |rows| rows.difference(&expected)).await;
        out::write_text(&out::terminal::fit_lines(rows.to_string(), 4))?;
        let what = "the published rows of q3, q4, q5, q7 and q8 match a serial computation";
        checks.check(what, difference.is_none(), || difference.clone().unwrap_or_default());
        Ok(())
    }
}

/// Collects the rows of all five queries.
pub async fn subscribe(env: &Env, session: &Session) -> CtlResult<Subscriber<Results>> {
    let mut rows = Subscriber::<Results>::new();
    rows.follow(env, session, seller::LOCAL_ITEMS, |rows, row| rows.add_local_item(&row.message)).await?;
    rows.follow(env, session, category::AVERAGES, |rows, row| rows.add_average(&row.message)).await?;
    rows.follow(env, session, window::HOT_ITEMS, |rows, row| rows.add_hot_item(&row.message)).await?;
    rows.follow(env, session, window::HIGHEST_BIDS, |rows, row| rows.add_highest_bid(&row.message)).await?;
    rows.follow(env, session, seller::NEW_SELLERS, |rows, row| rows.add_new_seller(&row.message)).await?;
    Ok(rows)
}

/// Tells the events of a pane, and then its watermark.
pub async fn send(session: &Session, pane: Pane<'_>) -> Result<(), TellError> {
    for event in pane.events {
        match event {
            Event::Person(person) => session.tell_to(Seller::at(person.id), person).await?,
            Event::Auction(auction) => {
                session.tell_to(Seller::at(auction.seller), auction).await?;
                session.tell_to(Lot::at(auction.id), auction).await?;
            }
            Event::Bid(bid) => session.tell_to(Lot::at(bid.auction), bid).await?,
        }
    }
    if pane.window_bids > 0 {
        session.tell_to(Window::at(pane.end_ms), &Expected { bids: pane.window_bids }).await?;
    }
    session.broadcast_to::<Lot, _>("nexmark.lot", &Watermark { time_ms: pane.end_ms }).await
}
