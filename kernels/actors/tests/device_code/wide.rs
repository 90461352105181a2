//! Wide types: parallel loops, reductions, scratch memory, stencils and bulk messages.

use ringfleet_abi::limits::BULK_BYTES_MAX;
use ringfleet_abi::{ActorId, Envelope, Flags, SetId};
use ringfleet_actor::prelude::*;
use ringfleet_actor::random::philox;
use ringfleet_actor::testing::{StateSlot, TestRuntime, drive, drive_program};
use ringfleet_actor::{Fault, Table, TypeDescriptor};
use ringfleet_ir::cuda::device_code;
use ringfleet_ir::program::StmtKind;
use ringfleet_ir::verify::verify;

use super::compare::{Random, compare_streams, stream as random_stream};
use super::host::Stream;

const N: usize = 40;
const WEIGHTS: [f32; 3] = [-0.5, 0.25, 0.125];
const ROWS: Table<u32> = Table::new("test.rows");

#[message]
pub struct Mix {
    pub from: u32,
    pub to: u32,
    pub seed: u32,
}

#[message]
pub struct Mixed {
    pub sum: f64,
    pub least: f32,
    pub most: i32,
    pub bits: u32,
    pub is_odd: bool,
}

#[message]
pub struct Smooth {
    pub side: u32,
}

#[message(bulk)]
pub struct Edge {
    pub is_last: bool,
    pub side: u32,
    pub cells: [[f32; 70]; 2],
}

#[message]
pub struct Sum {
    pub rows: u32,
    pub columns: u32,
}

#[message]
pub struct Limit {
    pub case: u32,
    pub n: u32,
    pub each: u32,
}

#[device_fn]
fn scale(cells: &mut [f32; N], by: [f32; 3], extra: &f32) -> u32 {
    let mut positive = 0;
    for i in par(0..N) {
        cells[i] = cells[i] * by[i % 3] + *extra;
        positive += u32::from(cells[i] > 0.0);
    }
    positive
}

#[device_fn]
fn term(y: usize, x: usize) -> f32 {
    let bits = philox([y as u32, x as u32, 0, 0], [7, 9]);
    (bits[0] as i32) as f32 / (1 + bits[1] % 1_000) as f32
}

#[actor(name = "test.plate", width = block, max_sends = 2)]
pub struct Plate {
    grid: [[f32; N]; 12],
    next: [[f32; N]; 12],
    cube: [[[u16; 6]; 5]; 7],
    face: [[[u16; 4]; 5]; 1],
    edge: Edge,
    lists: [BoundedVec<u8, 3>; 4],
    total: f32,
    count: u32,
}

