//! Every kind of summary keeps its released layout, and leaves the released bytes after the same events.

use ringfleet_actor::event_time::{Alarm, Watermark};
use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::StateSlot;
use ringfleet_actor::{
    ActorId, AnyBehaviour, AnyMessage, Envelope, Flags, Hlc, SendBuffer, SetId, TypeDescriptor, package,
};
use ringfleet_ir::summaries::{Kind, Spec};

use super::FIXTURES;
use super::pinned::Pinned;

/// The fixture `meter-1.rfpk` is what 3a53b0fc built of [`Meter`]. `meter-2.rfpk` has the version 102.
const VERSION: u64 = 101;
const ADVICE: &str = "Stored states have these bytes, so add a kind with a new name";

#[summary(sliding = "40s", buckets = 4, lateness = "20s")]
struct Recent;
#[summary(tumbling = "1h")]
struct Hour;
#[summary(decay = "10s")]
struct Fading;
#[summary(last = 4)]
struct Latest;
#[summary(distinct = 16)]
struct Items;
#[summary(quantiles = 10, low = -3)]
struct Spread;
#[summary(top = 3)]
struct Heaviest;
#[summary(map = 4)]
struct ByItem;

#[message]
struct Sample {
    at_ms: u64,
    item: u64,
    value: f64,
}

#[message]
struct Read {}

/// A whole number from each summary, which a shell script can predict.
#[message]
struct Seen {
    version: u64,
    watermark_ms: u64,
    watermarks: u64,
    alarms: u64,
    recent: u64,
    hour: u64,
    fading_micros: u64,
    latest: u64,
    items: u64,
    median: u64,
    heaviest: u64,
    by_item: u64,
}

#[actor(name = "meter")]
#[derive(Default)]
struct Meter {
    recent: Recent,
    hour: Hour,
    fading: Fading,
    latest: Latest,
    items: Items,
    spread: Spread,
    heaviest: Heaviest,
    by_item: ByItem,
    quiet: Alarm,
    watermark_ms: u64,
    watermarks: u64,
    alarms: u64,
}

#[handlers]
impl Meter {
    fn on_sample(&mut self, m: &Sample, _ctx: &mut Ctx) {
        self.recent.add(m.at_ms, m.value);
        self.hour.add(m.at_ms, m.value);
        self.fading.add(m.at_ms, m.value);
        self.latest.add(m.at_ms, m.value);
        self.items.add(m.item);
        self.spread.add(m.value);
        self.heaviest.add(m.item, 2);
        self.by_item.add(m.item, m.value);
        self.quiet.set_latest(m.at_ms + 5000);
    }

    fn on_watermark(&mut self, m: &Watermark, _ctx: &mut Ctx) {
        self.watermark_ms = m.time_ms;
        self.watermarks += 1;
        if self.quiet.fires(m.time_ms) {
            self.alarms += 1;
        }
    }

    fn on_read(&mut self, _m: &Read, ctx: &mut Ctx) {
        let at_ms = self.latest.time_ms(0);
        ctx.reply(&Seen {
            version: VERSION,
            watermark_ms: self.watermark_ms,
            watermarks: self.watermarks,
            alarms: self.alarms,
            recent: self.recent.sum(at_ms) as u64,
            hour: self.hour.sum(at_ms) as u64,
            fading_micros: (self.fading.weight(at_ms) * 1e6) as u64,
            latest: self.latest.sum() as u64,
            items: self.items.estimate() as u64,
            median: self.spread.quantile(0.5) as u64,
            heaviest: self.heaviest.weight(0),
            by_item: self.by_item.lookup(7, 0.0) as u64,
        });
    }
}

#[summary(rolling = "40s", capacity = 12, buckets = 4)]
struct Exact;
#[summary(buckets = "40s", step = "10s", keep = "variance, minimum, maximum")]
struct Full;
#[summary(buckets = "30s", step = "10s", keep = "maximum")]
struct Lean;

/// The kinds that 0e6b4bd0 added.
#[actor(name = "windows")]
#[derive(Default)]
struct Windows {
    values: Exact,
    items: Exact,
    full: Full,
    lean: Lean,
}

#[handlers]
impl Windows {
    fn on_sample(&mut self, m: &Sample, _ctx: &mut Ctx) {
        self.values.add(m.at_ms, m.value);
        self.items.add_item(m.at_ms, m.item);
        self.full.add(m.at_ms, m.value);
        self.lean.add(m.at_ms, m.value);
    }
}

