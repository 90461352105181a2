use ringfleet_actor::TypeRegistry;
use ringfleet_actor::testing::TestRuntime;

use super::csr::Csr;
use super::forest::{self, Find, Forest, Parents, ParentsAsked, Root, Union};
use super::layout::{Layout, TooLarge};
use super::range::{Allow, GHOSTS, Page, Phase, Program, Range, RangeAsked, RangeStatus, Vertex, WORDS};
use super::{UNREACHED, serial};

const PROGRAM: Program = Program { rank_rounds: 3, products: 1, source: 1 };

fn runtime() -> TestRuntime {
    TestRuntime::new(TypeRegistry::new(super::types()).expect("distinct names"))
}

fn unweighted(vertices: u32, edges: &[(u32, u32)]) -> Csr {
    Csr::new(vertices, edges.iter().map(|&(from, to)| (from, to, 1.0)))
}

/// Runs the ranges, with a pause after two rounds, and checks them against the reference.
fn computed(graph: &Csr, ranges: u32, program: Program) -> Vec<Vertex> {
    let transposed = graph.transposed();
    let (layout, mut runtime) = (Layout::new(graph, &transposed, ranges, program).expect("small"), runtime());
    runtime.put_table(WORDS, &layout.words);
    let status = |runtime: &mut TestRuntime| -> RangeStatus {
        assert_eq!(runtime.failed, [], "{:?}", runtime.failure_location(0));
        runtime.request(Range::at(0), &RangeAsked {}).expect("a reply")
    };
    for (key, assign) in (0..).zip(&layout.ranges) {
        runtime.tell(Range::at(key), assign);
        runtime.tell(Range::at(key), &Allow { rounds: 2 });
    }
    assert_eq!(status(&mut runtime).rounds, 2);
    (0..layout.ranges.len() as u64).rev().for_each(|key| runtime.tell(Range::at(key), &Allow { rounds: u64::MAX }));
    assert_eq!(status(&mut runtime).phase, Phase::Done);
    let mut results = Vec::new();
    for (key, question, count) in layout.pages() {
        let page: Page = runtime.request(Range::at(key), &question).expect("a reply");
        results.extend_from_slice(&page.vertices[..count]);
    }
    assert_eq!(results, serial::results(graph, &transposed, program), "{ranges} ranges");
    results
}

#[test]
fn a_small_graph_has_the_results_that_one_can_see() {
    // Three cycles in a row, of which the first has the lowest vertex. Then a tail, a loop, and a vertex alone.
    let edges = [(0, 1), (1, 0), (1, 5), (5, 6), (6, 4), (4, 5), (6, 3), (3, 2), (2, 3), (2, 7), (8, 8), (8, 0)];
    for ranges in [1, 3, 10] {
        let results = computed(&unweighted(10, &edges), ranges, PROGRAM);
        assert_eq!(results.iter().map(|it| it.component).collect::<Vec<_>>(), [0, 0, 2, 2, 4, 4, 4, 7, 8, 9]);
        let depths = [1, 0, 4, 3, 3, 1, 2, 5, UNREACHED, UNREACHED];
        assert_eq!(results.iter().map(|it| it.depth).collect::<Vec<_>>(), depths);
        assert!((results.iter().map(|it| it.rank).sum::<f32>() - 1.0).abs() < 1e-6);
        assert_eq!(results[1].product, results[0].rank + results[5].rank);
    }
}

#[test]
fn graphs_with_hubs_give_the_serial_bits_however_they_are_cut() {
    let graph = Csr::kronecker(8, 12, 3);
    assert!(graph.row(0).len() > super::PIECE_EDGES && graph.transposed().row(0).len() > super::PIECE_EDGES);
    assert_eq!(computed(&graph, 1, PROGRAM), computed(&graph, 10, PROGRAM));
    for seed in 0..4 {
        computed(&Csr::kronecker(6, 2, seed << 20), 3, Program { rank_rounds: 0, products: 0, source: 0 });
    }
}

#[test]
fn a_range_gets_more_than_one_parcel_from_another() {
    let star: Vec<_> = (2200..4400).map(|leaf| (leaf, 0)).collect();
    computed(&unweighted(4400, &star), 2, Program { source: UNREACHED, ..PROGRAM });
}

#[test]
fn a_hub_beyond_the_limit_is_named() {
    let leaves = GHOSTS as u32 + 1;
    let graph = Csr::new(leaves + 2, (0..leaves).map(|leaf| (1, leaf + 2, 1.0)));
    assert_eq!(Layout::new(&graph, &graph, 1, PROGRAM).err(), Some(TooLarge::Hub(1)));
}

#[test]
fn the_forest_stays_current_as_edges_arrive() {
    let (mut runtime, mut edges) = (runtime(), Vec::new());
    let vertices = 3 * forest::VERTICES as u32;
    for batch in [0..700, 700..2500_u32] {
        for number in batch {
            let (a, b) = (number.wrapping_mul(2_654_435_761) % 3067, number * number % 3061);
            runtime.tell(Forest::at(u64::from(number % 3)), &Union { a, b });
            edges.push((a, b));
        }
        let graph = unweighted(vertices, &edges);
        let expected = serial::weak_components(&graph, &graph.transposed());
        let mut parents = Vec::new();
        for first in (0..vertices).step_by(forest::PAGE_VERTICES) {
            let page = runtime.request(Forest::at(forest::key_of(first)), &ParentsAsked { first });
            parents.extend(page.map(|page: Parents| page.of).expect("a reply"));
        }
        assert_eq!(forest::roots(parents), expected);
        for vertex in (0..vertices).step_by(37) {
            let root: Root = runtime.request(Forest::at(1), &Find { vertex }).expect("a reply");
            assert_eq!(root.vertex, expected[vertex as usize]);
        }
    }
}
