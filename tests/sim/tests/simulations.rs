//! Runs of the simulator.

mod fence;
mod lanes;
mod many;
mod mutants;
mod seeds;