#[handlers]
impl Plate {
    fn on_mix(&mut self, m: &Mix, ctx: &mut Ctx) {
        let (from, to) = (m.from as usize % 16, m.to as usize % 42);
        let key = [m.seed, ctx.key() as u32];
        let (mut sum, mut least, mut most) = (0.5, f32::NAN, i32::MIN);
        let (mut bits, mut all, mut is_odd, mut wrapped) = (0, u32::MAX, false, 0_u32);
        'cells: for (y, x) in par(1..11, from..to) {
            let drawn = philox([y as u32, x as u32, 0, 0], key);
            for word in drawn {
                if word % 16 == 0 {
                    continue 'cells;
                }
            }
            self.grid[y + 1][x] += drawn[0] as f32 / 1e9;
            sum += self.grid[y + 1][x] as f64 / 3.0;
            least = least.min(self.next[y][N - 1 - x % N]);
            most = most.max(drawn[1] as i32);
            bits |= 1 << (drawn[2] % 32);
            all &= drawn[2] | 0xffff_0ff0;
            is_odd ^= drawn[3] % 2 == 1;
            wrapped = wrapped.wrapping_add(drawn[3] + ctx.table(ROWS).len() as u32);
        }
        for (z, y, x) in par(0..7, 0..5, 0..6) {
            self.cube[z][y][x] = self.cube[z][y][x].wrapping_add((m.seed as usize + z * 36 + y * 6 + x) as u16);
        }
        for i in par(0..4) {
            if self.lists[i].len() == 3 {
                self.lists[i].clear();
            }
            self.lists[i].push(i as u8);
        }
        ctx.reply(&Mixed { sum, least, most, bits: bits ^ all ^ wrapped, is_odd })
    }

    fn on_smooth(&mut self, m: &Smooth, ctx: &mut Ctx) {
        Self::step(&mut self.next, &self.grid);
        Self::step(&mut self.grid, &self.next);
        // Variables that the loops of callees reach.
        let (mut row, extra) = (self.grid[5], self.total.fract());
        self.count = scale(&mut row, [1.0, -1.0, extra], &extra) + scale(&mut self.grid[4], WEIGHTS, &extra);
        self.total = Self::reversed(row)[m.side as usize % N];
        let side = m.side as usize % 7;
        stencil::face3!(&mut self.face, &self.cube, side);
        stencil::halo3!(&mut self.cube, &self.face, side ^ 1);
        for turn in 0..2 {
            let mut edge: Edge = ctx.scratch();
            edge.side = (m.side + turn) % 4;
            stencil::face2!(&mut edge.cells, &self.grid, edge.side as usize);
            ctx.tell(Plate::at(1), &edge);
        }
    }

    fn on_edge(&mut self, m: &Edge, ctx: &mut Ctx) {
        stencil::halo2!(&mut self.grid, &m.cells, m.side as usize % 4);
        ctx.reply(&self.edge);
        self.edge = *m;
        if m.is_last {
            ctx.reply(m);
        }
    }

    fn on_sum(&mut self, m: &Sum, _ctx: &mut Ctx) {
        let mut total = self.total;
        for (y, x) in par(0..m.rows as usize, 0..m.columns as usize) {
            total += (1 + y * 7 + x * x % 1_009) as f32 / 7.0;
        }
        self.total = total;
    }

    fn on_limit(&mut self, m: &Limit, ctx: &mut Ctx) {
        let (n, mut small) = (m.n as usize, 0_u8);
        self.count = 1;
        match m.case {
            0 => for (_, _, _) in par(0..n, 0..n, 0..m.each as usize) {},
            1 => {
                for i in par(0..n) {
                    let mut left = if i == 1 { m.each } else { 0 };
                    while left > 0 {
                        left -= 1;
                    }
                }
            }
            2 => {
                for _ in par(0..n) {
                    small += m.each as u8;
                }
            }
            _ => {
                for i in par(0..n) {
                    if i % 50 == 45 {
                        ctx.fail(i as u16)
                    }
                    self.total_at(i % 66 + m.each as usize);
                }
            }
        }
        self.count += small as u32;
    }

    fn total_at(&self, at: usize) -> f32 {
        self.edge.cells[0][at]
    }

    fn step(to: &mut [[f32; N]; 12], from: &[[f32; N]; 12]) {
        for (y, x) in par(2..10, 2..N - 2) {
            to[y][x] = stencil::star!(from, [y, x], &WEIGHTS);
        }
    }

    fn reversed(mut row: [f32; N]) -> [f32; N] {
        let copy = row;
        for i in par(0..N) {
            row[N - 1 - i] = copy[i];
        }
        row
    }
}

fn slots<M: AnyMessage>(message: &M) -> Vec<Envelope> {
    message.to_slots(ActorId::new(SetId(9), 1), ActorId::new(SetId(3), 77), Flags::NONE).collect()
}

const PLATE: &TypeDescriptor = <Plate as ringfleet_actor::AnyBehaviour>::TYPE_DESCRIPTOR;

/// Each message, and the fault that it causes.
const LIMITS: [(Limit, Option<Fault>); 11] = [
    (Limit { case: 0, n: u32::MAX, each: 0 }, None),
    (Limit { case: 0, n: u32::MAX, each: u32::MAX }, Some(Fault::OutOfFuel)),
    (Limit { case: 0, n: 1, each: (1 << 20) + 1 }, Some(Fault::OutOfFuel)),
    (Limit { case: 1, n: 8_192, each: 4_096 }, None),
    (Limit { case: 1, n: 8_192, each: 4_097 }, Some(Fault::OutOfFuel)),
    (Limit { case: 2, n: 255, each: 1 }, None),
    (Limit { case: 2, n: 256, each: 1 }, Some(Fault::Overflow)),
    (Limit { case: 2, n: 32, each: 8 }, Some(Fault::Overflow)),
    (Limit { case: 3, n: 200, each: 0 }, Some(Fault::User(45))),
    (Limit { case: 3, n: 200, each: 25 }, Some(Fault::User(45))),
    (Limit { case: 3, n: 200, each: 26 }, Some(Fault::OutOfBounds)),
];

const SHAPES: [(u32, u32); 6] = [(0, 5), (1, 31), (3, 33), (100, 7), (1, 4_097), (9, 1_000)];

#[test]
fn wide_types_do_the_same_natively_as_programs_and_as_device_code() {
    let mut random = Random(39);
    let kinds: Vec<_> = ["Mix", "Smooth", "Edge"].iter().filter_map(|name| PLATE.kind_by_name(name).copied()).collect();
    let mut streams: Vec<Stream> = (0..6).map(|_| random_stream(&mut random, 0, &kinds)).collect();
    let sums = SHAPES.iter().map(|&(rows, columns)| slots(&Sum { rows, columns }));
    streams
        .extend(sums.chain(LIMITS.iter().map(|(limit, _)| slots(limit))).map(|envelopes| Stream { ty: 0, envelopes }));
    let (handled, failed) = compare_streams("wide", &[PLATE], &streams);
    assert!(handled > 40 && failed > 8, "{handled} handled, {failed} failed: the streams say too little");
}

