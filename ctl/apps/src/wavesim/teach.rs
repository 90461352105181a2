//! `--teach`: five ways to compute the same few steps of a small grid.
//!
//! Time passes in ticks, in which a worker updates at most one cell. Parallel workers are simulated, with uneven but fixed speeds, so
//! that the race has the same wrong result every time. The actors are real ones, whose mailboxes this module empties.

use std::collections::VecDeque;
use std::io::IsTerminal;

use clap::ValueEnum;
use ringfleet_abi::{ActorId, Envelope, SetId};
use ringfleet_actor::AnyBehaviour;
use ringfleet_actor::testing::{self, StateSlot};
use ringfleet_app_actors::wavesim::cell::{self, Begin, Cell, next_height};
use ringfleet_commands::out::{self, Table};
use ringfleet_config::error::{CtlError, CtlResult};

const SIDE: usize = cell::SIDE as usize;
const CELLS: usize = SIDE * SIDE;
const STEPS: u32 = 6;
/// The pictures of each way's progress.
const SNAPSHOTS: usize = 4;
const DROP: usize = 3 * SIDE + 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Way {
    All,
    Cell,
    Row,
    Barrier,
    Race,
    Actors,
}

pub(super) const WAYS: [Way; 5] = [Way::Cell, Way::Row, Way::Barrier, Way::Race, Way::Actors];

impl Way {
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    pub(super) fn explanation(self) -> &'static str {
        match self {
            Self::All => "",
            Self::Cell => "One worker updates one cell after the other. This is the reference.",
            Self::Row => "A vector instruction updates a whole row at once. No cell of a step depends on another.",
            Self::Barrier => "Each cell has a worker, and all wait for the slowest before the next step begins.",
            Self::Race => "The same without the barrier. A fast worker reads neighbours that are at other steps.",
            Self::Actors => {
                "Each cell waits only for its four neighbours' messages, so it is at most a step ahead of them."
            }
        }
    }
}

/// The step of each cell after each tick, and the heights at the end.
pub(super) struct Lesson {
    pub ticks: Vec<[u32; CELLS]>,
    pub heights: [f32; CELLS],
}

fn initial(cell: usize) -> f32 {
    if cell == DROP { 100.0 } else { 0.0 }
}

/// Whether a cell's worker gets to run in this tick: about half do.
fn runs(cell: usize, tick: usize) -> bool {
    ringfleet_abi::hash::mix64((tick * CELLS + cell) as u64) & 1 == 0
}

/// Workers that share two arrays, one for even steps and one for odd ones.
fn shared(way: Way) -> Lesson {
    let (mut fields, mut steps, mut ticks) = ([std::array::from_fn::<_, CELLS, _>(initial); 2], [0; CELLS], Vec::new());
    while let Some(slowest) = (0..CELLS).filter(|cell| steps[*cell] < STEPS).min_by_key(|cell| steps[*cell]) {
        let is_chosen = |cell: &usize| match way {
            Way::Cell => *cell == slowest,
            Way::Row => cell / SIDE == slowest / SIDE,
            Way::Barrier => runs(*cell, ticks.len()) && steps[*cell] == steps[slowest],
            _ => runs(*cell, ticks.len()) && steps[*cell] < STEPS,
        };
        for cell in Vec::from_iter((0..CELLS).filter(is_chosen)) {
            let (now, y, x) = (steps[cell] as usize % 2, cell / SIDE, cell % SIDE);
            let around = [(y + SIDE - 1, x), (y + 1, x), (y, x + SIDE - 1), (y, x + 1)];
            let around = around.map(|(y, x)| fields[now][y % SIDE * SIDE + x % SIDE]);
            let next = next_height(fields[now][cell], fields[1 - now][cell], around).run();
            fields[1 - now][cell] = next.unwrap_or(f32::NAN);
            steps[cell] += 1;
        }
        ticks.push(steps);
    }
    Lesson { ticks, heights: fields[STEPS as usize % 2] }
}

