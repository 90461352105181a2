//! `graph.range`: consecutive vertices, and their rows of the adjacency matrix and of its transpose.
//!
//! All algorithms run in the same rounds:
//!
//! ```text
//!   publish a word per vertex ─▶ send other ranges the words they need ─▶ gather along each row ─▶ update ─▶ reduce ─▶ next phase
//! ```
//!
//! A range knows how many parcels it gets. Those of the next round leave only after the reduction, so one buffer is enough.
//!
//! Strongly connected components are found by colouring. Vertices without predecessors or successors are trimmed. The others take the lowest
//! vertex that reaches them as their colour. Each vertex with its own colour then claims those of that colour that reach it, and the rest begin again.

use ringfleet_actor::Table;
use ringfleet_actor::prelude::*;
use ringfleet_actor::reduction::{Reduction, reduction};

use super::{DAMPING, RANK_UNIT, UNREACHED};

/// Everything that [`super::layout`] lays out.
pub const WORDS: Table<u32> = Table::new("graph.words");

/// The most vertices of a range.
pub const VERTICES: usize = 16_384;
/// The most pieces of its long rows, in each direction.
pub const PIECES: usize = 4096;
/// The most neighbours that it has in other ranges, in each direction.
pub const GHOSTS: usize = 151_552;
/// The words of a parcel.
pub const PARCEL_WORDS: usize = 2048;
/// The vertices of a page of results.
pub const PAGE_VERTICES: usize = 32;
/// The code of the fault for a second [`Assign`].
pub const ASSIGNED_TWICE: u16 = 1;

const ROWS: usize = PIECES + VERTICES;
const KNOWN: usize = VERTICES + PIECES + GHOSTS;
/// The parcels that one invocation sends.
const BURST: u32 = 7;
/// Marks a vertex whose component is found. It makes the word greater than any colour.
const FOUND: u32 = 1 << 31;

/// Where a range's rows in one direction are in [`WORDS`].
#[plain]
#[derive(Debug, Default)]
pub struct View {
    /// The offsets of the rows: first those of the pieces, then those of the vertices, then the end. A column is an index of the known words:
    /// the range's own, from [`VERTICES`] the pieces, and then the ghosts.
    pub offsets: u32,
    /// The number of pieces.
    pub pieces: u32,
    /// The vertex of each piece.
    pub owners: u32,
    /// The distance from a column to its weight.
    pub weights: u32,
    /// Four words for each parcel to send: the range, the place among its known words, and where the vertices are listed and how many.
    pub parcels: u32,
    /// The number of parcels to send.
    pub sends: u32,
    /// The number to receive.
    pub receives: u32,
}

/// What to compute, in this order.
#[plain]
#[derive(Debug, Default)]
pub struct Program {
    /// The rounds of PageRank.
    pub rank_rounds: u32,
    /// How often to multiply the weighted adjacency matrix by the ranks.
    pub products: u32,
    /// The vertex from which to search, before the components are found. With [`UNREACHED`], neither is done.
    pub source: u32,
}

/// Gives a range its vertices.
#[message]
#[derive(Debug, Default)]
pub struct Assign {
    /// The same for all ranges.
    pub program: Program,
    /// The ranges have the keys `0..ranges`.
    pub ranges: u32,
    /// The vertices of the whole graph.
    pub all_vertices: u32,
    /// Its first vertex.
    pub first: u32,
    /// How many it has.
    pub vertices: u32,
    /// Where their numbers of successors are in [`WORDS`].
    pub degrees: u32,
    /// The rows of their predecessors, and of their successors.
    pub views: [View; 2],
}

/// Lets a range run until so many rounds are done in all. The first round only sets the initial values.
#[message]
pub struct Allow {
    /// The limit.
    pub rounds: u64,
}

/// Words of the sender's vertices.
#[message(bulk)]
pub struct Parcel {
    at: u32,
    count: u32,
    words: [u32; PARCEL_WORDS],
}

/// From a range to itself: send more parcels.
#[message]
pub struct SendMore {}

/// What a round does.
#[plain]
#[repr(u32)]
#[derive(Debug)]
pub enum Phase {
    /// Sets the initial values.
    Start = 0,
    /// An iteration of PageRank.
    Rank = 1,
    /// The matrix-vector product.
    Product = 2,
    /// A level of the search.
    Search = 3,
    /// Removes vertices without predecessors.
    TrimSources = 4,
    /// Removes vertices without successors.
    TrimSinks = 5,
    /// Passes colours along the edges.
    Colour = 6,
    /// Passes claims against the edges.
    Claim = 7,
    /// There are no more rounds.
    Done = 8,
}

