//! The reference: one frame at a time, through a transform in place.

use std::f64::consts::PI;
use std::sync::LazyLock;

use ringfleet_actor::math;

use super::{BIAS, BINS, Effect, FRAME, GAIN_MIN, HOP, INERTIA, MEMORY, SMOOTHING, TINY, WARM_UP};

type Complex = [f32; 2];

struct Tables {
    window: [f32; FRAME],
    roots: [Complex; FRAME],
    /// Where a transform leaves each result.
    places: [usize; FRAME],
}

static TABLES: LazyLock<Tables> = LazyLock::new(|| {
    let angle = |n: usize| PI * n as f64 / FRAME as f64;
    Tables {
        window: std::array::from_fn(|n| math::sin(angle(n)) as f32),
        roots: std::array::from_fn(|n| [math::cos(2.0 * angle(n)) as f32, -math::sin(2.0 * angle(n)) as f32]),
        places: std::array::from_fn(|n| (0..5).fold(0, |place, digit| 4 * place + (n >> (2 * digit)) % 4)),
    }
});

/// Decimation in frequency, with radix 4.
fn transform(points: &mut [Complex; FRAME], roots: &[Complex; FRAME]) {
    let turn = |[re, im]: Complex, [cos, sin]: Complex| [re * cos - im * sin, re * sin + im * cos];
    let (add, sub) =
        (|a: Complex, b: Complex| [a[0] + b[0], a[1] + b[1]], |a: Complex, b: Complex| [a[0] - b[0], a[1] - b[1]]);
    for span in [256, 64, 16, 4, 1] {
        let stride = FRAME / 4 / span;
        for group in points.chunks_exact_mut(4 * span) {
            for at in 0..span {
                let (a, b, c, d) = (group[at], group[at + span], group[at + 2 * span], group[at + 3 * span]);
                let (sum, gap, odd, cut) = (add(a, c), sub(a, c), add(b, d), sub(b, d));
                group[at] = add(sum, odd);
                group[at + span] = turn([gap[0] + cut[1], gap[1] - cut[0]], roots[at * stride]);
                group[at + 2 * span] = turn(sub(sum, odd), roots[2 * at * stride]);
                group[at + 3 * span] = turn([gap[0] - cut[1], gap[1] + cut[0]], roots[3 * at * stride]);
            }
        }
    }
}

/// One stream.
#[derive(Clone, Debug)]
pub struct Serial {
    effect: Effect,
    window_frames: u64,
    frames: u64,
    last: [Complex; HOP],
    overlap: [Complex; HOP],
    /// By bin. Denoising: the smoothed power, its two minima, and the clean power. Separation: the covariance.
    bins: [[f32; 4]; BINS],
}

impl Serial {
    /// Before its first sample.
    #[must_use]
    pub fn new(effect: Effect, rate_hz: u32) -> Self {
        let (window_frames, silence) = ((2 * u64::from(rate_hz) / HOP as u64).max(8), [[0.0; 2]; HOP]);
        Self { effect, window_frames, frames: 0, last: silence, overlap: silence, bins: [[0.0; 4]; BINS] }
    }

    /// Replaces whole hops of input by the output, which is one hop late.
    pub fn process(&mut self, samples: &mut [[f32; 2]]) {
        let Tables { window, roots, places } = &*TABLES;
        for hop in samples.as_chunks_mut::<HOP>().0 {
            let mut spectrum: [Complex; FRAME] =
                std::array::from_fn(|n| if n < HOP { self.last[n] } else { hop[n - HOP] }.map(|it| window[n] * it));
            self.last = *hop;
            transform(&mut spectrum, roots);
            let gains: [f32; BINS] =
                std::array::from_fn(|k| self.gain(k, spectrum[places[k]], spectrum[places[(FRAME - k) % FRAME]]));
            let mut swapped: [Complex; FRAME] = std::array::from_fn(|k| {
                let (gain, [re, im]) = (gains[k.min(FRAME - k)], spectrum[places[k]]);
                [gain * im, gain * re]
            });
            transform(&mut swapped, roots);
            let sample = |n: usize| [1, 0].map(|part| window[n] / FRAME as f32 * swapped[places[n]][part]);
            for (n, (output, overlap)) in hop.iter_mut().zip(&mut self.overlap).enumerate() {
                let [left, right] = sample(n);
                *output = [overlap[0] + left, overlap[1] + right];
                *overlap = sample(HOP + n);
            }
            self.frames += 1;
        }
    }

    fn gain(&mut self, bin: usize, up: Complex, down: Complex) -> f32 {
        let left = [0.5 * (up[0] + down[0]), 0.5 * (up[1] - down[1])];
        let right = [0.5 * (up[1] + down[1]), 0.5 * (down[0] - up[0])];
        let norm = |[re, im]: Complex| re * re + im * im;
        match self.effect {
            Effect::Copy => 1.0,
            Effect::Denoise => {
                let ([smoothed, lowest, candidate, clean], power) =
                    (&mut self.bins[bin], norm(left) + norm(right) + TINY);
                let keep = SMOOTHING.min(self.frames as f32 / (self.frames + 1) as f32);
                *smoothed = keep * *smoothed + (1.0 - keep) * power;
                (*lowest, *candidate) = match self.frames {
                    ..WARM_UP => (*smoothed, *smoothed),
                    frames if frames.is_multiple_of(self.window_frames) => (candidate.min(*smoothed), *smoothed),
                    _ => (lowest.min(*smoothed), candidate.min(*smoothed)),
                };
                let noise = BIAS * *lowest;
                let signal = INERTIA * *clean + (1.0 - INERTIA) * (power - noise).max(0.0);
                let gain = (signal / (signal + noise)).max(GAIN_MIN);
                *clean = gain * gain * power;
                gain
            }
            Effect::Direct => {
                let cross = [left[0] * right[0] + left[1] * right[1], left[1] * right[0] - left[0] * right[1]];
                for (sum, product) in self.bins[bin].iter_mut().zip([norm(left), norm(right), cross[0], cross[1]]) {
                    *sum = MEMORY * *sum + (product + TINY);
                }
                let [left, right, re, im] = self.bins[bin];
                (((left - right) * (left - right) + 4.0 * norm([re, im])) / ((left + right) * (left + right))).min(1.0)
            }
        }
    }
}
