//! `hotspot`: a benchmark actor with a few popular ones among many. As `hop`, but one message in 32 goes to one of the popular actors.

use ringfleet_actor::prelude::*;

use crate::hop::mixed;

/// Goes from actor to actor.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Leap {
    /// Chooses the way, together with `ttl`.
    pub seed: u64,
    /// The keys are `0..actors`.
    pub actors: u32,
    /// How many more leaps to make.
    pub ttl: u32,
    /// Popular actors; with 0 of them all are alike.
    pub popular: u32,
    /// Keys from one popular actor to the next.
    pub stride: u32,
}

/// Counts what passes.
#[actor(name = "hotspot", width = lane, max_sends = 1)]
#[derive(Debug, Default)]
pub struct Hotspot {
    leaps: u64,
    seeds: u64,
    /// Sums that make the state 48 bytes long.
    lanes: [u64; 4],
}

#[handlers]
impl Hotspot {
    fn on_leap(&mut self, m: &Leap, ctx: &mut Ctx) {
        self.leaps += 1;
        self.seeds = self.seeds.wrapping_add(m.seed);
        self.lanes[0] = self.lanes[0].wrapping_add(m.ttl as u64);
        self.lanes[1] ^= m.seed;
        self.lanes[2] = self.lanes[2].wrapping_add(self.leaps);
        self.lanes[3] = self.lanes[3].max(m.seed);
        if m.ttl > 0 {
            let x = mixed(m.seed, m.ttl);
            let mut next = ((x & 0xFFFF_FFFF) * m.actors as u64) >> 32;
            if m.popular != 0 && (x >> 32) & 31 == 0 {
                next = (x >> 37) % m.popular as u64 * m.stride as u64;
            }
            ctx.tell(
                Hotspot::at(next),
                &Leap { seed: m.seed, actors: m.actors, ttl: m.ttl - 1, popular: m.popular, stride: m.stride },
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfleet_actor::testing::TestRuntime;

    #[test]
    fn one_leap_in_32_goes_to_a_popular_actor() {
        let mut town = TestRuntime::new(TypeRegistry::new(types![Hotspot]).expect("one type"));
        town.tell(Hotspot::at(3), &Leap { seed: 42, actors: 1024, ttl: 99_999, popular: 4, stride: 256 });
        assert_eq!((town.handled, town.astray), (100_000, 0));
        let leaps = |key| town.state::<Hotspot>(key).map_or(0, |actor| actor.leaps);
        let popular: u64 = (0..4).map(|at| leaps(at * 256)).sum();
        // Four parts in 1024 of the others come there, too.
        assert!((3125..3925).contains(&popular), "{popular}");
        assert!((0..4).all(|at| leaps(at * 256) > 700));
    }
}
