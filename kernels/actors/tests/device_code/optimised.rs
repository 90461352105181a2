//! What the CUDA backend optimises, at the edges where it must not: constants, copies, bounds checks and fuel.

use ringfleet_abi::{ActorId, Envelope, Flags, SetId};
use ringfleet_actor::prelude::*;
use ringfleet_actor::testing::{StateSlot, drive};
use ringfleet_actor::{FUEL_PER_MESSAGE, Fault, TypeDescriptor};

use super::compare::{Random, compare_streams, stream as random_stream};
use super::constants::Constants;
use super::host::Stream;
use super::scoring::Card;

#[message]
pub struct Case {
    pub case: u32,
    pub n: u32,
    pub burn: u32,
}

const GRID: [[u32; 4]; 3] = [[1, 2, 3, 4], [50, 60, 70, 80], [0, 0, 0, u32::MAX]];

#[actor(name = "test.copies", init = zero)]
pub struct Copies {
    sum: u64,
    list: [u32; 4],
    other: [u32; 4],
}

#[handlers]
impl Copies {
    fn on_case(&mut self, m: &Case, _ctx: &mut Ctx) {
        let n = m.n as usize;
        self.list[n % 4] = m.burn % 1_000;
        match m.case % 8 {
            0 => {
                for row in GRID {
                    for value in row {
                        self.mix(value);
                    }
                }
                for value in GRID[n % 3] {
                    self.mix(value);
                }
            }
            // In the rest, the original or the copy changes while the copy is in use.
            1 => {
                for value in self.list {
                    self.list[3] = self.list[3].wrapping_add(value);
                }
            }
            2 => {
                let before = self.list;
                self.clear();
                self.other = before;
            }
            3 => {
                let mut row = GRID[n % 3];
                row[1] = 9;
                self.mix(row[n % 2] ^ GRID[n % 3][1]);
            }
            4 => {
                let mut list = self.list;
                Self::reverse(list, &mut list);
                self.other = list;
            }
            5 => {
                let first = self.list;
                let second = first;
                self.list = self.other;
                self.other = second;
            }
            6 => {
                let mut at = n % 3;
                let row = GRID[at];
                at = (at + 1) % 3;
                self.mix(row[0] + GRID[at][1]);
            }
            _ => {
                let mut previous = self.other;
                for _ in 0..3 {
                    let current = self.list;
                    self.mix(previous[0]);
                    previous = current;
                    self.list[0] += 1;
                }
            }
        }
    }

    fn mix(&mut self, value: u32) {
        self.sum = self.sum.wrapping_mul(31).wrapping_add(value as u64);
    }

    fn clear(&mut self) {
        self.list = [0; 4];
    }

    fn reverse(from: [u32; 4], to: &mut [u32; 4]) {
        for i in 0..4 {
            to[i] = from[3 - i];
        }
    }
}

/// Every case can step just outside its array.
#[actor(name = "test.bounds", init = zero)]
pub struct Bounds {
    list: [u32; 8],
}

#[handlers]
impl Bounds {
    fn on_case(&mut self, m: &Case, _ctx: &mut Ctx) {
        let n = m.n as usize;
        match m.case {
            0 => self.list[n % 9] += 1,
            1 => self.list[n & 8] += 1,
            2 => self.list[n.min(8)] += 1,
            3 => self.list[n % 17 / 2] += 1,
            4 => self.list[(m.n as i32 % 8) as usize] += 1,
            5 => self.list[(n % 4).wrapping_sub(1)] += 1,
            6 => self.list[(n as u8 as i8).min(7) as usize] += 1,
            7 => self.list[(n % 17) >> 1] += 1,
            8 => {
                for i in 0..=n % 9 {
                    self.list[i] += 1;
                }
            }
            9 => {
                for i in 0..n % 10 {
                    self.list[i] += 1;
                }
            }
            10 => {
                for i in 0..3 {
                    self.list[i * 3 + n % 3] += 1;
                }
            }
            11 => {
                for mut i in 0..8 {
                    i += n % 2;
                    self.list[i] += 1;
                }
            }
            12 => {
                for i in -(m.n as i32 & 1)..4 {
                    self.list[i as usize] += 1;
                }
            }
            _ => {
                let mut at = n % 8;
                Self::bump(&mut at);
                self.list[at] += 1;
            }
        }
    }

    fn bump(at: &mut usize) {
        *at += 1;
    }
}

/// Burns `burn` units of fuel, and then runs loops with constant bounds.
#[actor(name = "test.fuel", init = zero)]
pub struct Metered {
    list: [u32; 4],
    sum: u32,
}

#[handlers]
impl Metered {
    fn on_case(&mut self, m: &Case, ctx: &mut Ctx) {
        let mut sum = 0_u32;
        for _ in 0..m.burn {}
        match m.case {
            0 => {
                for o in 0..2 {
                    for i in 0..4 {
                        sum += GRID[o][i];
                    }
                    self.sum = sum;
                }
            }
            1 => {
                for i in 0..4 {
                    sum += GRID[m.n as usize][i] / (i as u32 ^ 2);
                }
            }
            2 => {
                for i in 0..4 {
                    self.list[i] += 1;
                }
            }
            3 => {
                for i in 0..=7_u32 {
                    if i == m.n {
                        break;
                    }
                    sum += Self::inverse(i ^ 5);
                }
            }
            4 => {
                for i in 0..4_u32 {
                    if i == m.n {
                        return;
                    }
                }
            }
            5 => {
                for _ in 0..4 {
                    self.count();
                }
            }
            _ => {
                for i in 0..4_u32 {
                    if i == m.n {
                        ctx.fail(1)
                    }
                }
            }
        }
        self.sum = sum;
    }

