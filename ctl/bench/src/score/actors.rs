//! The actors of `bench score`: accounts that keep 16 features and score them at every event.

use ringfleet_actor::prelude::*;
use ringfleet_actor::{Model, Table};
use ringfleet_actors::hop::mixed;

pub(super) const FEATURES: usize = 16;

pub(super) const MODEL: Model<FEATURES> = Model::new("score.model");
/// One row: the least score that is an alert.
pub(super) const THRESHOLD: Table<f32> = Table::new("score.threshold");
/// The large table that is replaced.
pub(super) const REFERENCE: Table<u64> = Table::new("score.reference");
pub(super) const WEIGHTS: Table<Weights> = Table::new("score.weights");
pub(super) const ALERTS: Topic<Suspicion> = Topic::new("score.alerts");

/// A network of 16, 64, 32 and 1 values, without biases.
#[plain]
pub(super) struct Weights {
    pub first: [[f32; FEATURES]; 64],
    pub second: [[f32; 64]; 32],
    pub last: [f32; 32],
}

/// An event from a client.
#[message]
pub(super) struct Spending {
    /// Its number among those of its client.
    pub id: u32,
    pub cents: u16,
    pub category: u16,
}

/// The alert of the event with this `id`.
#[message]
pub(super) struct Suspicion {
    pub id: u32,
    pub score: f32,
}

/// An event that goes on to a random account until a deadline.
#[message]
pub(super) struct Lap {
    pub until_ms: u64,
    pub seed: u32,
    pub hops: u32,
    pub accounts: u32,
}

/// Asks for the account's [`Tally`], and starts the account afresh.
#[message]
pub(super) struct TallyTaken {}

#[message]
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Events that were scored.
    pub events: u32,
    /// Of their scores, in order.
    pub digest: u32,
    /// Alerts, or laps that ended here.
    pub marks: u32,
    /// The events of those laps.
    pub hops: u32,
}

/// Asks for a [`ReferenceRow`].
#[message]
pub(super) struct ReferenceAsked {
    pub row: u64,
}

#[message]
pub(super) struct ReferenceRow {
    pub value: u64,
    pub version: u32,
}

#[plain]
#[derive(Default)]
pub(super) struct Profile {
    /// The moving average of the amounts in each category.
    pub features: [f32; FEATURES],
    pub tally: Tally,
}

/// A profile whose features are spread as after many events, so that the first events are not easier to score than later ones.
#[device_fn]
pub(super) fn fresh(key: u64) -> Profile {
    let mut profile = Profile::default();
    for at in 0..FEATURES {
        profile.features[at] = 0.3 + (mixed(key, at as u32) % 4000) as f32 / 1e4;
    }
    profile
}

#[device_fn]
pub(super) fn observe(profile: &mut Profile, cents: u16, category: u16) {
    let at = category as usize % FEATURES;
    profile.features[at] = profile.features[at] * 0.75 + cents as f32 / 262_144.0;
}

#[device_fn]
pub(super) fn count(profile: &mut Profile, score: f32) {
    profile.tally.events += 1;
    profile.tally.digest = profile.tally.digest.wrapping_mul(31).wrapping_add(score.to_bits());
}

/// Observes a lap's event and returns its next account, or ends the lap and returns `u64::MAX`.
#[device_fn]
fn advance(profile: &mut Profile, lap: &Lap, now_ms: u64) -> u64 {
    if now_ms >= lap.until_ms {
        profile.tally.marks += 1;
        profile.tally.hops += lap.hops;
        return u64::MAX;
    }
    let bits = mixed(lap.seed as u64, lap.hops);
    observe(profile, bits as u16, (bits >> 16) as u16);
    ((bits >> 32) * lap.accounts as u64) >> 32
}

/// Scores with an imported model.
#[actor(name = "score.account", max_sends = 1)]
#[derive(Default)]
pub(super) struct Account {
    profile: Profile,
}

#[handlers]
impl Account {
    fn on_spending(&mut self, m: &Spending, ctx: &mut Ctx) {
        observe(&mut self.profile, m.cents, m.category);
        let score = self.score(ctx);
        if score >= ctx.table(THRESHOLD)[0] {
            self.profile.tally.marks += 1;
            ctx.publish(ALERTS, &Suspicion { id: m.id, score })
        }
    }

    fn on_lap(&mut self, m: &Lap, ctx: &mut Ctx) {
        let next = advance(&mut self.profile, m, ctx.now().wall_ms());
        if next != u64::MAX {
            self.score(ctx);
            ctx.tell(Account::at(next), &Lap { hops: m.hops + 1, ..*m })
        }
    }

    fn on_tally_taken(&mut self, _m: &TallyTaken, ctx: &mut Ctx) {
        ctx.reply(&self.profile.tally);
        self.profile = fresh(ctx.key());
    }

    fn on_reference_asked(&mut self, m: &ReferenceAsked, ctx: &mut Ctx) {
        ctx.reply(&ReferenceRow { value: ctx.table(REFERENCE)[m.row as usize], version: ctx.table_version(REFERENCE) })
    }

    fn score(&mut self, ctx: &mut Ctx) -> f32 {
        // A copy, so that the rest of the state can stay in registers.
        let features = self.profile.features;
        let score = ctx.score(MODEL, &features);
        count(&mut self.profile, score);
        score
    }
}

/// Scores with its own code and a table of weights.
#[actor(name = "score.network", max_sends = 1)]
#[derive(Default)]
pub(super) struct Network {
    profile: Profile,
}

#[handlers]
impl Network {
    fn on_spending(&mut self, m: &Spending, ctx: &mut Ctx) {
        observe(&mut self.profile, m.cents, m.category);
        self.score(ctx)
    }

    fn on_lap(&mut self, m: &Lap, ctx: &mut Ctx) {
        let next = advance(&mut self.profile, m, ctx.now().wall_ms());
        if next != u64::MAX {
            self.score(ctx);
            ctx.tell(Network::at(next), &Lap { hops: m.hops + 1, ..*m })
        }
    }

    fn on_tally_taken(&mut self, _m: &TallyTaken, ctx: &mut Ctx) {
        ctx.reply(&self.profile.tally);
        self.profile = fresh(ctx.key());
    }

    /// The first layer is computed and used a quarter at a time, so that all values fit into registers.
    fn score(&mut self, ctx: &mut Ctx) {
        let weights = &ctx.table(WEIGHTS)[0];
        let mut second = [0.0_f32; 32];
        for quarter in 0..4 {
            let mut first = [0.0_f32; 16];
            for unit in 0..16 {
                let mut sum = 0.0_f32;
                for at in 0..FEATURES {
                    sum = weights.first[16 * quarter + unit][at].mul_add(self.profile.features[at], sum);
                }
                first[unit] = sum.max(0.0);
            }
            for unit in 0..32 {
                let mut sum = second[unit];
                for at in 0..16 {
                    sum = weights.second[unit][16 * quarter + at].mul_add(first[at], sum);
                }
                second[unit] = sum;
            }
        }
        let mut score = 0.0_f32;
        for at in 0..32 {
            score = weights.last[at].mul_add(second[at].max(0.0), score);
        }
        count(&mut self.profile, score)
    }
}
