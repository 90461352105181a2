//! An actor that reads a table of structs and scores with a model.

use ringfleet_actor::floats::F16;
use ringfleet_actor::prelude::*;
use ringfleet_actor::{Model, Table};

/// A row of [`ZONES`].
#[plain]
pub struct Zone {
    id: u32,
    scale: F16,
    name: BoundedString<8>,
    grid: [i16; 3],
}

/// A row of [`NETWORK`].
#[plain]
pub struct Layer {
    weight: [[F16; 7]; 5],
    bias: [f32; 5],
}

/// A table whose rows have padding, text, a narrow float and an array.
pub const ZONES: Table<Zone> = Table::new("test.zones");
/// A table whose row has a matrix.
pub const NETWORK: Table<Layer> = Table::new("test.network");
/// A model with as many features as those in `ctl/tables/fixtures`.
pub const RISK: Model<7> = Model::new("test.risk");

/// Asks for a [`FoundZone`].
#[message]
pub struct FindZone {
    row: u32,
}

/// A row of [`ZONES`].
#[message]
pub struct FoundZone {
    version: u32,
    id: u32,
    scale: F16,
    name: BoundedString<8>,
    grid: [i16; 3],
}

/// Asks for the [`Assessment`] of [`RISK`].
#[message]
pub struct Assess {
    /// What the model is given.
    pub features: [f32; 7],
}

/// Asks for one weight of [`NETWORK`] plus its bias, as an [`Assessment`].
#[message]
pub struct Weigh {
    output: u32,
    input: u32,
}

/// A number, and the version that it came from.
#[message]
pub struct Assessment {
    /// The version.
    pub version: u32,
    /// The number.
    pub score: f32,
}

/// Answers from its tables.
#[actor(name = "test.scorer")]
#[derive(Default)]
pub struct Scorer {
    asked: u32,
}

#[handlers]
impl Scorer {
    fn on_find_zone(&mut self, m: &FindZone, ctx: &mut Ctx) {
        self.asked += 1;
        let (zone, version) = (ctx.table(ZONES)[m.row as usize], ctx.table_version(ZONES));
        ctx.reply(&FoundZone { version, id: zone.id, scale: zone.scale, name: zone.name, grid: zone.grid })
    }

    fn on_assess(&mut self, m: &Assess, ctx: &mut Ctx) {
        self.asked += 1;
        let (score, version) = (ctx.score(RISK, &m.features), ctx.table_version(RISK));
        ctx.reply(&Assessment { version, score })
    }

    fn on_weigh(&mut self, m: &Weigh, ctx: &mut Ctx) {
        self.asked += 1;
        let weight = ctx.table(NETWORK)[0].weight[m.output as usize][m.input as usize].to_f32();
        let (score, version) = (weight + ctx.table(NETWORK)[0].bias[m.output as usize], ctx.table_version(NETWORK));
        ctx.reply(&Assessment { version, score })
    }
}