/// Asks for [`RangeStatus`].
#[message]
pub struct RangeAsked {}

/// How far a range is.
#[message]
#[derive(Debug)]
pub struct RangeStatus {
    /// The rounds that are done.
    pub rounds: u64,
    /// The phase of the next.
    pub phase: Phase,
}

/// The results of a vertex.
#[plain]
#[derive(Debug, Default, PartialEq)]
pub struct Vertex {
    /// Its PageRank.
    pub rank: f32,
    /// The sum of its successors' ranks, each times the weight of the edge.
    pub product: f32,
    /// The fewest edges from the source to it, or [`UNREACHED`].
    pub depth: u32,
    /// The lowest vertex of its strongly connected component.
    pub component: u32,
}

/// Asks for a [`Page`].
#[message]
pub struct PageAsked {
    /// The first vertex, counted within the range: a multiple of [`PAGE_VERTICES`].
    pub first: u32,
}

/// The results of consecutive vertices.
#[message]
pub struct Page {
    /// Those beyond the range mean nothing.
    pub vertices: [Vertex; PAGE_VERTICES],
}

/// What a round has done, in all ranges.
#[reduction]
struct Outcome {
    /// The ranks of the vertices without successors, in units of [`RANK_UNIT`].
    #[reduce(sum)]
    dangling: u64,
    #[reduce(sum)]
    changed: u32,
    /// The vertices whose component is not found.
    #[reduce(sum)]
    open: u32,
}

/// Where a range is within a round.
#[plain]
#[repr(u32)]
enum Step {
    Idle = 0,
    Sending = 1,
    Receiving = 2,
    Reducing = 3,
}

/// A range of vertices. Each result has its own array, so that a loop reads only what it needs.
#[actor(name = "graph.range", width = block, max_sends = 8)]
pub struct Range {
    outcome: Reduction<Outcome>,
    allowed: u64,
    assigned: Assign,
    phase: Phase,
    step: Step,
    /// The rounds that the phase has had.
    repeats: u32,
    sent: u32,
    received: u32,
    /// What every rank gets without an edge.
    base: f32,
    ranks: [f32; VERTICES],
    products: [f32; VERTICES],
    depths: [u32; VERTICES],
    colours: [u32; VERTICES],
    /// The words that rows refer to.
    known: [u32; KNOWN],
    /// The result of each row.
    gathered: [u32; ROWS],
    parcel: Parcel,
}

#[handlers]
impl Range {
    fn on_assign(&mut self, m: &Assign, ctx: &mut Ctx) {
        if self.assigned.ranges != 0 {
            ctx.fail(ASSIGNED_TWICE)
        }
        self.assigned = *m;
    }

    fn on_allow(&mut self, m: &Allow, ctx: &mut Ctx) {
        self.allowed = self.allowed.max(m.rounds);
        self.begin(ctx);
    }

    fn on_send_more(&mut self, _m: &SendMore, ctx: &mut Ctx) {
        self.send(ctx);
    }

    fn on_parcel(&mut self, m: &Parcel, ctx: &mut Ctx) {
        let at = m.at as usize;
        for i in par(0..m.count as usize) {
            self.known[at + i] = m.words[i];
        }
        self.received += 1;
        self.compute_if_ready(ctx);
    }

    #[completes(outcome)]
    fn reduced(&mut self, all: &Outcome, ctx: &mut Ctx) {
        let (damping, dangling) = (DAMPING as f64, all.dangling as f64 / RANK_UNIT);
        self.base = ((1.0 - damping + damping * dangling) / self.assigned.all_vertices as f64) as f32;
        self.repeats += 1;
        let next = self.next_phase(all.changed, all.open);
        if next != self.phase {
            self.phase = next;
            self.repeats = 0;
        }
        self.step = Step::Idle;
        self.begin(ctx);
    }

    fn on_range_asked(&mut self, _m: &RangeAsked, ctx: &mut Ctx) {
        ctx.reply(&RangeStatus { rounds: self.outcome.round() - self.outcome.is_waiting() as u64, phase: self.phase })
    }

