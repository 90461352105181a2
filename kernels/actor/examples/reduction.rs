//! Every sensor learns the mean and the peak of all: `cargo run -p ringfleet-actor --example reduction`

use ringfleet_actor::prelude::*;
use ringfleet_actor::reduction::{Reduction, reduction};
use ringfleet_actor::testing::TestRuntime;

const SENSORS: u32 = 100;

#[message]
struct Reading {
    celsius: f64,
}

#[reduction]
struct Summary {
    #[reduce(sum)]
    sum: f64,
    #[reduce(max)]
    peak: f64,
}

#[actor(name = "sensor", init = zero)]
struct Sensor {
    mean: f64,
    peak: f64,
    summary: Reduction<Summary>,
}

#[handlers]
impl Sensor {
    fn on_reading(&mut self, m: &Reading, ctx: &mut Ctx) {
        self.summary.contribute(SENSORS, &Summary { sum: m.celsius, peak: m.celsius }, ctx);
    }

    /// Runs on every sensor, once all have contributed.
    #[completes(summary)]
    fn summed(&mut self, all: &Summary, _ctx: &mut Ctx) {
        self.mean = all.sum / SENSORS as f64;
        self.peak = all.peak;
    }
}

fn main() {
    let mut runtime = TestRuntime::new(TypeRegistry::new(types![Sensor]).expect("one type"));
    for key in 0..SENSORS {
        runtime.tell(Sensor::at(key.into()), &Reading { celsius: key.into() });
    }
    let sensor = runtime.state::<Sensor>(42).expect("it got a reading");
    println!("sensor 42 knows the mean {} and the peak {}", sensor.mean, sensor.peak);
    assert_eq!((sensor.mean, sensor.peak), (49.5, 99.0));
}

#[test]
fn it_runs() {
    main();
}
