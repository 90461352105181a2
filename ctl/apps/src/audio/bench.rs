//! `bench app audio`: stereo frames per second, from a client and back, and inside the device.

use clap::{Args, value_parser};
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use ringfleet_actor::AnyActor;
use ringfleet_app_actors::audio::serial::Serial;
use ringfleet_app_actors::audio::stream::Stream;
use ringfleet_app_actors::audio::{FRAMES, Processed, ProcessedAsked, Repeat, Samples};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Env;

use super::client::{Received, Streams, scattered};
use super::{EffectName, SHARDS_MAX, STREAMS_MAX};
use crate::bench::{Benchmark, Row, rate};
use crate::driver::Stage;
use crate::driver::wide::{ask_until, dense_set, difference, tell};

const ATTEMPT: &str = "measuring audio";
/// The blocks of all streams in the row `inside` by default, on CPUs and on a GPU.
const BLOCKS_CPU: u32 = 1 << 15;
const BLOCKS_GPU: u32 = 1 << 23;
const SMALL_ASKS: usize = 1024;
const LARGE_ASKS: usize = 128;

/// Arguments of `bench app audio`.
#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// Stereo streams.
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = value_parser!(u32).range(1..=i64::from(STREAMS_MAX)))]
    streams: u32,
    /// What happens between the two transforms.
    #[arg(long, value_enum, default_value_t)]
    effect: EffectName,
    /// Blocks of 2,048 samples that the client sends to each stream.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u16).range(1..=4096))]
    blocks: u16,
    /// How often each stream then repeats its last block inside the device [default: enough for a few seconds].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=1_000_000))]
    repeats: Option<u32>,
}

/// The streams, and the reference's results.
pub(crate) struct Bench {
    streams: Streams,
    repeats: u64,
    /// For each track, the output of one more block after the repeats.
    last: Vec<Samples>,
    serial_per_second: f64,
}

impl BenchArgs {
    pub(crate) fn prepare(&self, env: &Env, is_on_gpu: bool) -> Bench {
        let by_default = (if is_on_gpu { BLOCKS_GPU } else { BLOCKS_CPU } / self.streams).clamp(1, 4096);
        let (count, repeats) = (u64::from(self.streams), self.repeats.unwrap_or(by_default) as usize);
        // The first block is not timed, because it activates the actors.
        let blocks = usize::from(self.blocks) + 1;
        let streams = Streams::new(super::generate(count, blocks), count, self.effect.meaning().0);
        let (started, mut last, mut done) = (env.now(), Vec::new(), 0);
        // Few repeats are too short to be timed once.
        while last.is_empty() || (env.now() - started).as_millis() < 200 {
            last.clear();
            for track in &streams.tracks {
                let (mut serial, mut block) = (Serial::new(streams.effect, track.rate_hz), track.block(0));
                for index in 0..=blocks + repeats {
                    block = track.block(index.min(blocks - 1));
                    serial.process(&mut block);
                    done += FRAMES as u64;
                }
                last.push(block);
            }
        }
        Bench { streams, repeats: repeats as u64, last, serial_per_second: rate(done, env.now() - started) }
    }
}

impl Bench {
    async fn run(&self, stage: &Stage<'_>) -> CtlResult<Vec<Row>> {
        let Self { streams, repeats, .. } = self;
        let row = |name: &str, blocks: u64, started| {
            let (name, frames) = (format!("{name}, {} streams", streams.count), blocks * streams.count * FRAMES as u64);
            Row::new(name, "frames", frames, stage.env.now() - started, self.serial_per_second)
        };
        let (rounds, mut received) = (streams.rounds(), Received::default());
        streams.round(stage, 0, &mut received).await?;
        let started = stage.env.now();
        for index in 1..rounds {
            streams.round(stage, index, &mut received).await?;
        }
        let streamed = row("streamed", rounds as u64 - 1, started);

        let (started, until) = (stage.env.now(), rounds as u64 + repeats);
        for key in scattered(streams.count) {
            tell::<Stream, _>(stage, key, &Repeat { until }).await?;
        }
        let wait = |key| ask_until::<Stream, _, Processed>(stage, key, &ProcessedAsked {}, until, |it| it.blocks);
        wait(streams.count - 1).await?;
        let mut waits = stream::iter(0..streams.count).map(wait).buffer_unordered(SMALL_ASKS);
        while waits.try_next().await?.is_some() {}
        let inside = row("inside", *repeats, started);

        let ask = async |key: u64| streams.ask(stage, key, rounds - 1, until).await.map(|output| (key, output));
        let mut answers =
            stream::iter(scattered(streams.count)).map(|key| Box::pin(ask(key))).buffer_unordered(LARGE_ASKS);
        while let Some((key, output)) = answers.try_next().await? {
            let expected = self.last[key as usize % self.last.len()].as_flattened();
            if let Some(wrong) = difference(output.hops.as_flattened().as_flattened(), expected) {
                received.wrong.get_or_insert(format!("stream {key}, after its repeats: {wrong}"));
            }
        }
        match received.wrong {
            Some(wrong) => Err(CtlError::failed(ATTEMPT, format!("the output differs from the serial one: {wrong}"))),
            None => Ok(vec![streamed, inside]),
        }
    }
}

impl Benchmark for Bench {
    fn sets(&self) -> String {
        dense_set(Stream::TYPE_NAME, self.streams.count, SHARDS_MAX)
    }

    fn measure<'a>(&'a self, stage: &'a Stage<'a>) -> LocalBoxFuture<'a, CtlResult<Vec<Row>>> {
        Box::pin(self.run(stage))
    }
}
