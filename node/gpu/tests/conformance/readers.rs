//! Actors that read shared tables, and seeded models for them.

use ringfleet_abi::hash::mix64;
use ringfleet_abi::model::{
    BLOCK, CATEGORICAL, DENSE, FEATURE_SHIFT, GROUP, HAS_CATEGORIES, IDENTITY, MAGIC, NEGATE, RELU, SEVERAL, SIGMOID,
    TANH, TREES,
};
use ringfleet_actor::prelude::*;
use ringfleet_actor::{Model, MultiModel, Table};

#[plain]
pub struct Rate {
    pub is_active: bool,
    pub bands: [[i16; 3]; 2],
    pub cents: u32,
    pub scale: f64,
}

pub const FEATURES: usize = 7;

pub const NUMBERS: Table<u64> = Table::new("test.numbers");
pub const RATES: Table<Rate> = Table::new("test.rates");
pub const GRIDS: Table<[[u8; 3]; 5]> = Table::new("test.grids");
pub const MODEL: Model<FEATURES> = Model::new("test.model");
pub const OUTPUTS: MultiModel<FEATURES, FEATURES> = MODEL.with_outputs();

#[message]
pub struct Lookup {
    pub row: u64,
    pub outer: u32,
    pub inner: u32,
}
#[message]
pub struct Found {
    pub number: u64,
    pub scale: f64,
    pub cents: u32,
    pub band: i32,
    pub cell: u64,
}
#[message]
pub struct Describe {}
/// Of the numbers, the rates and the grids.
#[message]
pub struct Described {
    pub rows: [u32; 3],
    pub versions: [u32; 3],
}
/// Checks that each row of the numbers is their version, and tells `to` that version.
#[message]
pub struct Probe {
    pub to: u64,
    pub at_least: u64,
}
#[message]
pub struct Saw {
    pub version: u32,
}
#[message]
pub struct ProbeLater {}
#[message]
pub struct Report {}
#[message]
pub struct Probes {
    pub count: u64,
    pub versions_seen: u64,
    pub versions_told: u64,
    pub last: u32,
    /// Probes that saw a mix of versions, or an older one than they should.
    pub wrong: u32,
}

/// Small enough for a GPU's path for hot actors, which computes the state and the sends in two passes.
#[actor(name = "test.reader", max_sends = 1)]
#[derive(Default)]
pub struct Reader {
    count: u64,
    versions_seen: u64,
    versions_told: u64,
    last: u32,
    wrong: u32,
}

/// Where `Reader` indexes the numbers.
pub const INDEX_LINE: u32 = line!() + 5;

#[handlers]
impl Reader {
    fn on_lookup(&mut self, m: &Lookup, ctx: &mut Ctx) {
        let number = ctx.table(NUMBERS)[m.row as usize];
        let rate = ctx.table(RATES)[m.row as usize];
        let cell = ctx.table(GRIDS)[m.row as usize][m.outer as usize][m.inner as usize] as u64;
        let band = rate.bands[m.outer as usize % 2][m.inner as usize] as i32;
        let cents = if rate.is_active { rate.cents } else { 0 };
        ctx.reply(&Found { number, scale: rate.scale, cents, band, cell });
    }
    fn on_describe(&mut self, _m: &Describe, ctx: &mut Ctx) {
        let rows = [ctx.table(NUMBERS).len() as u32, ctx.table(RATES).len() as u32, ctx.table(GRIDS).len() as u32];
        let versions = [ctx.table_version(NUMBERS), ctx.table_version(RATES), ctx.table_version(GRIDS)];
        ctx.reply(&Described { rows, versions });
    }
    fn on_probe(&mut self, m: &Probe, ctx: &mut Ctx) {
        let version = ctx.table_version(NUMBERS);
        let first = ctx.table(NUMBERS)[0];
        let last = ctx.table(NUMBERS)[ctx.table(NUMBERS).len() - 1];
        if first != version as u64 || last != version as u64 || version < self.last || first < m.at_least {
            self.wrong += 1;
        }
        self.count += 1;
        self.versions_seen += version as u64;
        self.last = version;
        ctx.tell(Reader::at(m.to), &Saw { version });
    }
    fn on_saw(&mut self, m: &Saw, _ctx: &mut Ctx) {
        self.versions_told += m.version as u64;
    }
    fn on_probe_later(&mut self, _m: &ProbeLater, ctx: &mut Ctx) {
        ctx.after(3_600_000, &Probe { to: 0, at_least: 0 });
    }
    fn on_report(&mut self, _m: &Report, ctx: &mut Ctx) {
        ctx.reply(&Probes {
            count: self.count,
            versions_seen: self.versions_seen,
            versions_told: self.versions_told,
            last: self.last,
            wrong: self.wrong,
        });
    }
}

