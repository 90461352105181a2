//! The portable copy of a handler and that for AVX2 do the same as its program.

use ringfleet_abi::SessionId;
use ringfleet_actor::__private::{allow_avx2, has_avx2};
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::{StateSlot, drive, drive_program};
use ringfleet_actor::{ActorId, Behaviour, FUEL_PER_MESSAGE, Fault, Flags};
use ringfleet_seed::Rng;

use crate::ME;

const N: usize = 24;
/// What `on_mix` burns after its first loop.
const COUNTED: u32 = (N + N * N) as u32;

#[message]
pub struct Mix {
    pub values: [f32; N],
    /// Fuel to burn first.
    pub waste: u32,
    /// An index.
    pub at: u32,
}

#[actor(name = "test.mixer", width = block)]
pub struct Mixer {
    rounded: [[f32; 5]; N],
    fused: [f64; N],
    unfused: [f32; N],
    layer: [f32; N],
    bits: [u32; N],
    sum: f32,
    least: f32,
}

#[device_fn]
fn fuse(a: f64, b: f64) -> f64 {
    a.mul_add(b, -(a * b))
}

#[device_fn]
fn fuse_at(values: &[f32; N], at: usize) -> f64 {
    fuse(values[at] as f64 / 3.0, values[0] as f64)
}

#[device_fn]
fn scale(values: &mut [f32; N], by: &[f32; N], _: &Mix, mut factor: f32) -> f32 {
    factor += 0.1;
    if factor < -4.0 {
        return factor;
    }
    for i in par(0..N) {
        values[i] = values[i].mul_add(factor, by[i]);
    }
    factor
}

#[handlers]
impl Mixer {
    fn on_mix(&mut self, m: &Mix, _ctx: &mut Ctx) {
        self.each(&m.values);
        self.fused[0] = fuse_at(&m.values, m.at as usize);
        self.sum += scale(&mut self.unfused, &m.values, m, m.values[2]);
        for _ in 0..m.waste {}
        self.dense(&m.values);
    }

    fn each(&mut self, values: &[f32; N]) {
        let (mut sum, mut least) = (0.0_f32, 1.0_f32);
        for i in par(0..N) {
            let (a, b) = (values[i], values[N - 1 - i]);
            self.rounded[i] = [a.floor(), a.ceil(), a.round(), a.trunc(), a.fract()];
            self.fused[i] = fuse_at(values, i);
            self.unfused[i] = Self::product(a, b, values[1]);
            self.bits[i] = (a - b).to_bits() ^ math::f32::exp(a).copysign(a / b).to_bits() ^ a.max(b) as u32;
            sum += a * b;
            least = least.min(a);
        }
        self.sum = sum;
        self.least = least;
    }

    fn product(mut a: f32, b: f32, c: f32) -> f32 {
        a *= b;
        a + c
    }

    fn dense(&mut self, values: &[f32; N]) {
        for unit in 0..N {
            let mut sum = 0.0;
            for at in 1..=N {
                sum = values[(unit + at) % N].mul_add(values[at - 1], sum);
            }
            self.layer[unit] = sum;
        }
    }
}

fn values(random: &mut Rng, has_special: bool) -> [f32; N] {
    const SPECIAL: [f32; 8] = [-0.0, 0.5, -2.5, 0.499_999_97, 8_388_607.5, 1e-42, f32::INFINITY, -f32::NAN];
    std::array::from_fn(|_| match random.below(4) {
        0 if has_special => SPECIAL[random.below(8) as usize],
        1 if has_special => f32::from_bits(random.draw() as u32),
        _ => random.below(1 << 24) as f32 / 1e6 - 8.0,
    })
}

/// The only test that changes the choice, which holds for all threads.
#[test]
fn both_copies_have_the_bits_the_faults_and_the_fuel_of_the_program() {
    let (ty, mut random) = (Mixer::DESCRIPTOR, Rng::seeded());
    let program = ty.program().expect("a program");
    let enough = FUEL_PER_MESSAGE - COUNTED;
    let edges = [(enough, 0, None), (enough + 1, 0, Some(Fault::OutOfFuel)), (0, N as u32, Some(Fault::OutOfBounds))];
    for (case, (waste, at, fault)) in edges.into_iter().chain([(0, 3, None); 60]).enumerate() {
        let message = Mix { values: values(&mut random, case % 2 == 1), waste, at };
        let slots = Vec::from_iter(message.to_slots(ActorId::client(SessionId(1), 0), ME, Flags::NONE));
        let mut expected = StateSlot::new(ty);
        let effects = drive_program(&program, expected.bytes_mut(), &slots).expect("a valid program");
        assert_eq!(effects.failed.map(|(_, fault)| fault), fault);
        for is_allowed in [false, true] {
            allow_avx2(is_allowed);
            assert!(is_allowed || !has_avx2());
            let mut state = StateSlot::new(ty);
            assert_eq!(drive(ty, state.bytes_mut(), &slots), effects, "case {case}, AVX2 {is_allowed}");
            assert!(fault.is_some() || state.bytes() == expected.bytes(), "case {case}, AVX2 {is_allowed}");
        }
    }
}
