//! `audio.stream`: one stereo stream.
//!
//! The left channel is the real part of one complex transform, and the right one its imaginary part. The four frames of a block
//! are transformed together. The frame is the last variable of the busiest loops, so it runs along a CPU's vectors, and neighbouring
//! threads of a GPU touch neighbouring words.

use std::f64::consts::PI;

use ringfleet_actor::prelude::*;

use super::{
    BIAS, BINS, BLOCK, Block, Effect, FRAME, FRAMES, GAIN_MIN, HOP, INERTIA, MEMORY, Output, Processed, ProcessedAsked,
    Repeat, SMOOTHING, TINY, WARM_UP,
};

/// The butterflies of one stage.
const QUARTER: usize = FRAME / 4;

/// A complex number for each frame of a block.
#[plain]
pub struct Point {
    re: [f32; FRAMES],
    im: [f32; FRAMES],
}

/// Point `n` is at `[n / 4][n % 4]`, so that a butterfly owns its four results.
type Points = [[Point; 4]; QUARTER];

/// What a stream remembers of one frequency.
#[plain]
pub struct Bin {
    /// Of the current block.
    gains: [f32; FRAMES],
    smoothed: f32,
    /// The minimum of `smoothed` since the window before this one began, and since this one began.
    lowest: f32,
    candidate: f32,
    clean: f32,
    /// The covariance of the channels.
    left: f32,
    right: f32,
    cross_re: f32,
    cross_im: f32,
}

/// One stream.
#[actor(name = "audio.stream", width = warp, max_sends = 1)]
pub struct Stream {
    /// The last hop of the block before, and the current block.
    input: [[f32; 2]; HOP + BLOCK],
    /// The last hop of the current block.
    last: [[f32; 2]; HOP],
    /// The second half of the last frame, which waits for the next.
    overlap: [[f32; 2]; HOP],
    bins: [Bin; BINS],
    /// The result of the last transform. The scratch memory has room only for its input.
    spectrum: Points,
    /// The square root of a Hann window, used on the way in and on the way out.
    window: [f32; FRAME],
    /// The roots of unity, clockwise.
    roots: [[f32; 2]; FRAME],
    output: Output,
    effect: Effect,
    rate_hz: u32,
}

#[handlers]
impl Stream {
    fn on_block(&mut self, m: &Block, ctx: &mut Ctx) {
        if m.index == self.output.blocks {
            self.effect = m.effect;
            self.rate_hz = m.rate_hz;
            for i in par(0..BLOCK) {
                self.input[HOP + i] = m.samples[i];
            }
            self.process(ctx);
        }
        ctx.reply(&self.output)
    }

    fn on_repeat(&mut self, m: &Repeat, ctx: &mut Ctx) {
        if self.output.blocks < m.until {
            self.process(ctx);
            ctx.tell(Stream::at(ctx.key()), m);
        }
    }

    fn on_processed_asked(&mut self, _m: &ProcessedAsked, ctx: &mut Ctx) {
        ctx.reply(&Processed { blocks: self.output.blocks })
    }

    fn process(&mut self, ctx: &mut Ctx) {
        if self.output.blocks == 0 {
            self.tabulate();
        }
        for n in par(0..HOP) {
            self.input[n] = self.last[n];
        }
        for n in par(0..HOP) {
            self.last[n] = self.input[BLOCK + n];
        }
        let mut time: Points = ctx.scratch();
        for (n, frame) in par(0..QUARTER, 0..FRAMES) {
            for k in 0..4_usize {
                let (weight, at) = (self.window[4 * n + k], frame * HOP + 4 * n + k);
                let (left, right) = (self.input[at][0], self.input[at][1]);
                time[n][k].re[frame] = weight * left;
                time[n][k].im[frame] = weight * right;
            }
        }
        Self::transform(&mut time, &mut self.spectrum, &self.roots);
        self.update_gains();
        // With real and imaginary parts swapped before and after it, the same transform is the inverse.
        for (n, k, frame) in par(0..QUARTER, 0..4, 0..FRAMES) {
            let bin = 4 * n + k;
            let (row, column) = (Self::row_of(bin), bin >> 8 & 3);
            let (re, im) = (self.spectrum[row][column].re[frame], self.spectrum[row][column].im[frame]);
            let gain = self.bins[bin.min(FRAME - bin)].gains[frame];
            time[n][k].re[frame] = gain * im;
            time[n][k].im[frame] = gain * re;
        }
        Self::transform(&mut time, &mut self.spectrum, &self.roots);
        self.overlap_add();
        self.output.blocks += 1;
    }

