//! The wave equation in two and three dimensions, by finite differences.
//!
//! A [`model::Model`] is cut into [`tile::Tile`]s or [`cube::Cube`]s. Each takes a step as soon as it has its neighbours' halos of the
//! current one, so there is no barrier. [`tiling`] makes a client's messages, and [`serial`] is the reference.

pub mod cell;
pub mod cube;
pub mod model;
pub mod protocol;
pub mod serial;
#[cfg(test)]
mod tests;
pub mod tile;
pub mod tiling;

use ringfleet_actor::TypeDescriptor;

/// The actor types of this application.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![tile::Tile, cube::Cube]
}