    fn inverse(value: u32) -> u32 {
        100 / value
    }

    fn count(&mut self) {
        self.sum += 1;
    }
}

#[message]
pub struct Exact {}
#[message]
pub struct Over {}

/// Loops with constant bounds that take all the fuel, and one unit more.
#[actor(name = "test.budget", init = zero)]
pub struct Budget {
    rounds: u32,
}

#[handlers]
impl Budget {
    fn on_exact(&mut self, _m: &Exact, _ctx: &mut Ctx) {
        for _ in 0..256 {
            for _ in 1..=255_u8 {}
            self.rounds += 1;
        }
    }

    fn on_over(&mut self, _m: &Over, _ctx: &mut Ctx) {
        for _ in 0..1 {}
        for _ in 0..256 {
            Self::spin();
            self.rounds += 1;
        }
    }

    fn spin() {
        for _ in 1..=255_u8 {}
    }
}

fn stream(ty: usize, kind: u16, payload: &[u8]) -> Stream {
    let (from, to) = (ActorId::new(SetId(9), 1), ActorId::new(SetId(3), 77));
    Stream { ty, envelopes: vec![Envelope::new(from, to, kind, Flags::NONE, payload).expect("it fits")] }
}

fn case(ty: usize, words: [u32; 3]) -> Stream {
    stream(ty, types![Bounds][0].kinds[0].kind, bytemuck::bytes_of(&words))
}

fn fault(ty: &'static TypeDescriptor, stream: &Stream) -> Option<Fault> {
    drive(ty, StateSlot::new(ty).bytes_mut(), &stream.envelopes).failed.map(|(_, fault)| fault)
}

fn cuda(ty: &TypeDescriptor) -> String {
    ringfleet_ir::cuda::device_code(&ty.program().expect("a program")).expect("device code").text
}

#[test]
fn constants_and_copies_have_the_same_bits_everywhere() {
    let types = types![Copies, Constants, Card];
    let mut random = Random(1);
    // The interpreter is slow with large constants.
    let mut streams: Vec<Stream> = (0..40).map(|_| random_stream(&mut random, 0, types[0].kinds)).collect();
    streams.extend([0_u32, 1, 2, 200].map(|at| stream(1, types[1].kinds[0].kind, &at.to_le_bytes())));
    streams.push(random_stream(&mut random, 2, types[2].kinds));
    streams[44].envelopes.truncate(8);
    let (handled, failed) = compare_streams("copies", &types, &streams);
    assert!(handled > 500 && failed == 0, "{handled} handled, {failed} failed");
}

#[test]
fn bounds_and_fuel_fault_at_the_same_line_with_the_same_state_everywhere() {
    let types = types![Bounds, Metered, Budget];
    let mut streams = Vec::new();
    for number in 0..14 {
        let cases: Vec<Stream> = (0..18).chain([128, u32::MAX]).map(|n| case(0, [number, n, 0])).collect();
        let faults: Vec<_> = cases.iter().map(|case| fault(types[0], case)).collect();
        assert!(faults.contains(&None) && faults.contains(&Some(Fault::OutOfBounds)), "case {number}: {faults:?}");
        streams.extend(cases);
    }
    // The case, its argument, and the fuel that is left when it starts.
    let edges = [(0, 0, 7), (0, 0, 10), (1, 0, 2), (1, 0, 3), (1, 9, 0), (2, 0, 2), (3, 2, 2), (3, 2, 3), (3, 9, 5)];
    for (number, n, left) in edges.into_iter().chain([(3, 9, 6), (4, 2, 2), (5, 0, 2), (6, 2, 2)]) {
        streams.push(case(1, [number, n, FUEL_PER_MESSAGE - left]));
    }
    let budget: Vec<Stream> = types[2].kinds.iter().map(|kind| stream(2, kind.kind, &[])).collect();
    assert_eq!([fault(types[2], &budget[0]), fault(types[2], &budget[1])], [None, Some(Fault::OutOfFuel)]);
    streams.extend(budget);
    compare_streams("limits", &types, &streams);
}

#[test]
fn a_network_with_constant_bounds_has_no_copies_and_no_checks() {
    let text = cuda(types![Card][0]);
    assert_eq!(text.matches("RF_CONST ").count(), 3, "{text}");
    let handler = &text[text.find("RF_FN u32 f0_on_payment").expect("the handler")..];
    for absent in ["rf_array<rf_array", "FAULT_OUT_OF_BOUNDS", "FAULT_OUT_OF_FUEL", "rf_fuel--"] {
        assert!(!handler.contains(absent), "{absent} in {handler}");
    }
}

#[test]
fn fuel_is_checked_once_after_an_inner_loop_that_has_no_effects() {
    let text = cuda(types![Metered][0]);
    assert_eq!(text.matches("if (rf_overdrawn(rf_fuel))").count(), 3, "{text}");
    // The loops of `Exact` cannot run out.
    let text = cuda(types![Budget][0]);
    let exact = text.split("RF_FN u32 ").find(|function| function.starts_with("f0_on_exact")).expect("the handler");
    assert!(!exact.contains("FAULT_OUT_OF_FUEL"), "{exact}");
}
