//! The `flights` actors on a GPU, from the text that runs on CPUs, give the tables of the serial computation.
#![allow(clippy::disallowed_methods)] // Real time on a real GPU.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::time::Instant;

use ringfleet_abi::SetId;
use ringfleet_actors::flights::aircraft::{AircraftCounts, AircraftDelays, CountsAsked, DelaysAsked};
use ringfleet_actors::flights::airport::{AirportReport, ReportAsked};
use ringfleet_actors::flights::carrier::{CarrierReport, Summary};
use ringfleet_actors::flights::names::Names;
use ringfleet_actors::flights::serial::Serial;
use ringfleet_actors::flights::tables::Tables;
use ringfleet_actors::flights::{csv, keys};
use ringfleet_gpu::Device;
use ringfleet_kernels::Geometry;

use crate::application::Application;

const AIRCRAFT: SetId = SetId(1);
const AIRPORT: SetId = SetId(2);
const CARRIER: SetId = SetId(3);
const SETS: [(SetId, &str); 3] =
    [(AIRPORT, "flights.airport"), (CARRIER, "flights.carrier"), (AIRCRAFT, "flights.aircraft")];

#[test]
#[ignore = "needs a GPU"]
fn the_flights_actors_say_on_a_gpu_what_the_serial_computation_says() {
    let mut application =
        Application::start(&SETS.map(|(_, name)| name), |geometry| Geometry { spill_slots: 65_536, ..geometry });
    let mut rig = application.rig();
    for (set, name) in SETS {
        rig.deploy(set, name, 64, 1024);
    }

    let name = "kernels/actors/data/nyc-flights-2013.csv.gz";
    let there = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name);
    // On another machine than the one that built it the test runs in the root of the repository.
    let file =
        std::fs::File::open(there).or_else(|_| std::fs::File::open(name)).expect("the data is in the repository");
    let lines = BufReader::new(flate2::read::GzDecoder::new(file)).split(b'\n').skip(1);
    let (mut names, mut serial, mut tells) = (Names::default(), Serial::new(), Vec::new());
    for (at, line) in lines.take(crate::emulated::sized(u64::MAX, 2_000) as usize).enumerate() {
        let line = line.expect("readable");
        let event = csv::parse(at as u64 + 2, &line).expect("a good line");
        names.note(&event);
        serial.add(&event);
        tells.push((event.aircraft_key(), event.message()));
    }
    let serial = serial.tables();
    let knock_ons: u64 = serial.airports.iter().map(|row| row.knock_ons).sum();
    // Each flight is told to its aircraft, its carrier and two airports.
    let expected = 4 * tells.len() as u64 + knock_ons;

    let (began, told) = (Instant::now(), tells.len());
    rig.tell_all(AIRCRAFT, tells);
    rig.until(&format!("{expected} messages"), |rig| rig.device.total().handled >= expected);
    println!("{expected} messages in {:.3} s, of them {told} from the host", began.elapsed().as_secs_f64());
    rig.until_quiet();
    let total = rig.device.total();
    assert_eq!((rig.answers.len(), total.handled, total.dead_total()), (0, expected, 0), "{total:?}");

    let mut tables = Tables::default();
    let code = |name: &str| u64::from(keys::pack(name).expect("a code"));
    let carriers: Vec<CarrierReport> = rig.ask(CARRIER, names.carriers.iter().map(|name| code(name)), &Summary {});
    for (name, report) in names.carriers.iter().zip(&carriers) {
        tables.add_carrier(name, report);
    }
    let airports: Vec<AirportReport> = rig.ask(AIRPORT, names.airports.iter().map(|name| code(name)), &ReportAsked {});
    for (name, report) in names.airports.iter().zip(&airports) {
        tables.add_airport(name, report);
    }
    let aircraft = || names.aircraft.iter().map(|name| keys::aircraft(name)).chain([keys::UNKNOWN_AIRCRAFT]);
    let counts: Vec<AircraftCounts> = rig.ask(AIRCRAFT, aircraft(), &CountsAsked {});
    let delays: Vec<AircraftDelays> = rig.ask(AIRCRAFT, aircraft(), &DelaysAsked {});
    for (at, name) in names.aircraft.iter().enumerate() {
        tables.add_aircraft(name, &counts[at], &delays[at]);
    }
    let unknown = names.aircraft.len();
    tables.set_unknown_aircraft(&counts[unknown], &delays[unknown]);
    tables.rank();
    assert_eq!(tables.difference(&serial), None);
    println!("the tables are those of the serial computation");
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_flights_on_an_emulated_gpu() {
    crate::emulated::run(1, module_path!(), &["the_flights_actors_say_on_a_gpu_what_the_serial_computation_says"]);
}
