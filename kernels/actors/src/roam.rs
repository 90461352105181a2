//! `roam`: a benchmark actor whose keys lie in equal parts, such as one for each GPU. As `hop`, but a chosen share of the messages goes to
//! another part.

use ringfleet_actor::prelude::*;

use crate::hop::mixed;

/// Goes from actor to actor.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Trip {
    /// Chooses the way, together with `ttl`.
    pub seed: u64,
    /// How many more times it is sent on.
    pub ttl: u32,
    /// Keys of each part.
    pub part_keys: u32,
    /// The part that it is in.
    pub part: u16,
    /// How many there are, 2 at least.
    pub parts: u16,
    /// Of 100 messages so many leave their part.
    pub remote_percent: u32,
}

/// Counts what passes.
#[actor(name = "roam", width = lane, max_sends = 1)]
#[derive(Debug, Default)]
pub struct Roam {
    trips: u64,
    /// Those that were sent on to another part.
    remote: u64,
    /// Sums that make the state 64 bytes long.
    lanes: [u64; 6],
}

#[handlers]
impl Roam {
    fn on_trip(&mut self, m: &Trip, ctx: &mut Ctx) {
        let x = mixed(m.seed, m.ttl);
        self.trips += 1;
        self.lanes = [self.lanes[1], self.lanes[2], self.lanes[3], self.lanes[4], self.lanes[5], self.lanes[0] ^ x];
        if m.ttl > 0 {
            let parts = m.parts as u64;
            let mut part = m.part as u64;
            if ((x >> 48) * 100) >> 16 < m.remote_percent as u64 {
                self.remote += 1;
                part += 1 + ((((x >> 32) & 0xFFFF) * (parts - 1)) >> 16);
                if part >= parts {
                    part -= parts;
                }
            }
            let next = part * m.part_keys as u64 + (((x & 0xFFFF_FFFF) * m.part_keys as u64) >> 32);
            let trip = Trip {
                seed: m.seed,
                ttl: m.ttl - 1,
                part_keys: m.part_keys,
                part: part as u16,
                parts: m.parts,
                remote_percent: m.remote_percent,
            };
            ctx.tell(Roam::at(next), &trip)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfleet_actor::testing::TestRuntime;

    #[test]
    fn the_chosen_share_arrives_in_the_other_parts_alike() {
        for (remote_percent, each_other) in [(0, 0..1), (10, 430..570), (100, 4_800..5_200)] {
            let mut town = TestRuntime::new(TypeRegistry::new(types![Roam]).expect("one type"));
            for seed in 0..10_000 {
                town.tell(Roam::at(8), &Trip { seed, ttl: 1, part_keys: 8, part: 1, parts: 3, remote_percent });
            }
            let trips = |key| town.state::<Roam>(key).map_or(0, |roam| roam.trips);
            let [before, own, behind] = [0, 8, 16].map(|first| (first..first + 8).map(trips).sum::<u64>());
            assert!(each_other.contains(&before) && each_other.contains(&behind), "{before} {own} {behind}");
            assert_eq!((before + own + behind, size_of::<Roam>()), (20_000, 64));
        }
    }
}
