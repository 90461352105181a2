//! Actors that convert narrow floats, and keep them in every kind of place.

use ringfleet_abi::{ActorId, Envelope, Flags, SetId};
use ringfleet_actor::floats::{BF16, F4E2M1, F6E2M3, F6E3M2, F8E4M3, F8E5M2, F16};
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::{StateSlot, Town, drive};

use super::compare::compare;
use super::host::{self, Stream};

type Weight = BF16;

const WEIGHTS: [Weight; 3] = [Weight::from_f32(0.1), Weight::from_f32(-2.5), Weight::MAX];

#[message]
pub struct Sample {
    pub value: f32,
    pub half: F16,
    pub nibbles: [F4E2M1; 2],
    pub small: F8E4M3,
}

#[actor(name = "test.narrow", max_sends = 1)]
#[derive(Default)]
pub struct Narrow {
    sum: f32,
    codes: u32,
    recent: BoundedVec<F8E5M2, 3>,
    weight: Weight,
    sixes: [F6E3M2; 2],
    last: F16,
}

#[handlers]
impl Narrow {
    fn on_sample(&mut self, m: &Sample, ctx: &mut Ctx) {
        self.sum = m.half.to_f32() + m.small.to_f32() + F6E2M3::from_f32(m.value).to_f32();
        for nibble in m.nibbles.iter() {
            self.sum += nibble.to_f32() * WEIGHTS[self.recent.len() % 3].to_f32();
        }
        if self.recent.is_full() || self.recent.iter().any(|old| old.to_f32() < 0.0) {
            self.recent.clear();
        }
        self.recent.push(F8E5M2::from_f32(self.sum));
        self.weight = Weight::from_f32(m.value * 1e38);
        // `code` is a `u8` only because `from_bits` takes one.
        let code = 0xe5;
        self.sixes = [F6E3M2::from_bits(code), F6E3M2::from_bits(m.small.to_bits())];
        self.codes = (code << 1) as u32 + u32::from(m.half.to_bits()) + u32::from(m.nibbles[0].to_bits());
        if m.half != F16::ZERO && m.half != self.last {
            self.last = m.half;
            ctx.reply(&Sample { half: F16::from_f32(m.value), small: F8E4M3::from_f32(self.sum), ..*m })
        }
    }
}

#[test]
fn narrow_floats_do_the_same_natively_as_programs_and_as_device_code() {
    let (handled, failed) = compare("narrow", &types![Narrow], 40, 8);
    assert!(handled > 500 && failed == 0, "{handled} handled, {failed} failed: the streams say too little");

    let mut town = Town::new(TypeRegistry::new(types![Narrow]).expect("one type"));
    let sample = Sample { value: 0.1, half: F16::from_f32(300.0), nibbles: [F4E2M1::ZERO; 2], small: F8E4M3::ZERO };
    let reply: Sample = town.request(Narrow::at(1), &sample).expect("a reply");
    assert_eq!((reply.half.to_bits(), reply.small.to_f32()), (0x2e66, 288.0));
}

/// Codes `first..first + count` of the format at this index.
#[message]
pub struct Codes {
    pub format: u32,
    pub first: u32,
    pub count: u32,
}

#[actor(name = "test.sweep")]
#[derive(Default)]
pub struct Sweep {
    checksum: u64,
}

macro_rules! sweeps {
    ($($index:literal $name:ident: $ty:ident, $bits:ident;)*) => {
        $(
            /// A checksum of the code's value, and of the codes at and next to the ties on both sides of it.
            #[device_fn]
            fn $name(code: u32) -> u64 {
                let value = $ty::from_bits(code as $bits).to_f32();
                let half_step = (value - $ty::from_bits(code.wrapping_sub(1) as $bits).to_f32()) * 0.5;
                let mut checksum = value.to_bits() as u64;
                for tie in [(value - half_step).to_bits(), (value + half_step).to_bits()] {
                    for probe in [tie.wrapping_sub(1), tie, tie.wrapping_add(1)] {
                        checksum = checksum.wrapping_mul(65_599) ^ $ty::from_f32(f32::from_bits(probe)).to_bits() as u64;
                    }
                }
                checksum
            }
        )*

        #[handlers]
        impl Sweep {
            fn on_codes(&mut self, m: &Codes, _ctx: &mut Ctx) {
                for code in m.first..m.first + m.count {
                    let checksum = match m.format { $($index => $name(code),)* _ => return };
                    self.checksum = self.checksum.wrapping_mul(0x0100_0000_01b3) ^ checksum;
                }
            }
        }

        const SWEPT: &[&str] = &[$(stringify!($ty)),*];
    };
}

sweeps! {
    0 half: F16, u16;
    1 brain: BF16, u16;
    2 e4m3: F8E4M3, u8;
    3 e5m2: F8E5M2, u8;
    4 e3m2: F6E3M2, u8;
    5 e2m3: F6E2M3, u8;
    6 e2m1: F4E2M1, u8;
}

/// The interpreter is too slow for this many.
#[test]
fn device_code_converts_every_code_and_rounds_every_tie_as_native_code_does() {
    let (ty, formats) = (types![Sweep][0], ringfleet_ir::floats::FORMATS);
    assert!(formats.iter().map(|format| &format.name).eq(SWEPT));
    let (from, to) = (ActorId::new(SetId(9), 1), ActorId::new(SetId(3), 77));
    let mut streams = Vec::new();
    for (index, format) in (0..).zip(formats) {
        let count = (format.mask() + 1).min(4096);
        for first in (0..format.mask()).step_by(count as usize) {
            let codes = Codes { format: index, first, count };
            let envelope = Envelope::new(from, to, ty.kinds[0].kind, Flags::NONE, bytemuck::bytes_of(&codes));
            streams.push(Stream { ty: 0, envelopes: vec![envelope.expect("it fits")] });
        }
    }
    let on_host = host::compile("sweep", &[ty.program().expect("a program")]).run(&streams);
    assert_eq!(on_host.len(), 2 * 16 + 5);
    for (at, (stream, (effects, state))) in streams.iter().zip(&on_host).enumerate() {
        let mut native = StateSlot::new(ty);
        assert_eq!((drive(ty, native.bytes_mut(), &stream.envelopes).handled, effects.handled), (1, 1));
        assert_eq!(&state[..8], native.bytes(), "stream {at}");
        assert_ne!(native.bytes(), [0; 8]);
    }
}
