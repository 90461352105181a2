//! Windows and sketches leave the same bytes in rustc's code, in the interpreter and on the host.

use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::StateSlot;
use ringfleet_actor::{ActorId, AnyBehaviour, Envelope, Flags, Hlc, Plain, SendBuffer, SetId, package};
use ringfleet_ir::summaries::Spec;

#[summary(sliding = "40ms", buckets = 4, lateness = "20ms")]
struct Recent;
#[summary(decay = "30ms")]
struct Fading;
#[summary(quantiles = 100, low = -50)]
struct Spread;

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

fn on_host(name: &str, state: &mut [u8], method: &str, args: &[u64]) -> u64 {
    Spec::of_name(name).and_then(|spec| spec.call(state, method, args)).expect("a method of a summary")
}

#[test]
fn summaries_give_the_same_bits_natively_interpreted_and_on_the_host() {
    let ty = Features::TYPE_DESCRIPTOR;
    let loaded = Loaded::new(&package::of(ty).unwrap().to_bytes(), interpret).unwrap();
    let (mut native, mut interpreted, mut host) = (StateSlot::new(ty), StateSlot::new(ty), vec![0; ty.state_bytes]);
    let [recent, fading, spread, results] = [0, 1, 2, 3].map(|at| ty.state[at].offset);
    let me = ActorId::new(SetId(1), 7);
    for step in 0..2000_u64 {
        let (at_ms, value) = (step + step * 7919 % 90, (step * 104_729 % 1801) as f64 / 10.0 - 60.0);
        let bytes = Event { at_ms, value }.raw();
        let message = Envelope::new(me, me, Event::DESCRIPTOR.kind, Flags::NONE, bytemuck::bytes_of(&bytes)).unwrap();
        let (mut sends, mut draws) = (SendBuffer::new(), ringfleet_abi::Draws::new(0));
        let mut ctx = Ctx::new(me, &message, Hlc(0), &mut sends, &mut draws);
        (ty.handle)(native.bytes_mut(), &message, &mut ctx).unwrap();
        loaded.handle(interpreted.bytes_mut(), &message, &mut ctx).unwrap();

        let mut window =
            |method, args: &[u64]| on_host("sliding_6_10_4", &mut host[(recent + fading) / 2..], method, args);
        window("add", &[at_ms, value.to_bits()]);
        let (mean, variance) = (window("mean", &[at_ms]), window("variance", &[at_ms]));
        on_host("decay_1_30_0", &mut host[fading..], "add", &[at_ms, mean]);
        on_host("quantiles_196_48_90", &mut host[spread..], "add", &[value.to_bits()]);
        let sum = on_host("decay_1_30_0", &mut host[fading..], "sum", &[at_ms]);
        let median = on_host("quantiles_196_48_90", &mut host[spread..], "quantile", &[0.5_f64.to_bits()]);
        host[results..].copy_from_slice(&[variance, sum, median].map(u64::to_le_bytes).concat());
        assert_eq!(native.bytes_mut()[..host.len()], host, "step {step}");
        assert_eq!(interpreted.bytes_mut()[..host.len()], host, "step {step}");
    }
}
