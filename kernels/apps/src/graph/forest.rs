//! `graph.forest`: union-find over a stream of edges, by Rem's algorithm with splicing.
//!
//! A vertex's parent is always lower, so the root of a tree is its lowest vertex, in whatever order the edges arrive. A union climbs from the
//! higher of its two vertices, and moves on to another actor when that vertex is there. The components are current whenever no union is in flight.

use ringfleet_actor::prelude::*;

/// The vertices of an actor: key `k` has those from `k * VERTICES`.
pub const VERTICES: usize = 1024;
/// The vertices of one [`Parents`].
pub const PAGE_VERTICES: usize = 128;

/// Joins the components of two vertices. Any actor takes it; that of the higher vertex saves a hop.
#[message]
pub struct Union {
    /// One vertex.
    pub a: u32,
    /// The other.
    pub b: u32,
}

/// Asks any actor for the [`Root`] of a vertex.
#[message]
pub struct Find {
    /// The vertex.
    pub vertex: u32,
}

/// A [`Find`] on its way to the root.
#[message]
pub struct Climb {
    asker: ReplyTo,
    vertex: u32,
}

/// The lowest vertex of a component.
#[message]
pub struct Root {
    /// The vertex.
    pub vertex: u32,
}

/// Asks the actor of a vertex for [`Parents`].
#[message]
pub struct ParentsAsked {
    /// The first vertex: a multiple of [`PAGE_VERTICES`].
    pub first: u32,
}

/// The parents of consecutive vertices. A root is its own.
#[message]
pub struct Parents {
    /// The parents.
    pub of: [u32; PAGE_VERTICES],
}

/// Consecutive vertices of the forest.
#[actor(name = "graph.forest", max_sends = 1, init = zero)]
pub struct Forest {
    /// Each vertex less its parent, so that all begin as roots.
    drops: [u32; VERTICES],
}

/// The key of the actor that has a vertex.
#[must_use]
pub fn key_of(vertex: u32) -> u64 {
    u64::from(vertex) / VERTICES as u64
}

/// The root of every vertex, from all their parents.
#[must_use]
pub fn roots(mut parents: Vec<u32>) -> Vec<u32> {
    (0..parents.len()).for_each(|vertex| parents[vertex] = parents[parents[vertex] as usize]);
    parents
}

#[handlers]
impl Forest {
    fn on_union(&mut self, m: &Union, ctx: &mut Ctx) {
        let (mut high, mut low) = (m.a.max(m.b), m.a.min(m.b));
        while high != low {
            let (key, at) = (high as u64 / VERTICES as u64, high as usize % VERTICES);
            if key != ctx.key() {
                ctx.tell(Forest::at(key), &Union { a: high, b: low });
                return;
            }
            let parent = high - self.drops[at];
            self.drops[at] = high - parent.min(low);
            if parent == high {
                return;
            }
            high = parent.max(low);
            low = parent.min(low);
        }
    }

    fn on_find(&mut self, m: &Find, ctx: &mut Ctx) {
        let asker = ctx.defer_reply();
        self.climb(m.vertex, asker, ctx);
    }

    fn on_climb(&mut self, m: &Climb, ctx: &mut Ctx) {
        self.climb(m.vertex, m.asker, ctx);
    }

    fn on_parents_asked(&mut self, m: &ParentsAsked, ctx: &mut Ctx) {
        let mut parents = Parents { of: [0; PAGE_VERTICES] };
        for at in 0..PAGE_VERTICES {
            parents.of[at] = m.first + at as u32 - self.drops[m.first as usize % VERTICES + at];
        }
        ctx.reply(&parents)
    }

    fn climb(&self, mut vertex: u32, asker: ReplyTo, ctx: &mut Ctx) {
        while vertex as u64 / VERTICES as u64 == ctx.key() {
            let drop = self.drops[vertex as usize % VERTICES];
            if drop == 0 {
                ctx.reply_to(asker, &Root { vertex });
                return;
            }
            vertex -= drop;
        }
        ctx.tell(Forest::at(vertex as u64 / VERTICES as u64), &Climb { asker, vertex });
    }
}
