use super::teach::{WAYS, Way, lesson};
use super::*;

const POND: &str =
    "medium: 1500\nsize: [40, 50]\nspacing: 10\nduration: 0.1\nsources: [{at: [200, 250], frequency: 10}]\n";
const LAKE: &str = "equation: shallow-water\nmedium: lake.npy\nspacing: 10\nduration: 9\nabsorb: 0\n\
                    bumps: [{at: [0, 0], radius: 10, height: 1}]\n";

/// Beside the scene is `lake.npy`: 2 x 3 heights, with land in the last cell.
fn parse(text: &str) -> Result<Scene, String> {
    let folder = tempfile::tempdir().expect("a folder");
    let heights = [-1.0, -2.0, -3.0, -4.0, -5.0, 6.0];
    let write = |file: &mut _| report::write_npy(file, &[2, 3], &heights);
    Folder(folder.path().to_owned()).write("lake.npy", write).expect("written");
    Scene::parse("scene", text, folder.path()).map_err(|error| error.text)
}

#[test]
fn a_wrong_scene_is_refused_with_its_field_and_cause() {
    let cases = [
        (POND, "size: [40, 50]\n", "", "a uniform medium needs a `size`"),
        (POND, "[40, 50]", "[40]", "two or three axes"),
        (POND, "[40, 50]", "[20000, 20000]", "more than 268435456 cells"),
        (POND, "1500", "-3", "cell [0, 0] has -3, not a speed"),
        (POND, "1500", "gone.npy", "gone.npy: No such file"),
        (POND, "spacing: 10", "spacing: .nan", "spacing: NaN is not between"),
        (POND, "spacing", "spacings", "unknown field `spacings`"),
        (POND, "0.1", "1e9", "the limits are 1000000 steps"),
        (POND, "0.1", "0.1\ntime_step: 0.005", "the longest that is has 4.0825e-3 s"),
        (POND, "0.1", "0.1\nabsorb: 20", "two edges of 20 cells leave nothing"),
        (POND, "0.1", "0.1\ndegrees: true", "only `equation: shallow-water`"),
        (POND, "[200, 250]", "[200, 495]", "sources[0].at: 495 is outside axis 2, which goes from 0 to 490"),
        (POND, "[200, 250]", "[1, 2, 3]", "it needs 2 coordinates"),
        (POND, "[{at: [200, 250], frequency: 10}]", "[]", "nothing makes a wave"),
        (LAKE, "[0, 0]", "[10, 20]", "bumps[0].at: [10.0, 20.0] is on land"),
        (LAKE, "lake.npy", "4000\nsize: [2, 3]", "it has no water"),
        (LAKE, "absorb: 0", "size: [3, 2]", "the medium's shape is [2, 3], not [3, 2]"),
        (LAKE, "absorb: 0", "degrees: true\norigin: [80, 0]", "must not reach a pole"),
    ];
    for (scene, from, to, cause) in cases {
        let said = parse(&scene.replace(from, to)).err().unwrap_or_default();
        assert!(said.contains(cause), "{cause}: {said}");
    }
}

#[test]
fn a_coarse_grid_and_a_gauge_in_the_edge_give_warnings() {
    assert!(parse(POND).expect("valid").warnings.is_empty());
    let text = POND.replace("frequency: 10", "frequency: 50") + "gauges: [{name: a, at: [0, 0]}]";
    let warnings = parse(&text).expect("valid").warnings;
    assert!(warnings[0].contains("3.0 cells per wavelength") && warnings[1].contains("absorbing edge"), "{warnings:?}");
}

#[test]
fn a_lake_keeps_its_water_and_its_land_stays_dry() {
    let scene = parse(LAKE).expect("valid");
    let mut serial = Serial::new(&scene.model);
    serial.advance(scene.steps);
    let (before, after) = (&scene.model.initial, serial.field());
    assert!((after.iter().sum::<f32>() - before.iter().sum::<f32>()).abs() < 1e-5 && after != *before, "{after:?}");
    assert_eq!(after[5], 0.0);
    assert_eq!(Picture::new(&scene, &[1.0, 1.0, 1.0, 1.0, -1.0, 0.0]).text(), "|+-#|\n");
}

#[test]
fn the_built_in_scene_finds_the_sea_on_both_sides_of_the_date_line() {
    let scene = Scene::open(None).expect("valid");
    assert_eq!(
        (scene.model.size, scene.warnings.len(), scene.pictures.last()),
        ([1, 768, 1536], 0, Some(&scene.steps))
    );
    assert_eq!((scene.model.gauges[0], scene.model.gauges[5]), ([0, 464, 344], [0, 262, 980]));
}

#[test]
fn only_the_race_gives_a_wrong_result_and_actors_need_fewer_ticks_than_the_barrier() {
    let lessons = WAYS.map(lesson);
    assert_eq!(lessons.each_ref().map(|it| it.heights == lessons[0].heights), WAYS.map(|way| way != Way::Race));
    let [cell, row, barrier, _, actors] = lessons.each_ref().map(|it| it.ticks.len());
    assert!((cell, row) == (384, 48) && actors < barrier, "{cell} {row} {barrier} {actors}");
}

#[test]
fn the_name_of_a_gauge_is_no_formula() {
    let text = "{medium: 1500, size: [40, 40], spacing: 5, duration: 0.001, sources: [{at: [100, 100], frequency: 20}], \
                gauges: [{name: '=1+1', at: [90, 90]}]}";
    let (scene, mut file) = (Scene::parse("a scene", text, std::path::Path::new("")).expect("a scene"), Vec::new());
    let mut csv = crate::driver::output::Csv::new(&mut file);
    super::report::write_csv(&mut csv, &scene, &[vec![-0.5]]).expect("written");
    assert_eq!(String::from_utf8_lossy(&file), format!("seconds,\"'=1+1\"\n{},-5e-1\n", scene.step_seconds));
}