/// The state after samples that are out of order, wrap each ring, overflow each list and exceed the range of the quantiles.
fn state_after_samples(ty: &'static TypeDescriptor, handle: impl Fn(&mut [u8], &Envelope, &mut Ctx<'_>)) -> Vec<u8> {
    let (mut state, me) = (StateSlot::new(ty), ActorId::new(SetId(1), 7));
    for step in 0..200_u64 {
        let at_ms = 3_500_000 + 700 * step + step * 7919 % 9000;
        let sample = Sample { at_ms, item: step * step % 23, value: (step * 104_729 % 181) as f64 / 10.0 - 5.0 };
        let message = sample.with_payload(|bytes| Envelope::new(me, me, Sample::DESCRIPTOR.kind, Flags::NONE, bytes));
        let (message, mut sends) = (message.expect("a short message"), SendBuffer::new());
        let mut draws = ringfleet_abi::Draws::new(0);
        handle(state.bytes_mut(), &message, &mut Ctx::new(me, &message, Hlc(0), &mut sends, &mut draws));
    }
    state.bytes_mut()[..ty.state_bytes].to_vec()
}

fn linked_state(ty: &'static TypeDescriptor) -> Vec<u8> {
    state_after_samples(ty, |state, message, ctx| (ty.handle)(state, message, ctx).expect("no fault"))
}

#[test]
fn every_kind_of_summary_has_its_released_layout_and_bytes() {
    let mut pinned = Pinned::default();
    for (prefix, ty) in [("", Meter::TYPE_DESCRIPTOR), ("windows-", Windows::TYPE_DESCRIPTOR)] {
        let state = linked_state(ty);
        pinned.text(format!("{prefix}layout"), ty.layout_hash);
        for (at, field) in ty.state.iter().enumerate() {
            let end = ty.state.get(at + 1).map_or(state.len(), |next| next.offset);
            pinned.bytes(format!("{prefix}state-{}", field.name), state[field.offset..end].to_vec());
        }
    }
    let watermark = Watermark::DESCRIPTOR;
    let fields = ringfleet_actor::plain::layout_hash(watermark.fields);
    pinned.text("watermark", format_args!("{} {} {fields}", watermark.kind, watermark.bytes));

    // Layouts store the settings that options and their defaults lead to.
    let mut kinds = Vec::new();
    for options in [
        &[("sliding", "1h")][..],
        &[("sliding", "1h"), ("buckets", "6"), ("lateness", "25m")],
        &[("tumbling", "1d")],
        &[("decay", "1h")],
        &[("last", "8")],
        &[("distinct", "256")],
        &[("quantiles", "1000")],
        &[("quantiles", "1000"), ("low", "-10"), ("error", "0.02")],
        &[("top", "8")],
        &[("map", "16")],
        &[("alarm", "")],
        &[("rolling", "30d")],
        &[("rolling", "1h"), ("capacity", "12"), ("buckets", "4")],
        &[("buckets", "30d"), ("step", "1d")],
        &[("buckets", "1h"), ("step", "7m"), ("keep", "count,variance,maximum")],
        &[("buckets", "1h"), ("step", "7m"), ("keep", "mean,minimum")],
    ] {
        let spec = Spec::of_options(options).unwrap();
        assert_eq!(Spec::of_name(&spec.to_string()), Some(spec));
        let name = Vec::from_iter(options.iter().map(|(option, value)| format!("{option}={value}"))).join(",");
        pinned.text(name, format_args!("{spec} {}", spec.bytes()));
        kinds.push(spec.kind);
    }
    kinds.dedup();
    assert_eq!(kinds, Kind::ALL, "a new kind of summary needs its options here, and a fixture at its release");
    pinned.assert_as_in("3a53b0fc/summaries.txt", ADVICE);
    pinned.assert_as_in("0e6b4bd0/summaries.txt", ADVICE);
}

/// A package carries the code of its summaries, and a redeployment hands its states to today's code.
#[test]
fn a_package_of_3a53b0fc_leaves_the_same_summaries_as_this_build() {
    let bytes = std::fs::read(format!("{FIXTURES}/3a53b0fc/meter-1.rfpk")).unwrap();
    let released = Loaded::new(&bytes, interpret).unwrap();
    assert!(!released.package().pauses_for(&package::of(Meter::TYPE_DESCRIPTOR).unwrap()));
    let state = state_after_samples(Meter::TYPE_DESCRIPTOR, |state, message, ctx| {
        released.handle(state, message, ctx).unwrap()
    });
    assert_eq!(state, linked_state(Meter::TYPE_DESCRIPTOR));
}
