//! Sends the blocks of many streams, and compares every answer with the reference.

use futures_util::{StreamExt, TryStreamExt, stream};
use ringfleet_app_actors::audio::serial::Serial;
use ringfleet_app_actors::audio::stream::Stream;
use ringfleet_app_actors::audio::{BLOCK, Block, Effect, Output};
use ringfleet_config::error::CtlResult;

use super::track::Track;
use crate::driver::Stage;
use crate::driver::wide::{ask_until, difference};

/// Blocks under way at a time, each of another stream. More of them would not stay in a core's cache.
const IN_FLIGHT: usize = 32;

/// Streams that take the tracks in turn: stream `key` has track `key % tracks.len()`.
pub(super) struct Streams {
    pub tracks: Vec<Track>,
    pub count: u64,
    pub effect: Effect,
    /// For each track, the reference's output, in whole blocks and one hop late.
    expected: Vec<Vec<[f32; 2]>>,
}

/// What has come back.
#[derive(Default)]
pub(crate) struct Received {
    /// For each track, the output of its first stream.
    pub outputs: Vec<Vec<[f32; 2]>>,
    pub blocks: u64,
    /// The first difference from the reference, in any stream.
    pub wrong: Option<String>,
}

impl Streams {
    /// Runs the reference.
    pub(super) fn new(tracks: Vec<Track>, count: u64, effect: Effect) -> Self {
        let expect = |track: &Track| {
            let mut samples = track.samples.clone();
            samples.resize(track.blocks() * BLOCK, [0.0; 2]);
            Serial::new(effect, track.rate_hz).process(&mut samples);
            samples
        };
        Self { expected: tracks.iter().map(expect).collect(), tracks, count, effect }
    }

    pub(super) fn track(&self, key: u64) -> &Track {
        &self.tracks[key as usize % self.tracks.len()]
    }

    /// The blocks of the longest track.
    pub(super) fn rounds(&self) -> usize {
        self.tracks.iter().map(Track::blocks).max().unwrap_or(0)
    }

    /// The blocks of all streams.
    pub(super) fn blocks(&self) -> u64 {
        (0..self.count).map(|key| self.track(key).blocks() as u64).sum()
    }

    /// Asks a stream to process a block of its track as its block number `index`.
    pub(super) async fn ask(&self, stage: &Stage<'_>, key: u64, of_track: usize, index: u64) -> CtlResult<Box<Output>> {
        let (track, effect) = (self.track(key), self.effect);
        let block = Box::new(Block { index, effect, rate_hz: track.rate_hz, samples: track.block(of_track) });
        ask_until::<Stream, Block, Output>(stage, key, &block, index + 1, |output| output.blocks).await
    }

    /// Sends this block of every stream that has one.
    pub(super) async fn round(&self, stage: &Stage<'_>, index: usize, received: &mut Received) -> CtlResult {
        received.outputs.resize(self.tracks.len(), Vec::new());
        let ask = async |key: u64| self.ask(stage, key, index, index as u64).await.map(|output| (key, output));
        let keys = scattered(self.count).filter(|key| index < self.track(*key).blocks());
        let mut answers = stream::iter(keys).map(|key| Box::pin(ask(key))).buffer_unordered(IN_FLIGHT);
        while let Some((key, output)) = answers.try_next().await? {
            let (ours, track) = (output.hops.as_flattened(), key as usize % self.tracks.len());
            if let Some(wrong) =
                difference(ours.as_flattened(), self.expected[track][index * BLOCK..][..BLOCK].as_flattened())
            {
                received.wrong.get_or_insert(format!("stream {key}, block {index}: {wrong}"));
            }
            if key == track as u64 {
                received.outputs[track].extend_from_slice(ours);
            }
            received.blocks += 1;
            stage.progress.told(received.blocks);
        }
        Ok(())
    }
}

/// All keys, in an order in which those under way are in different shards: a shard has a range of keys.
pub(super) fn scattered(count: u64) -> impl Iterator<Item = u64> {
    let stride = count.div_ceil(IN_FLIGHT as u64);
    (0..stride).flat_map(move |first| (first..count).step_by(stride as usize))
}