#[test]
fn limits_and_the_lowest_faulting_iteration_fail_the_actor_and_zero_its_state() {
    for (limit, fault) in LIMITS {
        let mut state = StateSlot::new(PLATE);
        let effects = drive(PLATE, state.bytes_mut(), &slots(&limit));
        assert_eq!(effects.failed.map(|(_, fault)| fault), fault, "case {}, {}, {}", limit.case, limit.n, limit.each);
        assert_eq!(state.bytes().iter().all(|byte| *byte == 0), fault.is_some());
    }
}

#[test]
fn a_sum_of_floats_has_the_order_that_the_manual_gives() {
    let tree = |mut values: Vec<f32>, width: usize| {
        values.resize(width, -0.0);
        while values.len() > 1 {
            let high = values.split_off(values.len() / 2);
            values.iter_mut().zip(high).for_each(|(low, high)| *low += high);
        }
        values[0]
    };
    let mut differs_from_serial = false;
    for (rows, columns) in SHAPES {
        let row = |y: u32| (0..columns).map(move |x| (1 + y * 7 + x * x % 1_009) as f32 / 7.0);
        let terms: Vec<f32> = (0..rows).flat_map(row).collect();
        let chunks = terms.chunks(32 * terms.len().div_ceil(4_096).max(1));
        let lanes = |chunk: &[f32]| (0..32).map(|lane| chunk.iter().skip(lane).step_by(32).sum()).collect();
        let expected = 0.0 + tree(chunks.map(|chunk| tree(lanes(chunk), 32)).collect(), 128);
        let mut state = StateSlot::new(PLATE);
        drive(PLATE, state.bytes_mut(), &slots(&Sum { rows, columns }));
        assert_eq!(state.read::<Plate>().total.to_bits(), expected.to_bits(), "{rows} x {columns}");
        differs_from_serial |= expected != terms.iter().sum::<f32>();
    }
    assert!(differs_from_serial, "the terms cannot tell one order from another");
}

#[test]
fn philox_for_handlers_is_the_generator_of_the_runtime() {
    let (counter, key) = ([0x243f_6a88, 0x85a3_08d3, 0x1319_8a2e, 0x0370_7344], [0xa409_3822, 0x299f_31d0]);
    assert_eq!(philox(counter, key).run(), Ok(ringfleet_abi::random::philox(counter, key)));
}

#[message(bulk)]
pub struct Frame {
    pub hops: u32,
    pub header: [u32; 127],
    pub samples: [f32; 16_384],
}

#[message]
pub struct Flood {
    pub frames: u32,
}

#[message]
pub struct Faces {}

#[actor(name = "test.large", width = warp, max_sends = 17)]
pub struct Large {
    frame: Frame,
    grid: [[u32; 6]; 5],
    halo: [[u32; 6]; 5],
    star: u32,
    rest: [u32; 245_571],
}

#[handlers]
impl Large {
    fn on_frame(&mut self, m: &Frame, ctx: &mut Ctx) {
        self.frame.hops = m.hops + 1;
        for i in par(0..16_384) {
            self.frame.samples[i] = m.samples[i] + term(0, i % 2);
        }
        if m.hops == 0 {
            ctx.tell(Large::at(ctx.key() + 1), &self.frame)
        } else {
            ctx.reply_to(ctx.defer_reply(), &Faces {})
        }
    }

    fn on_flood(&mut self, m: &Flood, ctx: &mut Ctx) {
        self.rest[0] = 1;
        for _ in 0..m.frames {
            ctx.reply(&self.frame);
        }
    }

    fn on_faces(&mut self, _m: &Faces, _ctx: &mut Ctx) {
        for (y, x) in par(0..5, 0..6) {
            self.grid[y][x] = (10 * y + x) as u32;
        }
        for side in 0..4 {
            let mut face = [[0; 4]; 1];
            stencil::face2!(&mut face, &self.grid, side);
            stencil::halo2!(&mut self.halo, &face, side ^ 1);
        }
        self.star = stencil::star!(&self.grid, [2, 2], &[1, 100, 10_000]);
    }
}

