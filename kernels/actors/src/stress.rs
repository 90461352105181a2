//! Loads that fill queues. Each starts with one [`Burst`] to key 0; [`ReachedAsked`] reads the result there.

use ringfleet_actor::prelude::*;

use crate::hop::mixed;

/// Children of an actor in a tree.
const FAN_OUT: u64 = 7;

/// Starts a load.
#[message]
#[derive(Debug)]
pub struct Burst {
    /// The keys are `0..actors`.
    pub actors: u64,
}

/// Asks for [`Reached`].
#[message]
#[derive(Debug)]
pub struct ReachedAsked {}

/// A count of actors.
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Reached {
    /// How many have been heard from.
    pub actors: u64,
}

/// Forks a tree over all keys and joins it again. The root ends with the number of actors.
#[actor(name = "stress.forktree", width = lane, max_sends = 7)]
#[derive(Debug, Default)]
pub struct ForkTree {
    reached: u64,
    awaited: u64,
}

#[handlers]
impl ForkTree {
    fn on_burst(&mut self, m: &Burst, ctx: &mut Ctx) {
        self.reached = 1;
        self.awaited = 0;
        let first = ctx.key() * FAN_OUT + 1;
        for child in first..m.actors.min(first + FAN_OUT) {
            self.awaited += 1;
            ctx.tell(ForkTree::at(child), &Burst { actors: m.actors });
        }
        self.join(ctx);
    }

    fn on_reached(&mut self, m: &Reached, ctx: &mut Ctx) {
        self.reached += m.actors;
        self.awaited -= 1;
        self.join(ctx);
    }

    fn on_reached_asked(&mut self, _m: &ReachedAsked, ctx: &mut Ctx) {
        ctx.reply(&Reached { actors: self.reached })
    }

    fn join(&self, ctx: &mut Ctx) {
        if self.awaited == 0 && ctx.key() > 0 {
            ctx.tell(ForkTree::at((ctx.key() - 1) / FAN_OUT), &Reached { actors: self.reached })
        }
    }
}

/// Every actor tells actor 0, which ends with the number of actors.
#[actor(name = "stress.fanin", width = lane, max_sends = 8)]
#[derive(Debug, Default)]
pub struct FanIn {
    reached: u64,
}

#[handlers]
impl FanIn {
    fn on_burst(&mut self, m: &Burst, ctx: &mut Ctx) {
        self.reached = 0;
        let first = ctx.key() * FAN_OUT + 1;
        for child in first..m.actors.min(first + FAN_OUT) {
            ctx.tell(FanIn::at(child), &Burst { actors: m.actors });
        }
        ctx.tell(FanIn::at(0), &Reached { actors: 1 })
    }

    fn on_reached(&mut self, m: &Reached, _ctx: &mut Ctx) {
        self.reached += m.actors;
    }

    fn on_reached_asked(&mut self, _m: &ReachedAsked, ctx: &mut Ctx) {
        ctx.reply(&Reached { actors: self.reached })
    }
}

/// Answers every message with two more, until its set is deleted. It exhausts any memory budget.
#[actor(name = "stress.multiplier", width = lane, max_sends = 2)]
#[derive(Debug, Default)]
pub struct Multiplier {
    handled: u64,
}

#[handlers]
impl Multiplier {
    fn on_burst(&mut self, m: &Burst, ctx: &mut Ctx) {
        self.handled += 1;
        let bits = mixed(self.handled, ctx.key() as u32);
        ctx.tell(Multiplier::at(bits % m.actors), &Burst { actors: m.actors });
        ctx.tell(Multiplier::at((bits >> 32) % m.actors), &Burst { actors: m.actors })
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_actor::testing::TestRuntime;

    use super::*;

    #[test]
    fn the_roots_count_every_actor_once() {
        let mut town = TestRuntime::new(TypeRegistry::new(types![ForkTree, FanIn]).expect("two types"));
        for actors in [1000, 1, 8, 9] {
            town.tell(ForkTree::at(0), &Burst { actors });
            town.tell(FanIn::at(0), &Burst { actors });
            assert_eq!(town.state::<ForkTree>(0).map(|root| root.reached), Some(actors));
            assert_eq!(town.state::<FanIn>(0).map(|root| root.reached), Some(actors));
        }
    }
}