    fn on_page_asked(&mut self, m: &PageAsked, ctx: &mut Ctx) {
        let mut page: Page = ctx.scratch();
        let first = m.first as usize;
        for i in par(0..PAGE_VERTICES) {
            let (rank, product) = (self.ranks[first + i], self.products[first + i]);
            let (depth, component) = (self.depths[first + i], self.colours[first + i] & !FOUND);
            page.vertices[i] = Vertex { rank, product, depth, component };
        }
        ctx.reply(&page)
    }

    fn next_phase(&self, changed: u32, open: u32) -> Phase {
        let program = self.assigned.program;
        match self.phase {
            Phase::Start if program.rank_rounds > 0 => Phase::Rank,
            Phase::Rank if self.repeats < program.rank_rounds => Phase::Rank,
            Phase::Start | Phase::Rank if program.products > 0 => Phase::Product,
            Phase::Product if self.repeats < program.products => Phase::Product,
            Phase::Start | Phase::Rank | Phase::Product if program.source != UNREACHED => Phase::Search,
            Phase::Start | Phase::Rank | Phase::Product | Phase::Done => Phase::Done,
            _ if open == 0 => Phase::Done,
            _ if changed > 0 => self.phase,
            Phase::Search | Phase::Claim => Phase::TrimSources,
            Phase::TrimSources => Phase::TrimSinks,
            Phase::TrimSinks => Phase::Colour,
            Phase::Colour => Phase::Claim,
        }
    }

    fn view(&self) -> View {
        self.assigned.views[matches!(self.phase, Phase::Product | Phase::TrimSinks | Phase::Claim) as usize]
    }

    /// Begins the next round, if there is one and it is allowed.
    fn begin(&mut self, ctx: &mut Ctx) {
        if self.step != Step::Idle || self.phase == Phase::Done || self.outcome.round() >= self.allowed {
            return;
        }
        if self.phase == Phase::Start {
            self.start();
            self.finish(0, ctx);
        } else {
            self.publish(ctx);
            self.step = Step::Sending;
            self.sent = 0;
            self.send(ctx);
        }
    }

    fn start(&mut self) {
        let (first, source) = (self.assigned.first, self.assigned.program.source);
        let rank = (1.0 / self.assigned.all_vertices as f64) as f32;
        for i in par(0..self.assigned.vertices as usize) {
            self.ranks[i] = rank;
            self.depths[i] = if first + i as u32 == source { 0 } else { UNREACHED };
            self.colours[i] = first + i as u32;
        }
    }

    fn publish(&mut self, ctx: &mut Ctx) {
        let words = ctx.table(WORDS);
        let (phase, degrees) = (self.phase as u32, self.assigned.degrees as usize);
        for i in par(0..self.assigned.vertices as usize) {
            self.known[i] = if phase == Phase::Rank as u32 {
                (self.ranks[i] / words[degrees + i].max(1) as f32).to_bits()
            } else if phase == Phase::Product as u32 {
                self.ranks[i].to_bits()
            } else if phase == Phase::Search as u32 {
                self.depths[i]
            } else {
                self.colours[i]
            };
        }
    }

    fn send(&mut self, ctx: &mut Ctx) {
        let words = ctx.table(WORDS);
        let view = self.view();
        let end = view.sends.min(self.sent + BURST);
        for number in self.sent..end {
            let at = (view.parcels + 4 * number) as usize;
            let (picks, count) = (words[at + 2] as usize, words[at + 3] as usize);
            for i in par(0..count) {
                self.parcel.words[i] = self.known[words[picks + i] as usize];
            }
            // Zeroes over the rest of the last parcel, because those do not travel.
            for i in par(count..self.parcel.count as usize) {
                self.parcel.words[i] = 0;
            }
            self.parcel.at = words[at + 1];
            self.parcel.count = count as u32;
            let to = words[at] as u64;
            ctx.tell(Range::at(to), &self.parcel);
        }
        self.sent = end;
        if end < view.sends {
            ctx.tell(Range::at(ctx.key()), &SendMore {});
        } else {
            self.step = Step::Receiving;
            self.compute_if_ready(ctx);
        }
    }

    fn compute_if_ready(&mut self, ctx: &mut Ctx) {
        let view = self.view();
        if self.step != Step::Receiving || self.received < view.receives {
            return;
        }
        self.received = 0;
        let (pieces, vertices) = (view.pieces as usize, self.assigned.vertices as usize);
        self.gather(view, 0, pieces, ctx);
        for i in par(0..pieces) {
            self.known[VERTICES + i] = self.gathered[i];
        }
        self.gather(view, pieces, pieces + vertices, ctx);
        let changed = self.update(pieces);
        self.finish(changed, ctx);
    }