    fn tabulate(&mut self) {
        for n in par(0..FRAME) {
            let angle = PI * n as f64 / FRAME as f64;
            self.window[n] = math::sin(angle) as f32;
            self.roots[n] = [math::cos(2.0 * angle) as f32, -math::sin(2.0 * angle) as f32];
        }
    }

    /// Five stages of radix 4, from `a` to `b`. [`Self::result`] reads what they leave.
    fn transform(a: &mut Points, b: &mut Points, roots: &[[f32; 2]; FRAME]) {
        Self::stage(b, a, roots, 0);
        Self::stage(a, b, roots, 2);
        Self::stage(b, a, roots, 4);
        Self::stage(a, b, roots, 6);
        Self::stage(b, a, roots, 8);
    }

    /// Pease's form of decimation in frequency: every stage reads the same places, and writes neighbours.
    fn stage(to: &mut Points, from: &Points, roots: &[[f32; 2]; FRAME], shift: u32) {
        let mask = (QUARTER - 1) >> shift << shift;
        for (n, frame) in par(0..QUARTER, 0..FRAMES) {
            let (a, column, turn) = (n / 4, n % 4, n & mask);
            let (b, c, d) = (a + QUARTER / 4, a + QUARTER / 2, a + 3 * QUARTER / 4);
            // Every load comes before the first store, so that a GPU waits for memory once.
            let (a_re, a_im) = (from[a][column].re[frame], from[a][column].im[frame]);
            let (b_re, b_im) = (from[b][column].re[frame], from[b][column].im[frame]);
            let (c_re, c_im) = (from[c][column].re[frame], from[c][column].im[frame]);
            let (d_re, d_im) = (from[d][column].re[frame], from[d][column].im[frame]);
            let (first_re, first_im) = (roots[turn][0], roots[turn][1]);
            let (second_re, second_im) = (roots[2 * turn][0], roots[2 * turn][1]);
            let (third_re, third_im) = (roots[3 * turn][0], roots[3 * turn][1]);
            let (sum_re, sum_im, gap_re, gap_im) = (a_re + c_re, a_im + c_im, a_re - c_re, a_im - c_im);
            let (odd_re, odd_im, cut_re, cut_im) = (b_re + d_re, b_im + d_im, b_re - d_re, b_im - d_im);
            to[n][0].re[frame] = sum_re + odd_re;
            to[n][0].im[frame] = sum_im + odd_im;
            to[n][1].re[frame] = (gap_re + cut_im) * first_re - (gap_im - cut_re) * first_im;
            to[n][1].im[frame] = (gap_re + cut_im) * first_im + (gap_im - cut_re) * first_re;
            to[n][2].re[frame] = (sum_re - odd_re) * second_re - (sum_im - odd_im) * second_im;
            to[n][2].im[frame] = (sum_re - odd_re) * second_im + (sum_im - odd_im) * second_re;
            to[n][3].re[frame] = (gap_re - cut_im) * third_re - (gap_im + cut_re) * third_im;
            to[n][3].im[frame] = (gap_re - cut_im) * third_im + (gap_im + cut_re) * third_re;
        }
    }

    /// Result `n` of a transform, whose index has its five digits to base 4 reversed.
    fn result(points: &Points, n: usize) -> Point {
        points[Self::row_of(n)][n >> 8 & 3]
    }

