//! A handler that scores with a dense network of 3,104 constant weights: 16 features, layers of 64 and 32, one output.

use ringfleet_actor::prelude::*;

const fn weights<const ROWS: usize, const COLUMNS: usize>(seed: usize) -> [[f32; COLUMNS]; ROWS] {
    let mut weights = [[0.0; COLUMNS]; ROWS];
    let mut at = 0;
    while at < ROWS * COLUMNS {
        weights[at / COLUMNS][at % COLUMNS] = ((at + seed) * 2_654_435_761 % 100_003) as f32 / 200_000.0 - 0.25;
        at += 1;
    }
    weights
}

const W1: [[f32; 16]; 64] = weights(1);
const W2: [[f32; 64]; 32] = weights(2_000);
const W3: [f32; 32] = weights::<1, 32>(5_000)[0];

#[message]
pub struct Payment {
    pub cents: u32,
    pub feature: u32,
}

#[message]
pub struct Score {
    pub value: f32,
}

#[actor(name = "test.card", max_sends = 1)]
#[derive(Default)]
pub struct Card {
    features: [f32; 16],
}

#[handlers]
impl Card {
    fn on_payment(&mut self, m: &Payment, ctx: &mut Ctx) {
        for i in 0..16 {
            let added = if i == m.feature as usize % 16 { m.cents as f32 / 1e4 } else { 0.0 };
            self.features[i] = self.features[i] * 0.75 + added;
        }
        let mut first = [0.0_f32; 64];
        for o in 0..64 {
            let mut sum = 0.0_f32;
            for i in 0..16 {
                sum += W1[o][i] * self.features[i];
            }
            first[o] = sum.max(0.0);
        }
        let mut value = 0.0_f32;
        for o in 0..32 {
            let mut sum = 0.0_f32;
            for i in 0..64 {
                sum += W2[o][i] * first[i];
            }
            value += W3[o] * sum.max(0.0);
        }
        ctx.reply(&Score { value })
    }
}
