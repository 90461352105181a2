//! Runs of the simulator.

mod cores;
mod durability;
mod failover;
mod fence;
mod lanes;
mod many;
mod migrations;
mod model;
mod mutants;
mod seeds;
