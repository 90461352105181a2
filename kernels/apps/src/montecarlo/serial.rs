//! The sums of a job from plain loops on one thread, added in the documented orders of parallel loops and reductions.
//!
//! It shares only `fold` with the actors.

use ringfleet_actor::math::f32::{exp, ln};
use ringfleet_actor::reduction::fold;

use super::samples::{Contract, Loss, PAIRS, SUMS, THRESHOLDS};
use super::stream::{Job, Sums};

const CENTRE: [f32; 9] = [
    2.810_226_4e-8,
    3.432_739_4e-7,
    -3.523_387_7e-6,
    -4.391_506_5e-6,
    2.185_808_7e-4,
    -1.253_725e-3,
    -4.177_681_6e-3,
    0.246_640_73,
    1.501_409_4,
];
const TAIL: [f32; 9] = [
    -2.002_142_6e-4,
    1.009_505_6e-4,
    1.349_343_2e-3,
    -3.673_428_4e-3,
    5.739_507_7e-3,
    -7.622_461_3e-3,
    9.438_870_5e-3,
    1.001_674,
    2.832_976_8,
];

/// What the streams compute for a job.
#[must_use]
pub fn sums(job: &Job) -> Sums {
    let streams: Vec<Sums> = (0..job.streams).map(|stream| stream_sums(job, stream)).collect();
    // Sums of floats do not fault, and no streams give zeroes.
    fold(&streams).unwrap_or_default()
}

/// The share of one stream.
#[must_use]
pub fn stream_sums(job: &Job, stream: u32) -> Sums {
    let mut total = [0.0; SUMS];
    let chunk = 32 * job.iterations.div_ceil(4096).max(1);
    for batch in 0..job.batches {
        let mut chunks = Vec::new();
        for first in (0..job.iterations).step_by(chunk as usize) {
            let mut lanes = [[0.0; SUMS]; 32];
            for iteration in first..job.iterations.min(first + chunk) {
                let counter = [batch * job.iterations + iteration, stream, job.sequence, 0];
                let mut numbers = Normals { counter, key: job.seed, words: [0; 4], drawn: 0 };
                let sample = match job.contract.steps {
                    0 => scenario(&job.loss, &mut numbers),
                    _ => paths(&job.contract, &mut numbers),
                };
                add(&mut lanes[iteration as usize % 32], sample.map(f64::from));
            }
            chunks.push(pairwise(&mut lanes));
        }
        add(&mut total, pairwise(&mut chunks));
    }
    Sums { of: total }
}

fn add(to: &mut [f64; SUMS], values: [f64; SUMS]) {
    to.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
}

fn pairwise(parts: &mut [[f64; SUMS]]) -> [f64; SUMS] {
    let mut count = parts.len();
    while count > 1 {
        let half = count.next_power_of_two() / 2;
        for at in half..count {
            let high = parts[at];
            add(&mut parts[at - half], high);
        }
        count = half;
    }
    parts.first().copied().unwrap_or_default()
}

/// The normal numbers of one iteration.
struct Normals {
    counter: [u32; 4],
    key: [u32; 2],
    words: [u32; 4],
    drawn: usize,
}

impl Normals {
    fn draw(&mut self) -> f32 {
        if self.drawn.is_multiple_of(4) {
            self.words = philox(self.counter, self.key);
            self.counter[3] += 1;
        }
        let bits = self.words[self.drawn % 4];
        self.drawn += 1;
        let tails = ((bits % (1 << 23)) as f32 + 0.5) / 8_388_608.0;
        let w = -ln(tails * (2.0 - tails));
        let (x, [highest, rest @ ..]) = if w < 5.0 { (w - 2.5, CENTRE) } else { (w.sqrt() - 3.0, TAIL) };
        let size = rest.iter().fold(highest, |p, c| c + x * p) * (1.0 - tails) * std::f32::consts::SQRT_2;
        if bits >> 31 == 0 { size } else { -size }
    }
}

fn philox(mut c: [u32; 4], mut key: [u32; 2]) -> [u32; 4] {
    for _ in 0..10 {
        let (a, b) = (0xd251_1f53 * u64::from(c[0]), 0xcd9e_8d57 * u64::from(c[2]));
        c = [(b >> 32) as u32 ^ c[1] ^ key[0], b as u32, (a >> 32) as u32 ^ c[3] ^ key[1], a as u32];
        key = [key[0].wrapping_add(0x9e37_79b9), key[1].wrapping_add(0xbb67_ae85)];
    }
    c
}

fn paths(contract: &Contract, numbers: &mut Normals) -> [f32; SUMS] {
    let Contract { strike, sign, drift, diffusion, shift, interest, steps } = *contract;
    let share = 1.0 / steps as f32;
    let mut sums = [0.0; SUMS];
    for _ in 0..PAIRS {
        let [mut walk, mut first, mut prices, mut logs, mut walked, mut timed] = [[0.0_f32; 2]; 6];
        for step in 1..steps + 1 {
            let number = numbers.draw();
            let pair = [shift + number, shift - number];
            if step == 1 {
                first = pair;
            }
            for side in 0..2 {
                walk[side] += pair[side];
                let log = drift * step as f32 + diffusion * walk[side];
                let price = exp(log);
                prices[side] += price;
                logs[side] += log;
                walked[side] += price * walk[side];
                timed[side] += price * step as f32;
            }
        }
        let [up, down] = [0, 1].map(|side| {
            let average = prices[side] * share;
            let gain = sign * (average - strike);
            let weight = if shift == 0.0 { 1.0 } else { exp(shift * (0.5 * steps as f32 * shift - walk[side])) };
            let control = if steps == 1 { average } else { (sign * (exp(logs[side] * share) - strike)).max(0.0) };
            let paid = if gain > 0.0 { weight } else { 0.0 };
            let (walked, timed) = (diffusion * walked[side] * share, timed[side] * share);
            let vega = walked - diffusion * diffusion * timed;
            let rho = sign * timed * share - gain;
            let theta = interest * gain - sign * (drift * timed + 0.5 * walked);
            let [price, delta, gamma, vega, rho, theta] =
                [gain, average, first[side], vega, rho, theta].map(|value| paid * value);
            [price, delta, gamma, vega, rho, theta, weight * control, price * gain]
        });
        let mean: [f32; 8] = std::array::from_fn(|at| 0.5 * (up[at] + down[at]));
        for (at, value) in mean[..7].iter().enumerate() {
            sums[at] += value;
            sums[7 + at] += value * value;
        }
        sums[14] += mean[0] * mean[6];
        sums[15] += mean[7];
    }
    sums
}

fn scenario(model: &Loss, numbers: &mut Normals) -> [f32; SUMS] {
    let mut loss = model.constant;
    for (linear, quadratic) in model.linear.iter().zip(model.quadratic).take(4 * model.blocks as usize) {
        let number = numbers.draw();
        loss += number * (linear + quadratic * number);
    }
    let mut sums = [0.0; SUMS];
    if loss > model.threshold {
        let weight = exp(model.offset - model.twist * loss);
        let exceeded = (0..THRESHOLDS).filter(|at| loss > model.threshold + model.spacing * *at as f32).count();
        let excess = weight * (loss - model.threshold);
        sums[..exceeded].fill(weight);
        sums[8..11].copy_from_slice(&[weight * weight, excess, excess * excess]);
    }
    sums
}
