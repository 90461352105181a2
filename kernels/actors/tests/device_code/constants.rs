//! Constants of every shape, with the values that are hardest to write as literals.

use ringfleet_actor::prelude::*;

#[plain]
pub struct Split {
    pub feature: u8,
    pub threshold: f64,
    pub is_leaf: bool,
    pub children: [i16; 2],
}

#[plain]
pub struct Floats {
    pub singles: [f32; 8],
    pub doubles: [f64; 8],
}

const TREE: [Split; 2] = [
    Split { feature: 3, threshold: -0.1, is_leaf: false, children: [1, i16::MIN] },
    Split { feature: 255, threshold: f64::INFINITY, is_leaf: true, children: [-1, 7] },
];
pub const FLOATS: Floats = Floats {
    singles: [
        -0.0,
        0.1,
        f32::MIN,
        f32::NEG_INFINITY,
        f32::from_bits(1),
        f32::from_bits(0x807f_ffff),
        f32::from_bits(0xffc0_1234),
        f32::MIN_POSITIVE,
    ],
    doubles: [
        -0.0,
        0.1,
        f64::MAX,
        f64::INFINITY,
        f64::from_bits(1),
        f64::MIN_POSITIVE,
        f64::from_bits(0xfff8_0000_0000_1234),
        1e-300,
    ],
};
const SIGNALLING: Floats =
    Floats { singles: [f32::from_bits(0x7f80_0001); 8], doubles: [f64::from_bits(0x7ff0_0000_0000_0001); 8] };
const PAIRS: [(u8, i128); 3] = [(1, i128::MIN), (0, -1), (200, 1 << 70)];
/// A copy for each use would exceed the memory of a handler.
static LARGE: [u64; 3_000] = [7; 3_000];

#[message]
pub struct Pick {
    pub at: u32,
}

#[actor(name = "test.constants", init = zero)]
pub struct Constants {
    floats: Floats,
    split: Split,
    sum: u64,
}

#[handlers]
impl Constants {
    fn on_pick(&mut self, m: &Pick, _ctx: &mut Ctx) {
        let at = m.at as usize;
        self.floats = if at < 200 { FLOATS } else { SIGNALLING };
        self.split = TREE[at % 2];
        self.sum ^= (PAIRS[at % 3].1 >> 64) as u64 ^ PAIRS[at % 3].0 as u64;
        self.sum ^= LARGE[at % 3_000] + LARGE[1] + FLOATS.doubles[at % 8].to_bits() % 7;
    }
}
