//! Windows and sketches leave the same bytes in rustc's code, in the interpreter and on the host.

use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::StateSlot;
use ringfleet_actor::windows::{Stats, Totals};
use ringfleet_actor::{ActorId, AnyBehaviour, Envelope, Flags, Hlc, Plain, SendBuffer, SetId, TypeDescriptor, package};
use ringfleet_ir::summaries::Spec;

#[summary(sliding = "40ms", buckets = 4, lateness = "20ms")]
struct Recent;
#[summary(decay = "30ms")]
struct Fading;
#[summary(quantiles = 100, low = -50)]
struct Spread;

#[summary(rolling = "40ms", capacity = 30, buckets = 4)]
struct Latest;
#[summary(buckets = "40ms", step = "10ms", keep = "variance, maximum")]
struct Lean;

#[message]
struct Event {
    at_ms: u64,
    value: f64,
}

#[actor(name = "test.summaries")]
#[derive(Default)]
struct Features {
    recent: [Recent; 2],
    fading: Fading,
    spread: Spread,
    results: [f64; 3],
}

#[device_fn]
fn median(spread: &Spread) -> f64 {
    Spread::quantile(spread, 0.5)
}

#[handlers]
impl Features {
    fn on_event(&mut self, m: &Event, _ctx: &mut Ctx) {
        self.recent[1].add(m.at_ms, m.value);
        self.fading.add(m.at_ms, self.recent[1].mean(m.at_ms));
        self.spread.add(m.value);
        self.results = [self.recent[1].variance(m.at_ms), self.fading.sum(m.at_ms), median(&self.spread)];
    }
}

#[actor(name = "test.spans")]
#[derive(Default)]
struct Spans {
    latest: Latest,
    lean: Lean,
    stats: Stats,
    totals: Totals,
    distinct: u64,
}

#[handlers]
impl Spans {
    fn on_event(&mut self, m: &Event, _ctx: &mut Ctx) {
        self.latest.add(m.at_ms, m.value);
        self.lean.add(m.at_ms, self.latest.totals(m.at_ms, 20, 0).mean);
        self.stats = self.latest.stats(m.at_ms, 30, 5);
        self.totals = self.lean.totals(m.at_ms, 30, 10);
        self.distinct = self.latest.distinct(m.at_ms, 40, 0);
    }
}

/// Runs 2,000 events that are out of order through native code, the interpreter and `on_host`, and compares the states.
fn compare(ty: &'static TypeDescriptor, mut on_host: impl FnMut(&mut [u8], u64, f64)) {
    let loaded = Loaded::new(&package::of(ty).expect("a package").to_bytes(), interpret).expect("it loads");
    let (mut native, mut interpreted, mut host) = (StateSlot::new(ty), StateSlot::new(ty), vec![0; ty.state_bytes]);
    let me = ActorId::new(SetId(1), 7);
    for step in 0..2000_u64 {
        let (at_ms, value) = (step + step * 7919 % 90, (step * 104_729 % 1801) as f64 / 10.0 - 60.0);
        let bytes = Event { at_ms, value }.raw();
        let message =
            Envelope::new(me, me, Event::DESCRIPTOR.kind, Flags::NONE, bytemuck::bytes_of(&bytes)).expect("it fits");
        let (mut sends, mut draws) = (SendBuffer::new(), ringfleet_abi::Draws::new(0));
        let mut ctx = Ctx::new(me, &message, Hlc(0), &mut sends, &mut draws);
        (ty.handle)(native.bytes_mut(), &message, &mut ctx).expect("no fault");
        loaded.handle(interpreted.bytes_mut(), &message, &mut ctx).expect("no fault");
        on_host(&mut host, at_ms, value);
        assert_eq!(native.bytes_mut()[..host.len()], host, "step {step}");
        assert_eq!(interpreted.bytes_mut()[..host.len()], host, "step {step}");
    }
}

#[test]
fn windows_with_spans_give_the_same_bits_natively_interpreted_and_on_the_host() {
    let [latest, lean] = ["rolling_105_40_30", "buckets_21_10_107"].map(|name| Spec::of_name(name).unwrap());
    compare(Spans::TYPE_DESCRIPTOR, |host, at_ms, value| {
        let (first, rest) = host.split_at_mut(latest.bytes());
        let (second, results) = rest.split_at_mut(lean.bytes());
        let mut rolling = |method, args: &[u64]| latest.call(first, method, args).unwrap();
        rolling("add", &[at_ms, value.to_bits()]);
        lean.call(second, "add", &[at_ms, rolling("mean", &[at_ms, 20, 0])[0]]);
        let totals = lean.call(second, "totals", &[at_ms, 30, 10]).unwrap();
        let words = [rolling("stats", &[at_ms, 30, 5]), totals, rolling("distinct", &[at_ms, 40, 0])].concat();
        results.copy_from_slice(bytemuck::cast_slice(&words));
    });
}

fn on_host(name: &str, state: &mut [u8], method: &str, args: &[u64]) -> u64 {
    Spec::of_name(name).and_then(|spec| spec.call(state, method, args)).expect("a method of a summary")[0]
}

#[test]
fn summaries_give_the_same_bits_natively_interpreted_and_on_the_host() {
    let ty = Features::TYPE_DESCRIPTOR;
    let [recent, fading, spread, results] = [0, 1, 2, 3].map(|at| ty.state[at].offset);
    compare(ty, |host, at_ms, value| {
        let mut window =
            |method, args: &[u64]| on_host("sliding_6_10_4", &mut host[(recent + fading) / 2..], method, args);
        window("add", &[at_ms, value.to_bits()]);
        let (mean, variance) = (window("mean", &[at_ms]), window("variance", &[at_ms]));
        on_host("decay_1_30_0", &mut host[fading..], "add", &[at_ms, mean]);
        on_host("quantiles_196_48_90", &mut host[spread..], "add", &[value.to_bits()]);
        let sum = on_host("decay_1_30_0", &mut host[fading..], "sum", &[at_ms]);
        let median = on_host("quantiles_196_48_90", &mut host[spread..], "quantile", &[0.5_f64.to_bits()]);
        host[results..].copy_from_slice(&[variance, sum, median].map(u64::to_le_bytes).concat());
    });
}
