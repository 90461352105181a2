//! Open-loop latency: asks are due at fixed times, whatever became of earlier ones, and each is timed from its due time.
//! A stall therefore counts for every ask that it delays (no coordinated omission).

use std::sync::Arc;
use std::time::Duration;

use ringfleet_actors::echo::{Ping, Pong};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::{Env, Instant};
use ringfleet_link::Role;
use tokio::sync::{Semaphore, mpsc};

use super::clients::{Client, ECHO, check_echoes, create_echoes};
use super::report::Measured;
use super::run::{Run, ask_all};
use super::{ATTEMPT, ClusterArgs, check, failed};
use crate::latency::Latencies;
use crate::quic::{self, Echo};
use crate::threads::on_own_runtime;

/// The pacer spins this long before a due time, because a sleep ends late by about as much.
const SPIN: Duration = Duration::from_micros(200);
/// With fewer cores it only sleeps: spinning would slow down what is measured.
const SPIN_CORES_MIN: usize = 4;

/// One client asks `rate` times a second.
pub(super) async fn latency(run: &Run<'_>, rate: u32) -> CtlResult<Measured> {
    let session = create_echoes(run).await?;
    let (context, args) = (run.bed.local.context(Role::Client), run.args.clone());
    let (plan, actors) = (Plan::new(&args, rate), u64::from(args.actors));
    let measured = on_own_runtime(run.env, args.client_threads.into(), async move |env| {
        let client = Arc::new(Client::connect(&env, &context, ECHO, args).await?);
        // Opens the connections before the first ask is due.
        ask_all::<_, Pong>(&client.session, ECHO, actors, &Ping { value: 0 }, plan.timeout).await?;
        let ask = |number| {
            let client = client.clone();
            async move { client.ask(number, plan.timeout).await }
        };
        plan.measure(&env, ask).await
    })
    .await?;
    check_echoes(run, &session, actors + plan.count).await?;
    Ok(measured)
}

/// The same generator on as many threads, with a bare QUIC stream in place of a session.
pub(super) async fn quic_latency(env: &Env, args: &ClusterArgs, rate: u32) -> CtlResult<Measured> {
    let plan = Plan::new(args, rate);
    let measure = async move |env: Env, echo: Echo| plan.measure(&env, |number| echo.clone().round_trip(number)).await;
    quic::with_echo(env, args.client_threads.into(), measure).await
}

#[derive(Clone, Copy)]
struct Plan {
    rate: u32,
    count: u64,
    /// The most asks outstanding. Further ones wait, and their wait counts as latency.
    window: u32,
    /// How far the asks may fall behind their due times.
    timeout: Duration,
}

impl Plan {
    fn new(args: &ClusterArgs, rate: u32) -> Self {
        let count = ((f64::from(rate) * args.duration.as_secs_f64()).round() as u64).max(1);
        Self { rate, count, window: args.window, timeout: args.timeout }
    }

    async fn measure<F>(self, env: &Env, ask: impl Fn(u64) -> F) -> CtlResult<Measured>
    where
        F: Future<Output = CtlResult> + Send + 'static,
    {
        let ([latencies, lags, since_sent], time) = self.run(env, ask).await?;
        let mut measured = Measured::timed(latencies, time);
        (measured.send_lag_us, measured.sent_p50_us) = (lags.quantile_us(0.5), since_sent.quantile_us(0.5));
        Ok(measured)
    }

    fn due(&self, started: Instant, number: u64) -> Instant {
        started + Duration::from_secs_f64(number as f64 / f64::from(self.rate))
    }

    /// Returns the times from due to answered, from due to sent and from sent to answered, and the length of the run.
    async fn run<F>(self, env: &Env, ask: impl Fn(u64) -> F) -> CtlResult<([Latencies; 3], Duration)>
    where
        F: Future<Output = CtlResult> + Send + 'static,
    {
        let [mut latencies, mut lags, mut since_sent] = std::array::from_fn(|_| Latencies::new());
        let window = self.window as usize;
        let ((release, mut released), (done, mut outcomes)) = (mpsc::channel(window), mpsc::channel(window));
        let (room, started, clock) = (Arc::new(Semaphore::new(window)), env.now(), env.clone());
        // Timers of the runtime tick in milliseconds, which is longer than an ask takes.
        env.spawn_thread("pacer", move || self.pace(&clock, started, &release)).map_err(failed)?;
        let sending = async move {
            while let Some(number) = released.recv().await {
                let (permit, due) = (room.clone().acquire_owned().await.map_err(failed)?, self.due(started, number));
                if env.now() - due > self.timeout {
                    let cause = format!("{} asks a second are too many: they are {:?} behind", self.rate, self.timeout);
                    return Err(CtlError::failed(ATTEMPT, cause));
                }
                let (asking, clock, done) = (ask(number), env.clone(), done.clone());
                let timing = async move {
                    let lag = clock.now() - due;
                    let outcome = asking.await.map(|()| (lag, clock.now() - due));
                    _ = done.send(outcome).await;
                    drop(permit);
                };
                env.spawn("ask", timing).detach();
            }
            Ok(())
        };
        let recording = async {
            while let Some(outcome) = outcomes.recv().await {
                let (lag, latency) = outcome?;
                lags.record(lag);
                latencies.record(latency);
                since_sent.record(latency - lag);
            }
            Ok(())
        };
        tokio::try_join!(sending, recording)?;
        check("asks answered", latencies.count(), self.count)?;
        Ok(([latencies, lags, since_sent], env.now().max(self.due(started, self.count)) - started))
    }

    /// Releases each number at its due time, or as soon after it as there is room.
    fn pace(self, env: &Env, started: Instant, release: &mpsc::Sender<u64>) {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let spin = if cores >= SPIN_CORES_MIN { SPIN } else { Duration::ZERO };
        for number in 0..self.count {
            while let Some(left) = self.due(started, number).checked_since(env.now()) {
                match left.checked_sub(spin) {
                    Some(sleep) => std::thread::park_timeout(sleep),
                    None => std::hint::spin_loop(),
                }
            }
            if release.blocking_send(number).is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 100 asks in 100 ms, one at a time. The first takes 300 ms and the others no time.
    fn run_with_a_stall(timeout: Duration) -> CtlResult<Latencies> {
        let plan = Plan { rate: 1000, count: 100, window: 1, timeout };
        let run = |env: Env| async move {
            let ask = |number| {
                let env = env.clone();
                async move {
                    if number == 0 {
                        env.sleep(Duration::from_millis(300)).await;
                    }
                    Ok(())
                }
            };
            let ([latencies, ..], _) = plan.run(&env, ask).await?;
            Ok(latencies)
        };
        Env::run_tokio(1, run).expect("a runtime")
    }

    #[test]
    fn a_stall_counts_for_every_ask_that_it_delays() {
        let latencies = run_with_a_stall(Duration::from_secs(60)).expect("all are answered");
        assert_eq!(latencies.count(), 100);
        assert!(latencies.quantile_us(0.01) >= Some(200_000.0), "{:?}", latencies.quantile_us(0.01));
    }

    #[test]
    fn a_rate_that_cannot_be_sustained_fails() {
        let error = run_with_a_stall(Duration::from_millis(100)).err().expect("too far behind");
        assert!(error.text.contains("1000 asks a second are too many"), "{error}");
    }
}
