//! The tower layers: against every error, and against a node that stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use ringfleet::local::Signal;
use ringfleet_abi::{LostReason, SetId, Verdict};
use ringfleet_actor::prelude::*;
use ringfleet_actors::counter::{Add, Read};
use ringfleet_client::{AskError, Asked, RefusedReason, Request, TellError, UnknownReason};
use ringfleet_web::{Error, RetryLayer, TimeoutLayer};
use tower::{ServiceBuilder, ServiceExt, service_fn};

use super::{start, tower_example};
use crate::support::run;

const SHORT: Duration = Duration::from_millis(1);

#[test]
fn only_what_was_not_executed_is_retried_and_only_so_often() {
    run(async |_| -> Result<()> {
        let actor = Box::new(Asked { set: "s".into(), actor_type: "t".into(), key: 1 });
        let refused = |verdict| AskError::Refused(RefusedReason::Verdict(verdict));
        let not_sent = |error| AskError::Refused(RefusedReason::NotSent(error));
        for (error, attempts) in [
            (AskError::Refused(RefusedReason::Deadline), 4),
            (refused(Verdict::Busy), 4),
            (refused(Verdict::NotResident), 4),
            (not_sent(TellError::Ended { reason: "evicted".into() }), 4),
            (refused(Verdict::ActorFailed), 1),
            (refused(Verdict::BadMessage), 1),
            (not_sent(TellError::NoSuchSet { set: SetId::NONE }), 1),
            (AskError::Failed { actor: actor.clone(), verdict: Verdict::NoReply, fault: 0 }, 1),
            (AskError::Failed { actor, verdict: Verdict::HandlerFailed, fault: 1 }, 1),
            (AskError::Unknown(UnknownReason::Deadline), 1),
            (AskError::Unknown(UnknownReason::ChannelLost(LostReason::Undeliverable)), 1),
            (AskError::Unknown(UnknownReason::Ended("evicted".into())), 1),
        ] {
            let calls = AtomicU32::new(0);
            let failing = service_fn(|()| {
                calls.fetch_add(1, Ordering::Relaxed);
                std::future::ready(Err::<(), _>(error.clone()))
            });
            let service = ServiceBuilder::new().layer(RetryLayer::new(3).with_backoff(SHORT, SHORT)).service(failing);
            for call in 1..=2 {
                ensure!(service.clone().oneshot(()).await == Err(error.clone()));
                ensure!(calls.load(Ordering::Relaxed) == call * attempts, "{error}");
            }
            ensure!(Error::from(error.clone()).is_safe_to_retry() == matches!(error, AskError::Refused(_)), "{error}");
        }
        Ok(())
    });
}

#[test]
fn a_retry_gives_the_first_reply_and_does_not_follow_a_timeout() {
    run(async |_| -> Result<()> {
        for (hangs, outcome) in [(false, Ok(2)), (true, Err(AskError::Unknown(UnknownReason::Deadline)))] {
            let calls = Arc::new(AtomicU32::new(0));
            let busy_twice = service_fn(|()| {
                let call = calls.fetch_add(1, Ordering::Relaxed);
                async move {
                    match call {
                        0 | 1 => Err(AskError::Refused(RefusedReason::Verdict(Verdict::Busy))),
                        _ if hangs => std::future::pending().await,
                        _ => Ok(call),
                    }
                }
            });
            let timeout = TimeoutLayer::new(if hangs { 500 * SHORT } else { Duration::from_secs(60) });
            let service = ServiceBuilder::new().layer(RetryLayer::new(9).with_backoff(SHORT, SHORT)).layer(timeout);
            ensure!(service.service(busy_twice).oneshot(()).await == outcome);
            ensure!(calls.load(Ordering::Relaxed) == 3);
        }
        Ok(())
    });
}

#[test]
fn an_ask_that_a_stopped_node_has_received_is_executed_once() {
    run(async |env| -> Result<()> {
        let (mut cluster, api) = start(&env).await?;
        ensure!(tower_example::read(api.clone(), 7).await?.adds == 0);
        let set = api.session().await?.set("counter").await?;
        let add = Request::new(set, 7, Add::KIND, 5_i64.to_le_bytes(), 200 * SHORT);
        cluster.local.signal("n1", Signal::STOP)?;
        let read = Request::new(set, 7, Read::KIND, [], 200 * SHORT);
        cluster.until("the node to stop", async || Ok(api.clone().oneshot(read.clone()).await.is_err())).await?;
        let outcome = ServiceBuilder::new().layer(RetryLayer::new(5)).service(api.clone()).oneshot(add).await;
        cluster.local.signal("n1", Signal::CONT)?;
        ensure!(matches!(outcome, Err(AskError::Unknown(_))), "{outcome:?}");
        let count = tower_example::read(api, 7).await?;
        ensure!((count.adds, count.total) == (1, 5), "{count:?}");
        cluster.stop().await
    });
}