/// An actor that runs handles messages until it has taken a step. What it sends arrives in the next tick.
fn actors() -> Lesson {
    let begin =
        |cell| testing::tell(ActorId::new(SetId(1), cell as u64), &Begin { height: initial(cell), until: STEPS });
    let mut mailboxes: [VecDeque<Envelope>; CELLS] = std::array::from_fn(|cell| [begin(cell)].into());
    let mut states: [StateSlot; CELLS] = std::array::from_fn(|_| StateSlot::new(Cell::TYPE_DESCRIPTOR));
    let mut ticks = Vec::new();
    while states.iter().any(|state| state.read::<Cell>().step < STEPS) && mailboxes.iter().any(|it| !it.is_empty()) {
        let mut sent = Vec::new();
        for cell in (0..CELLS).filter(|cell| runs(*cell, ticks.len())) {
            let step = states[cell].read::<Cell>().step;
            while states[cell].read::<Cell>().step == step
                && let Some(message) = mailboxes[cell].pop_front()
            {
                sent.extend(testing::drive(Cell::TYPE_DESCRIPTOR, states[cell].bytes_mut(), &[message]).sends);
            }
        }
        sent.into_iter().for_each(|(_, message)| mailboxes[message.to_key as usize].push_back(message));
        ticks.push(states.each_ref().map(|state| state.read::<Cell>().step));
    }
    Lesson { ticks, heights: states.each_ref().map(|state| state.read::<Cell>().now) }
}

pub(super) fn lesson(way: Way) -> Lesson {
    if way == Way::Actors { actors() } else { shared(way) }
}

/// Some ticks side by side, and the result.
fn page(way: Way, lesson: &Lesson) -> String {
    let shown = [1, 2, 3, 4].map(|at: usize| at * (lesson.ticks.len() - 1) / (SNAPSHOTS + 1));
    let mut text = format!("{}\n{}\n\n", way.name().to_uppercase(), way.explanation());
    text.extend(shown.map(|tick| format!("{:12}", format!("tick {}", tick + 1))));
    text += &format!("  heights after tick {}\n", lesson.ticks.len());
    for row in 0..SIDE {
        let cells = row * SIDE..(row + 1) * SIDE;
        for tick in shown {
            text.extend(lesson.ticks[tick][cells.clone()].iter().map(u32::to_string));
            text += "    ";
        }
        text.extend(lesson.heights[cells].iter().map(|height| format!("{:5}", height.round() as i32)));
        text += "\n";
    }
    text + "\n"
}

/// Prints the lesson. On a terminal it waits for Enter between the ways.
pub(super) fn run(chosen: Way) -> CtlResult {
    out::write_text(&format!(
        "A drop falls on {SIDE} x {SIDE} cells whose edges wrap around. A step computes each cell from its last two heights\n\
         and its four neighbours. In a tick, a worker updates one cell. The digits show each cell's step, up to {STEPS}.\n\n"
    ))?;
    let (reference, mut table) = (lesson(Way::Cell), Table::new(&["WAY", "TICKS", "RESULT"]));
    for way in WAYS.into_iter().filter(|way| chosen == Way::All || chosen == *way) {
        let lesson = lesson(way);
        out::write_text(&page(way, &lesson))?;
        let wrong = lesson.heights.iter().zip(reference.heights).filter(|(a, b)| a.to_bits() != b.to_bits()).count();
        let result = if wrong == 0 { "exact".to_owned() } else { format!("{wrong} of {CELLS} cells are wrong") };
        table.row([way.name(), lesson.ticks.len().to_string(), result]);
        if chosen == Way::All && std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
            out::say("Press Enter to go on.");
            std::io::stdin().read_line(&mut String::new()).map_err(|error| CtlError::failed("reading stdin", error))?;
        }
    }
    out::write_text(&table.render())
}
