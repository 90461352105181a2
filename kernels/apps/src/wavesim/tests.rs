use ringfleet_actor::testing::TestRuntime;
use ringfleet_actor::{Accepts, ActorRef, TypeRegistry};

use super::cube::Cube;
use super::model::{Cell, Model, Source};
use super::protocol::{Advance, Cells, CellsAsked, Load, Readings, ReadingsAsked, Setup};
use super::serial::Serial;
use super::tile::Tile;
use super::tiling::Tiling;

fn bits(values: &[f32]) -> Vec<u32> {
    values.iter().map(|value| value.to_bits()).collect()
}

/// Every cell has its own medium and height, so that each halo matters from the first step.
fn rough(size: Cell) -> Model {
    let mut model = Model { size, ..Model::default() };
    model.medium = (0..model.cells()).map(|at| (at * 7919 % 13) as f32 / 700.0).collect();
    model.initial = (0..model.cells()).map(|at| (at * 104_729 % 101) as f32 - 50.0).collect();
    model.absorb(2, 0.4);
    let last = size.map(|length| length - 1);
    model.sources = vec![Source { cell: last, frequency: 0.5, strength: 9.0 }];
    model.gauges = vec![last, [0, 3, 1], [0, 2, 2]];
    model
}

/// The last actor is started before the others have their setup, as a journal's replay may have it.
fn compare<A>(model: &Model, steps: u32)
where
    A: Accepts<Setup> + Accepts<Load> + Accepts<Advance> + Accepts<CellsAsked> + Accepts<ReadingsAsked>,
{
    let mut runtime = TestRuntime::new(TypeRegistry::new(super::types()).expect("distinct names"));
    let (tiling, at) = (Tiling::of(model), ActorRef::<A>::at);
    for key in (0..tiling.actors()).rev() {
        runtime.tell(at(key), &tiling.setup(key));
        tiling.loads(key).iter().for_each(|load| runtime.tell(at(key), load));
        runtime.tell(at(key), &Advance { until: 1 });
    }
    (0..tiling.actors()).for_each(|key| runtime.tell(at(key), &Advance { until: steps }));
    assert!(runtime.failed.is_empty(), "{:?} at {:?}", runtime.failed[0].1, runtime.failure_location(0));

    let mut serial = Serial::new(model);
    serial.advance(steps);
    let (expected, plane_cells) = (serial.field(), model.size[1] * model.size[2]);
    for (plane, expected) in
        [(None, &expected[..]), (Some(model.size[0] - 1), &expected[model.cells() - plane_cells..])]
    {
        let mut field = vec![f32::NAN; expected.len()];
        for question in tiling.questions(plane) {
            let cells: Cells = runtime.request(at(question.0), &question.1).expect("an answer");
            assert_eq!(cells.step, steps);
            tiling.paste(question, &cells, &mut field);
        }
        assert_eq!(bits(&field).iter().zip(bits(expected)).position(|(ours, theirs)| *ours != theirs), None);
    }
    for key in 0..tiling.actors() {
        let readings: Readings = runtime.request(at(key), &ReadingsAsked {}).expect("an answer");
        for (values, gauge) in readings.values.iter().zip(tiling.gauges(key)) {
            assert_eq!(bits(&values[..steps as usize]), bits(&serial.readings[gauge]));
        }
    }
    let beyond: Cells = runtime.request(at(0), &CellsAsked { first: u32::MAX, count: u32::MAX }).expect("an answer");
    assert!(beyond.values.iter().all(|value| *value == 0.0));
}

#[test]
fn tiles_of_sound_have_the_bits_of_the_reference() {
    compare::<Tile>(&rough([1, 131, 129]), 4);
}

#[test]
fn tiles_of_shallow_water_have_the_bits_of_the_reference() {
    let metric = (0..131).map(|row| [3.0 + row as f32 / 100.0, 2.0, 2.5]).collect();
    compare::<Tile>(&Model { metric, ..rough([1, 131, 133]) }, 3);
}

#[test]
fn cubes_have_the_bits_of_the_reference() {
    compare::<Cube>(&rough([34, 33, 35]), 2);
}

#[test]
fn a_tile_without_neighbours_goes_on_by_itself_and_a_uniform_one_needs_no_load() {
    let mut model = Model { initial: Vec::new(), ..rough([1, 128, 128]) };
    model.medium.fill(0.02);
    assert!(Tiling::of(&model).loads(0).is_empty());
    compare::<Tile>(&model, 5);
}

#[test]
fn absorbing_edges_take_the_wave_that_rigid_ones_keep() {
    let remaining = |width| {
        let mut model = Model { size: [1, 56, 56], medium: vec![0.25 / 12.0; 56 * 56], ..Model::default() };
        model.sources = vec![Source { cell: [0, 28, 28], frequency: 0.06, strength: 1.0 }];
        model.absorb(width, 0.5);
        let mut serial = Serial::new(&model);
        serial.advance(170);
        serial.field().iter().map(|value| value * value).sum::<f32>()
    };
    let (absorbed, kept) = (remaining(20), remaining(0));
    assert!(absorbed < kept / 500.0, "{absorbed} of {kept}");
}

#[test]
fn too_many_gauges_in_one_tile_are_named() {
    let mut model = Model { gauges: vec![[0, 5, 5]; 32], ..rough([1, 8, 130]) };
    model.gauges.push([0, 5, 128]);
    assert_eq!(Tiling::of(&model).crowding(), None);
    model.gauges.push([0, 0, 127]);
    let expected = "33 gauges are in one tile of 128 cells a side, and the limit is 32";
    assert_eq!(Tiling::of(&model).crowding().as_deref(), Some(expected));
}