    /// The row of result `n`.
    fn row_of(n: usize) -> usize {
        (n & 3) << 6 | (n & 12) << 2 | (n & 48) >> 2 | (n & 192) >> 6
    }

    fn update_gains(&mut self) {
        let (effect, first) = (self.effect, self.output.blocks * FRAMES as u64);
        let window = (2 * self.rate_hz as u64 / HOP as u64).max(8);
        let phase = first % window;
        for k in par(0..BINS) {
            let (up, down) = (Self::result(&self.spectrum, k), Self::result(&self.spectrum, (FRAME - k) % FRAME));
            for frame in 0..FRAMES {
                let left = [0.5 * (up.re[frame] + down.re[frame]), 0.5 * (up.im[frame] - down.im[frame])];
                let right = [0.5 * (up.im[frame] + down.im[frame]), 0.5 * (down.re[frame] - up.re[frame])];
                let is_new_window = phase + frame as u64 == 0 || phase + frame as u64 == window;
                let gain = match effect {
                    Effect::Copy => 1.0,
                    Effect::Denoise => {
                        let power = Self::power(left) + Self::power(right) + TINY;
                        Self::denoise(&mut self.bins[k], power, first + frame as u64, is_new_window)
                    }
                    Effect::Direct => Self::direct(&mut self.bins[k], left, right),
                };
                self.bins[k].gains[frame] = gain;
            }
        }
    }

    fn power(value: [f32; 2]) -> f32 {
        value[0] * value[0] + value[1] * value[1]
    }

    /// A decision-directed Wiener filter. The noise is estimated from the minimum of the smoothed power over one to two windows.
    fn denoise(bin: &mut Bin, power: f32, frame: u64, is_new_window: bool) -> f32 {
        let keep = if frame < 2 { 0.5 * frame as f32 } else { SMOOTHING };
        bin.smoothed = keep * bin.smoothed + (1.0 - keep) * power;
        if frame < WARM_UP {
            bin.lowest = bin.smoothed;
            bin.candidate = bin.smoothed;
        } else if is_new_window {
            bin.lowest = bin.candidate.min(bin.smoothed);
            bin.candidate = bin.smoothed;
        } else {
            bin.lowest = bin.lowest.min(bin.smoothed);
            bin.candidate = bin.candidate.min(bin.smoothed);
        }
        let noise = BIAS * bin.lowest;
        let signal = INERTIA * bin.clean + (1.0 - INERTIA) * (power - noise).max(0.0);
        let gain = (signal / (signal + noise)).max(GAIN_MIN);
        bin.clean = gain * gain * power;
        gain
    }

    /// The square of the direct sound's share of the power: the difference of the covariance's eigenvalues over their sum.
    fn direct(bin: &mut Bin, left: [f32; 2], right: [f32; 2]) -> f32 {
        bin.left = MEMORY * bin.left + (Self::power(left) + TINY);
        bin.right = MEMORY * bin.right + (Self::power(right) + TINY);
        bin.cross_re = MEMORY * bin.cross_re + (left[0] * right[0] + left[1] * right[1] + TINY);
        bin.cross_im = MEMORY * bin.cross_im + (left[1] * right[0] - left[0] * right[1] + TINY);
        let (gap, sum) = (bin.left - bin.right, bin.left + bin.right);
        ((gap * gap + 4.0 * Self::power([bin.cross_re, bin.cross_im])) / (sum * sum)).min(1.0)
    }

    fn overlap_add(&mut self) {
        for n in par(0..HOP) {
            let (rising, falling) = (Self::result(&self.spectrum, n), Self::result(&self.spectrum, HOP + n));
            let (up, down) = (self.window[n] / FRAME as f32, self.window[HOP + n] / FRAME as f32);
            for frame in 0..FRAMES {
                let before = self.overlap[n];
                self.output.hops[frame][n] = [before[0] + up * rising.im[frame], before[1] + up * rising.re[frame]];
                self.overlap[n] = [down * falling.im[frame], down * falling.re[frame]];
            }
        }
    }
}
