//! Tests of the repository itself: its architecture, its style, and that its documentation
//! names things that exist.

mod architecture;
mod clients;
mod doctests;
mod documents;
mod full_tier;
mod gpu_switches;
mod metrics;
mod mutants;
mod parts;
mod python_api;
mod repeatable;
mod stability;
mod style;
mod text;
mod warp_masks;
