//! Every kind of summary keeps its released layout, and leaves the released bytes after the same events.

use ringfleet_actor::event_time::{Alarm, Watermark};
use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::StateSlot;
use ringfleet_actor::{ActorId, AnyBehaviour, AnyMessage, Envelope, Flags, Hlc, SendBuffer, SetId, package};
use ringfleet_ir::summaries::{Kind, Spec};

use super::FIXTURES;
use super::pinned::Pinned;

/// The fixture `meter-1.rfpk` is what 3a53b0fc built of [`Meter`]. `meter-2.rfpk` has the version 102.
const VERSION: u64 = 101;
/// The kinds that the next release has to pin.
const UNRELEASED: [Kind; 2] = [Kind::Rolling, Kind::Buckets];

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

/// The state after samples that are out of order, wrap each ring, overflow each list and exceed the range of the quantiles.
fn state_after_samples(handle: impl Fn(&mut [u8], &Envelope, &mut Ctx<'_>)) -> Vec<u8> {
    let (mut state, me) = (StateSlot::new(Meter::TYPE_DESCRIPTOR), ActorId::new(SetId(1), 7));
    for step in 0..200_u64 {
        let at_ms = 3_500_000 + 700 * step + step * 7919 % 9000;
        let sample = Sample { at_ms, item: step * step % 23, value: (step * 104_729 % 181) as f64 / 10.0 - 5.0 };
        let message = sample.with_payload(|bytes| Envelope::new(me, me, Sample::DESCRIPTOR.kind, Flags::NONE, bytes));
        let (message, mut sends) = (message.expect("a short message"), SendBuffer::new());
        let mut draws = ringfleet_abi::Draws::new(0);
        handle(state.bytes_mut(), &message, &mut Ctx::new(me, &message, Hlc(0), &mut sends, &mut draws));
    }
    state.bytes_mut()[..Meter::TYPE_DESCRIPTOR.state_bytes].to_vec()
}

fn linked_state() -> Vec<u8> {
    state_after_samples(|state, message, ctx| (Meter::TYPE_DESCRIPTOR.handle)(state, message, ctx).expect("no fault"))
}

#[test]
fn every_kind_of_summary_has_its_released_layout_and_bytes() {
    let (ty, state, mut pinned) = (Meter::TYPE_DESCRIPTOR, linked_state(), Pinned::default());
    pinned.text("layout", ty.layout_hash);
    for pair in ty.state.windows(2) {
        pinned.bytes(format!("state-{}", pair[0].name), state[pair[0].offset..pair[1].offset].to_vec());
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
    ] {
        let spec = Spec::of_options(options).unwrap();
        assert_eq!(Spec::of_name(&spec.to_string()), Some(spec));
        let name = Vec::from_iter(options.iter().map(|(option, value)| format!("{option}={value}"))).join(",");
        pinned.text(name, format_args!("{spec} {}", spec.bytes()));
        kinds.push(spec.kind);
    }
    kinds.dedup();
    kinds.extend(UNRELEASED);
    assert_eq!(kinds, Kind::ALL, "a new kind of summary needs its options here, and a fixture at its release");
    pinned.assert_as_in("3a53b0fc/summaries.txt", "Stored states have these bytes, so add a kind with a new name");
}

/// A package carries the code of its summaries, and a redeployment hands its states to today's code.
#[test]
fn a_package_of_3a53b0fc_leaves_the_same_summaries_as_this_build() {
    let bytes = std::fs::read(format!("{FIXTURES}/3a53b0fc/meter-1.rfpk")).unwrap();
    let released = Loaded::new(&bytes, interpret).unwrap();
    assert!(!released.package().pauses_for(&package::of(Meter::TYPE_DESCRIPTOR).unwrap()));
    let state = state_after_samples(|state, message, ctx| released.handle(state, message, ctx).unwrap());
    assert_eq!(state, linked_state());
}
