//! Streams through a short-time Fourier transform and back.
//!
//! Each [`stream::Stream`] cuts its samples into overlapping frames, scales every frequency bin by a gain that depends on the bin's
//! past, and adds the frames up again. [`serial`] is the reference.

pub mod serial;
pub mod stream;
#[cfg(test)]
mod tests;

use ringfleet_actor::TypeDescriptor;
use ringfleet_actor::prelude::*;

/// The samples of one transform.
pub const FRAME: usize = 1024;
/// From one frame to the next. The output is this much later than the input.
pub const HOP: usize = FRAME / 2;
/// The frames that one block completes.
pub const FRAMES: usize = 4;
/// The samples of one block.
pub const BLOCK: usize = FRAMES * HOP;
/// Frequencies from 0 to half the sample rate.
pub const BINS: usize = FRAME / 2 + 1;
/// The largest magnitude of a sample, so that the squares of powers stay finite. Full scale is 1.
pub const SAMPLE_MAX: f32 = 32_768.0;

/// Added to every power, so that silence gives neither 0 / 0 nor subnormals.
const TINY: f32 = 1e-12;
/// Denoising: the share of a bin's smoothed power that the next frame keeps.
const SMOOTHING: f32 = 0.6;
/// The first frames are too few for their minimum to mean anything.
const WARM_UP: u64 = 4;
/// The mean power of noise, over the minimum of its smoothed power.
const BIAS: f32 = 3.0;
/// The weight of the last frame's clean power in the estimate for this one.
const INERTIA: f32 = 0.85;
/// Noise is lowered by at most 20 dB.
const GAIN_MIN: f32 = 0.1;
/// Separation: the share of the covariance that the next frame keeps.
const MEMORY: f32 = 0.9;

/// Left and right. A mono stream has silence on the right.
pub type Samples = [[f32; 2]; BLOCK];

/// What decides the gains.
#[plain]
#[repr(u32)]
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Effect {
    /// All gains are 1.
    #[default]
    Copy,
    /// A Wiener filter against steady noise.
    Denoise,
    /// Keeps what comes from one direction. The input less the output is the ambience.
    Direct,
}

/// The next samples of a stream. The answer is an [`Output`].
#[message(bulk)]
pub struct Block {
    /// Its number, from 0. Only the next block is processed, so asking again is safe.
    pub index: u64,
    /// What to do with it.
    pub effect: Effect,
    /// Samples per second.
    pub rate_hz: u32,
    /// The samples.
    pub samples: Samples,
}

/// A stream's latest output.
#[message(bulk)]
pub struct Output {
    /// How many blocks the stream has processed.
    pub blocks: u64,
    /// The result of the last one, a hop at a time.
    pub hops: [[[f32; 2]; HOP]; FRAMES],
}

/// Makes a stream process its last block again and again, to measure a device without a network.
#[message]
pub struct Repeat {
    /// The number of blocks to stop at.
    pub until: u64,
}

/// Asks for [`Processed`].
#[message]
pub struct ProcessedAsked {}

/// How far a stream is.
#[message]
pub struct Processed {
    /// How many blocks it has processed.
    pub blocks: u64,
}

/// The actor types of this application.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![stream::Stream]
}
