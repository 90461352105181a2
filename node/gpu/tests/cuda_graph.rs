//! The `graph` actors on a GPU, from the text that runs on CPUs, give the ranks and components of the serial computation for the whole of
//! WordNet.

#[path = "common/graph.rs"]
mod rig;

use rig::{GraphRig, wordnet};
use ringfleet_actors::graph::list::Graph;
use ringfleet_actors::graph::{RANK, RANK_COMBINED, serial};
use ringfleet_gpu::Device;

use crate::application::Application;

const TYPES: [&str; 4] = ["graph.block", "graph.group", "graph.rounds", "graph.vertex"];

fn check(graph: &Graph, rounds: u32) {
    let serial = serial::results(graph, rounds);
    for what in [RANK, RANK_COMBINED] {
        let mut application = Application::start(&TYPES, |geometry| geometry);
        let results = GraphRig::on(application.rig()).results(graph, rounds, what);
        let total = application.device.total();
        assert_eq!((total.failures, total.dead_total()), (0, 0), "{total:?}");
        assert_eq!(results.difference(&serial), None, "computation {what}: {total:?}");
        assert_eq!(total.merged > 0, what == RANK_COMBINED, "computation {what}: {total:?}");
    }
}

#[test]
#[ignore = "needs a GPU"]
fn the_graph_actors_say_on_a_gpu_what_the_serial_computation_says() {
    check(&wordnet(), 20);
}

#[test]
#[ignore = "needs a GPU"]
fn a_hub_of_many_blocks_a_loop_and_lone_vertices_come_out_right_on_a_gpu() {
    let edges: Vec<_> = (1..5000).flat_map(|v| [(0, v), (v, v / 3)]).chain([(5001, 5001), (5001, 5001)]).collect();
    check(&Graph::of_edges(5003, &edges), 5);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_graph_on_an_emulated_gpu() {
    crate::emulated::run(1, module_path!(), &["a_hub_of_many_blocks_a_loop_and_lone_vertices_come_out_right_on_a_gpu"]);
}
