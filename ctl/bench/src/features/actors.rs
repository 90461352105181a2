//! The actor of `bench features`: a card that keeps two sliding windows, and scores each payment.

use ringfleet_actor::Model;
use ringfleet_actor::prelude::*;

pub(super) const MODEL: Model<16> = Model::new("features.model");
pub(super) const RESULTS: Topic<Scored> = Topic::new("features.results");

#[summary(sliding = "1h", buckets = 12)]
pub(super) struct Hour;

#[summary(sliding = "6h", buckets = 6)]
pub(super) struct SixHours;

/// An event. Every field reaches the result, so that the check sees any byte that is wrong.
#[message]
pub(super) struct Payment {
    pub id: u64,
    pub at_ms: u64,
    pub merchant: u64,
    pub terminal: u64,
    pub device: u64,
    pub session: u64,
    pub cents: u32,
    pub km: u32,
    pub category: u32,
    pub country: u32,
    pub channel: u32,
    pub latitude: f32,
    pub longitude: f32,
    pub risk: f32,
}

const _: () = assert!(size_of::<Payment>() == 80);

/// The result of the payment with this `id`. Its windows include that payment.
#[message]
#[derive(Debug)]
pub(super) struct Scored {
    pub id: u64,
    /// The exclusive or of the payment's four identifiers.
    pub parties: u64,
    pub count: f32,
    pub cents_mean: f32,
    pub cents_max: f32,
    pub km_sum: f32,
    pub km_max: f32,
    pub score: f32,
}

#[actor(name = "features.card", max_sends = 1)]
#[derive(Default)]
pub(super) struct Card {
    cents: Hour,
    km: SixHours,
}

#[handlers]
impl Card {
    fn on_payment(&mut self, m: &Payment, ctx: &mut Ctx) {
        self.cents.add(m.at_ms, m.cents as f64);
        self.km.add(m.at_ms, m.km as f64);
        let count = self.cents.count(m.at_ms) as f32;
        let cents_mean = self.cents.mean(m.at_ms) as f32;
        let cents_max = self.cents.maximum(m.at_ms) as f32;
        let km_sum = self.km.sum(m.at_ms) as f32;
        let km_max = self.km.maximum(m.at_ms) as f32;
        // Scaled to about 0..1, where the generated trees split.
        let features = [
            m.cents as f32 / 65_536.0,
            m.km as f32 / 1024.0,
            m.category as f32 / 64.0,
            m.country as f32 / 256.0,
            m.channel as f32 / 8.0,
            m.latitude,
            m.longitude,
            m.risk,
            count / 24.0,
            cents_mean / 65_536.0,
            cents_max / 131_072.0,
            km_sum / 32_768.0,
            km_max / 2048.0,
            m.cents as f32 / (cents_mean + 32_768.0),
            m.cents as f32 / (cents_max + 1.0),
            m.km as f32 / (km_max + 1.0),
        ];
        let score = ctx.score(MODEL, &features);
        let parties = m.merchant ^ m.terminal ^ m.device ^ m.session;
        ctx.publish(RESULTS, &Scored { id: m.id, parties, count, cents_mean, cents_max, km_sum, km_max, score })
    }
}
