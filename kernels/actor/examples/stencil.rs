//! Cells on a ring average with their neighbours, in step: `cargo run -p ringfleet-actor --example stencil`

use ringfleet_actor::prelude::*;
use ringfleet_actor::reduction::Barrier;
use ringfleet_actor::testing::TestRuntime;

const CELLS: u64 = 9;
const STEPS: u64 = 3;

#[message]
struct Start {
    value: f64,
}

#[message]
struct Edge {
    round: u64,
    value: f64,
}

#[actor(name = "cell", init = zero, max_sends = 4)]
struct Cell {
    value: f64,
    /// A neighbour can be one round ahead, so rounds alternate between two places.
    around: [f64; 2],
    step: Barrier,
}

#[handlers]
impl Cell {
    fn on_start(&mut self, m: &Start, ctx: &mut Ctx) {
        self.value = m.value;
        self.exchange(ctx);
    }

    fn on_edge(&mut self, m: &Edge, ctx: &mut Ctx) {
        self.around[m.round as usize % 2] += m.value;
        self.step.received(m.round, ctx);
    }

    /// Runs on every cell, once all have arrived and every edge has been handled.
    #[completes(step)]
    fn stepped(&mut self, ctx: &mut Ctx) {
        let ended = (self.step.round() - 1) as usize % 2;
        self.value = 0.5 * self.value + 0.25 * self.around[ended];
        self.around[ended] = 0.0;
        if self.step.round() < STEPS {
            self.exchange(ctx);
        }
    }

    fn exchange(&mut self, ctx: &mut Ctx) {
        let edge = Edge { round: self.step.round(), value: self.value };
        ctx.tell(Cell::at((ctx.key() + 1) % CELLS), &edge);
        ctx.tell(Cell::at((ctx.key() + CELLS - 1) % CELLS), &edge);
        self.step.sent(2);
        self.step.arrive(CELLS as u32, ctx);
    }
}

fn main() {
    let mut runtime = TestRuntime::new(TypeRegistry::new(types![Cell]).expect("one type"));
    for key in 0..CELLS {
        runtime.tell(Cell::at(key), &Start { value: if key == 4 { 64.0 } else { 0.0 } });
    }
    let values: Vec<f64> = (0..CELLS).map(|key| runtime.state::<Cell>(key).expect("it was started").value).collect();
    println!("after {STEPS} steps: {values:?}");
    assert_eq!(values, [0.0, 1.0, 6.0, 15.0, 20.0, 15.0, 6.0, 1.0, 0.0]);
}

#[test]
fn it_runs() {
    main();
}