#[message]
pub struct Features {
    pub values: [f32; FEATURES],
}
#[message]
pub struct Score {
    pub value: f32,
}

#[message]
pub struct Classify {
    pub values: [f32; FEATURES],
}

#[actor(name = "test.scorer", max_sends = 1)]
#[derive(Default)]
pub struct Scorer {
    count: u64,
}

#[handlers]
impl Scorer {
    fn on_features(&mut self, m: &Features, ctx: &mut Ctx) {
        let value = ctx.score(MODEL, &m.values);
        self.count += 1;
        ctx.reply(&Score { value });
    }

    fn on_classify(&mut self, m: &Classify, ctx: &mut Ctx) {
        let mut values = m.values;
        values = ctx.scores(OUTPUTS, &values);
        ctx.reply(&Features { values });
    }
}

pub struct Seeded(pub u64);

impl Seeded {
    pub fn below(&mut self, end: u32) -> u32 {
        self.0 += 1;
        (mix64(self.0) % u64::from(end)) as u32
    }

    /// From -1 to 1.
    fn unit(&mut self) -> f32 {
        self.below(2_000_001) as f32 / 1e6 - 1.0
    }

    /// Numbers and categories; with `has_gaps`, also missing and extreme values.
    pub fn features(&mut self, has_gaps: bool) -> [f32; FEATURES] {
        std::array::from_fn(|_| match self.below(8) {
            0 if has_gaps => f32::NAN,
            1 if has_gaps => [f32::INFINITY, -0.0, 1e30, 1e-40][self.below(4) as usize],
            2..5 if has_gaps => self.below(80) as f32,
            _ => 3.0 * self.unit(),
        })
    }

    /// Two forests and a network as three outputs.
    pub fn several(&mut self, activation: u32) -> Vec<u32> {
        let mut words = vec![MAGIC, SEVERAL, FEATURES as u32, 0, activation, 0, 0, 3, 12, 0, 0, 0];
        for (at, part) in [self.forest(), self.network(), self.forest()].into_iter().enumerate() {
            words[3] += part[3];
            words.extend(part);
            words.resize(words.len().next_multiple_of(4), 0);
            words[9 + at] = words.len() as u32;
        }
        words
    }

    /// Three groups of trees of uneven depth. The second tests categories.
    pub fn forest(&mut self) -> Vec<u32> {
        const DEPTH: u32 = 5;
        let roots = 3 * GROUP;
        // Each node's depth, and whether its group has categories.
        let mut open: Vec<(u32, bool)> = (0..roots).map(|tree| (0, tree / GROUP == 1)).collect();
        let (mut nodes, mut sets) = (Vec::new(), Vec::new());
        while let Some(&(depth, has_categories)) = open.get(nodes.len()) {
            if depth == DEPTH || self.below(8) == 0 {
                nodes.push([f32::NAN.to_bits(), nodes.len() as u32]);
                continue;
            }
            let link = open.len() as u32 | (self.below(FEATURES as u32) << FEATURE_SHIFT) | (self.below(2) * NEGATE);
            open.extend([(depth + 1, has_categories); 2]);
            if has_categories && self.below(2) == 0 {
                nodes.push([sets.len() as u32, link | CATEGORICAL]);
                sets.extend([2, self.below(u32::MAX), self.below(u32::MAX)]);
            } else {
                nodes.push([(3.0 * self.unit()).to_bits(), link]);
            }
        }
        let values: Vec<u32> = nodes.iter().map(|_| self.unit().to_bits()).collect();
        let (base, scale) = (self.unit().to_bits(), 0.7_f32.to_bits());
        let header = [MAGIC, TREES, FEATURES as u32, roots as u32 * DEPTH, SIGMOID, base, scale, 3];
        let groups = [nodes.len() as u32, 0, DEPTH, DEPTH | HAS_CATEGORIES, DEPTH, 0];
        [&header[..], &groups, nodes.as_flattened(), &values, &sets].concat()
    }

    /// Three layers, whose widths are not whole blocks.
    pub fn network(&mut self) -> Vec<u32> {
        let mut words = vec![MAGIC, DENSE, FEATURES as u32, 0, SIGMOID, 0, 1_f32.to_bits(), 3];
        for (inputs, outputs, activation) in [(FEATURES, 37, RELU), (37, 9, TANH), (9, 1, IDENTITY)] {
            words.extend([inputs as u32, outputs as u32, activation, 0]);
            let weights = usize::next_multiple_of(outputs, BLOCK) * (inputs + 1);
            words.extend((0..weights).map(|_| (self.unit() / 3.0).to_bits()));
            words[3] += weights as u32;
        }
        words
    }
}