#[test]
fn the_largest_state_and_message_work_in_the_test_runtime() {
    assert_eq!((size_of::<Large>(), size_of::<Frame>()), (1 << 20, BULK_BYTES_MAX));
    let mut runtime = TestRuntime::new(TypeRegistry::new(types![Large]).expect("one type"));
    runtime.tell(Large::at(0), &Frame { hops: 0, header: [0; 127], samples: [1.0; 16_384] });
    let step = term(0, 1).run().expect("no fault");
    let frame: Frame = runtime.request(Large::at(1), &Flood { frames: 1 }).expect("a reply");
    assert_eq!((frame.hops, frame.samples[16_383]), (2, 1.0 + step + step));

    runtime.tell(Large::at(1), &Flood { frames: 16 });
    assert_eq!(runtime.take_replies::<Frame>().len(), 16);
    runtime.tell(Large::at(1), &Flood { frames: 17 });
    assert_eq!(runtime.failed.iter().map(|(_, fault)| *fault).collect::<Vec<_>>(), [Fault::TooManySends]);

    // The second actor has answered the first with `Faces`, which makes a tile its own neighbour.
    let first = runtime.state_ref::<Large>(0).expect("it is active");
    let wrapped = [
        [0, 31, 32, 33, 34, 0],
        [14, 0, 0, 0, 0, 11],
        [24, 0, 0, 0, 0, 21],
        [34, 0, 0, 0, 0, 31],
        [0, 11, 12, 13, 14, 0],
    ];
    assert_eq!((first.halo, first.star), (wrapped, 22 + 100 * 88 + 10_000 * 88));
}

#[message]
pub struct Spend {
    pub loops: u32,
}

#[actor(name = "test.greedy", width = warp)]
pub struct Greedy {
    last: u8,
}

#[handlers]
impl Greedy {
    fn on_spend(&mut self, m: &Spend, ctx: &mut Ctx) {
        let mut too_much: [u8; 65_537] = ctx.scratch();
        for _ in 0..m.loops {
            for i in par(0..512) {
                for _ in 0..32_767 {}
                too_much[i] = 1;
            }
        }
        self.last = too_much[0];
    }
}

#[test]
#[ignore = "full tier: macros"]
fn full_macros_the_parallel_loops_of_one_message_share_its_fuel() {
    let mut runtime = TestRuntime::new(TypeRegistry::new(types![Greedy]).expect("one type"));
    runtime.tell(Greedy::at(0), &Spend { loops: 2 });
    assert_eq!(runtime.failed, []);
    runtime.tell(Greedy::at(0), &Spend { loops: 3 });
    assert_eq!(runtime.failed[0].1, Fault::OutOfFuel);
}

#[test]
fn too_much_scratch_memory_is_an_error_and_a_large_state_is_never_copied() {
    let program = |types: Vec<&TypeDescriptor>| types[0].program().expect("a program");
    let error = device_code(&program(types![Greedy])).expect_err("refused").text;
    assert!(error.starts_with("`on_spend` needs 65552 bytes of scratch memory"), "{error}");
    let text = device_code(&program(types![Large])).expect("device code").text;
    assert!(text.contains("constexpr u32 SCRATCH_BYTES = 16;"), "{text}");
}

#[test]
fn the_verifier_refuses_a_parallel_loop_that_returns_or_stops_and_one_in_a_lane_type() {
    let program = types![Greedy][0].program().expect("a program");
    let blocks = &program.functions[0].blocks;
    let body =
        blocks.iter().flatten().find_map(|stmt| if let StmtKind::Block(body) = stmt.kind { Some(body) } else { None });
    let body = body.expect("the parallel loop") as usize;
    for (kind, expected) in [
        (StmtKind::Return(None), "the body of a parallel loop"),
        (StmtKind::Stop, "the body of a parallel loop"),
        (StmtKind::Break(2), "a way out of a block that is not around it"),
    ] {
        let mut changed = program.clone();
        changed.functions[0].blocks[body].push(ringfleet_ir::program::Stmt { line: 1, kind });
        let error = verify(&changed).expect_err("refused").text;
        assert!(error.starts_with(expected), "{error}");
    }
    let mut lane = PLATE.program().expect("a program");
    lane.functions[0].blocks[0].remove(0);
    assert!(verify(&lane).is_err());
}

#[test]
#[ignore = "full tier: macros"]
fn full_macros_broken_wide_programs_are_refused_or_harmless() {
    let (mut random, good) = (Random(7), PLATE.program().expect("a program").to_bytes());
    let envelopes = [slots(&Mix { from: 3, to: 5, seed: 1 }), slots(&Limit { case: 2, n: 40, each: 1 })].concat();
    let mut ran = 0;
    for _ in 0..600 {
        // The functions come last, behind the zeroes of the initial state.
        let (mut bytes, at) = (good.clone(), good.len() - 1 - random.below(good.len() as u64 * 2 / 3) as usize);
        bytes[at] ^= 1 << random.below(4);
        let Ok(program) = ringfleet_ir::Program::from_bytes(&bytes) else { continue };
        drive_program(&program, &mut vec![0; program.initial.len()], &envelopes).expect("it has been verified");
        let _ = device_code(&program);
        ran += 1;
    }
    assert!((50..550).contains(&ran), "{ran} of 600 ran: this says too little");
}