    /// Combines the known words along each of these rows.
    fn gather(&mut self, view: View, from: usize, to: usize, ctx: &mut Ctx) {
        let words = ctx.table(WORDS);
        let (offsets, weights) = (view.offsets as usize, view.weights as usize);
        if self.phase == Phase::Rank {
            for row in par(from..to) {
                let mut sum = 0.0_f32;
                for edge in words[offsets + row]..words[offsets + row + 1] {
                    sum += f32::from_bits(self.known[words[edge as usize] as usize]);
                }
                self.gathered[row] = sum.to_bits();
            }
        } else if self.phase == Phase::Product {
            for row in par(from..to) {
                let mut sum = 0.0_f32;
                for edge in words[offsets + row] as usize..words[offsets + row + 1] as usize {
                    let weight = f32::from_bits(words[edge.wrapping_add(weights)]);
                    sum += weight * f32::from_bits(self.known[words[edge] as usize]);
                }
                self.gathered[row] = sum.to_bits();
            }
        } else {
            let (pieces, owners) = (view.pieces as usize, view.owners as usize);
            let (is_search, is_claim) = (self.phase == Phase::Search, self.phase == Phase::Claim);
            for row in par(from..to) {
                let owner = if row < pieces { words[owners + row] as usize } else { row - pieces };
                let own = self.known[owner];
                // The least word; or for a claim, the word that claims this colour, if any does.
                let wanted = if is_claim { own | FOUND } else { 0 };
                let mut least = u32::MAX;
                if (is_search && own == UNREACHED) || (!is_search && own < FOUND) {
                    for edge in words[offsets + row]..words[offsets + row + 1] {
                        least = least.min(self.known[words[edge as usize] as usize] ^ wanted);
                    }
                }
                self.gathered[row] = least ^ wanted;
            }
        }
    }

    /// Applies the result of each vertex's row. Returns how many depths or colours have changed.
    fn update(&mut self, pieces: usize) -> u32 {
        let (vertices, first, base) = (self.assigned.vertices as usize, self.assigned.first, self.base);
        let mut changed = 0_u32;
        if self.phase == Phase::Rank {
            for i in par(0..vertices) {
                self.ranks[i] = base + DAMPING * f32::from_bits(self.gathered[pieces + i]);
            }
        } else if self.phase == Phase::Product {
            for i in par(0..vertices) {
                self.products[i] = f32::from_bits(self.gathered[pieces + i]);
            }
        } else if self.phase == Phase::Search {
            for i in par(0..vertices) {
                let depth = self.gathered[pieces + i].saturating_add(1);
                if depth < self.depths[i] {
                    self.depths[i] = depth;
                    changed += 1;
                }
            }
        } else {
            let (is_colour, is_claim) = (self.phase == Phase::Colour, self.phase == Phase::Claim);
            for i in par(0..vertices) {
                let (vertex, old, heard) = (first + i as u32, self.colours[i], self.gathered[pieces + i]);
                let new = if old >= FOUND {
                    old
                } else if is_colour {
                    old.min(heard)
                } else if is_claim {
                    if old == vertex || heard == (old | FOUND) { old | FOUND } else { old }
                } else {
                    vertex | (heard & FOUND)
                };
                self.colours[i] = new;
                changed += (new != old) as u32;
            }
        }
        changed
    }

    /// Ends this range's part of the round.
    fn finish(&mut self, changed: u32, ctx: &mut Ctx) {
        let words = ctx.table(WORDS);
        let (vertices, degrees) = (self.assigned.vertices as usize, self.assigned.degrees as usize);
        let (mut dangling, mut open) = (0_u64, 0_u32);
        if self.phase == Phase::Start || self.phase == Phase::Rank {
            for i in par(0..vertices) {
                // A branch would be mispredicted half of the time. All ranks together are one unit, so nothing wraps.
                let units = (self.ranks[i] as f64 * RANK_UNIT) as i64 as u64;
                dangling = dangling.wrapping_add(units.wrapping_mul((words[degrees + i] == 0) as u64));
            }
        } else if self.phase != Phase::Product {
            for i in par(0..vertices) {
                open = open.wrapping_add((self.colours[i] < FOUND) as u32);
            }
        }
        self.step = Step::Reducing;
        self.outcome.contribute(self.assigned.ranges, &Outcome { dangling, changed, open }, ctx);
    }
}
