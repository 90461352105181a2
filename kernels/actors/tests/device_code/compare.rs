//! Random streams of messages, and all ways to run an actor type.

use ringfleet_abi::{ActorId, Envelope, Flags, SetId};
use ringfleet_actor::testing::{StateSlot, drive, drive_program};
use ringfleet_actor::{FieldType, KindDescriptor, TypeDescriptor};

use super::host::{self, Stream};

#[path = "loaded.rs"]
pub mod loaded;

/// SplitMix64.
pub struct Random(pub u64);

impl Random {
    /// The next number.
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let x = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }
}

/// A message with random fields: often small, sometimes extreme, and now and then of another length or kind.
fn message(random: &mut Random, kind: &KindDescriptor) -> Vec<Envelope> {
    let mut payload = vec![0_u8; kind.bytes];
    for chunk in payload.chunks_mut(4) {
        let value = match random.below(8) {
            0 => random.next() as u32,
            1 => u32::MAX - random.below(3) as u32,
            2 => 0x8000_0000_u32.wrapping_sub(random.below(2) as u32),
            _ => random.below(400) as u32,
        };
        chunk.copy_from_slice(&value.to_le_bytes()[..chunk.len()]);
    }
    make_valid(random, &FieldType::Struct(kind.name, kind.fields), &mut payload);
    if kind.bytes > 32 && random.below(8) == 0 {
        let at = random.below(kind.bytes as u64) as usize;
        payload[at] = [1, 2, 0x80, 0xc0, 0xed, 0xff][random.below(6) as usize];
    }
    let (from, flags) = match random.below(3) {
        0 => (ActorId::new(SetId(9), random.next()), Flags::NONE),
        1 => (ActorId::new(SetId(9), random.next()), Flags::TRACE),
        _ => (ActorId::client(ringfleet_abi::SessionId(3), 1), Flags::ASK),
    };
    if random.below(50) == 0 {
        payload.push(0);
        payload.truncate(512);
    }
    let number = if random.below(50) == 0 { kind.kind ^ 1 } else { kind.kind };
    Envelope::new(from, ActorId::new(SetId(3), 77), number, flags, &[]).expect("it fits").split(&payload).collect()
}

/// Turns random bytes into a value of the type. A few enums and `bool`s stay as they are, and most likely invalid.
fn make_valid(random: &mut Random, ty: &FieldType, bytes: &mut [u8]) {
    let bytes = &mut bytes[..ty.bytes()];
    match ty {
        FieldType::Bool if random.below(100) != 0 => bytes[0] &= 1,
        FieldType::String(capacity) => {
            const PIECES: [&str; 8] = ["a", "b", "OR", "ID", "\0", "é", "€", "🦀"];
            let text: String = (0..random.below(5)).map(|_| PIECES[random.below(8) as usize]).collect();
            let len = text.floor_char_boundary(*capacity);
            bytes.fill(0);
            bytes[..2].copy_from_slice(&(len as u16).to_le_bytes());
            bytes[2..2 + len].copy_from_slice(&text.as_bytes()[..len]);
        }
        FieldType::Vector(element, capacity) => {
            let (len, head) = (random.below(*capacity as u64 + 1) as usize, element.vector_head());
            bytes[..head].fill(0);
            bytes[..2].copy_from_slice(&(len as u16).to_le_bytes());
            let (used, unused) = bytes[head..].split_at_mut(len * element.bytes());
            used.chunks_mut(element.bytes()).for_each(|bytes| make_valid(random, element, bytes));
            unused.fill(0);
        }
        FieldType::Enum(_, number, variants) if random.below(24) != 0 => {
            let variant = variants[random.below(variants.len() as u64) as usize];
            bytes[..number.bytes()].copy_from_slice(&variant.value.to_le_bytes()[..number.bytes()]);
        }
        FieldType::Struct(_, fields) => {
            let mut end = 0;
            for field in *fields {
                bytes[end..field.offset].fill(0);
                make_valid(random, &field.ty, &mut bytes[field.offset..]);
                end = field.offset + field.ty.bytes();
            }
            bytes[end..].fill(0);
        }
        FieldType::Array(element, _) => {
            bytes.chunks_mut(element.bytes()).for_each(|bytes| make_valid(random, element, bytes));
        }
        _ => {}
    }
}

/// A stream of a few messages.
pub fn stream(random: &mut Random, ty: usize, kinds: &[KindDescriptor]) -> Stream {
    let count = 1 + random.below(40) as usize;
    let mut one = |_| {
        let kind = random.below(kinds.len() as u64) as usize;
        message(random, &kinds[kind])
    };
    let envelopes = (0..count).flat_map(&mut one).collect();
    Stream { ty, envelopes }
}

/// Compares all ways to run `types` on random streams; gives how many messages were handled and how many streams failed.
pub fn compare(name: &str, types: &[&'static TypeDescriptor], streams: usize, seed: u64) -> (usize, usize) {
    let mut random = Random(seed);
    let streams: Vec<Stream> =
        (0..streams).map(|at| stream(&mut random, at % types.len(), types[at % types.len()].kinds)).collect();
    compare_streams(name, types, &streams)
}

/// As [`compare`], on these streams.
pub fn compare_streams(name: &str, types: &[&'static TypeDescriptor], streams: &[Stream]) -> (usize, usize) {
    let programs: Vec<_> = types
        .iter()
        .map(|ty| ty.program().unwrap_or_else(|error| panic!("{} has no program: {error}", ty.name)))
        .collect();
    let host = host::compile(name, &programs);
    let handlers: usize = types.iter().map(|ty| ty.kinds.len()).sum();
    let messages: usize = streams.iter().map(|stream| stream.envelopes.len()).sum();
    host.note(&format!("{} {handlers} {} {messages}\n", types.len(), streams.len()));
    let on_host = host.run(streams);
    let load = |ty: &&'static TypeDescriptor| {
        let bytes = (ty.width == ringfleet_actor::Width::Lane)
            .then(|| ringfleet_actor::package::of(ty).expect("a program").to_bytes());
        bytes
            .map(|bytes| loaded::both(&bytes).unwrap_or_else(|cause| panic!("{} cannot be uploaded: {cause}", ty.name)))
    };
    let uploaded = Vec::from_iter(types.iter().map(load));
    let (mut handled, mut failed) = (0, 0);
    for (at, stream) in streams.iter().enumerate() {
        let ty = types[stream.ty];
        let mut native = StateSlot::new(ty);
        let effects = drive(ty, native.bytes_mut(), &stream.envelopes);
        let mut state = StateSlot::new(ty);
        let by_program = drive_program(&programs[stream.ty], state.bytes_mut(), &stream.envelopes).expect("verified");
        assert_eq!(by_program, effects, "{}, stream {at}", ty.name);
        assert_eq!(state.bytes(), native.bytes(), "{}, stream {at}", ty.name);
        assert_eq!(on_host[at].0, effects, "{}, stream {at}", ty.name);
        assert_eq!(&on_host[at].1[..ty.state_bytes], native.bytes(), "{}, stream {at}", ty.name);
        assert!(on_host[at].1[ty.state_bytes..].iter().all(|byte| *byte == 0), "padding is not zero");
        for code in uploaded[stream.ty].iter().flatten() {
            let (by_package, state) = loaded::run(code, &stream.envelopes, &[]);
            assert_eq!((&by_package, &state[..]), (&effects, native.bytes()), "{} uploaded, stream {at}", ty.name);
        }
        handled += effects.handled;
        failed += usize::from(effects.failed.is_some());
    }
    (handled, failed)
}
