//! Readings of a whole cluster, for `top` and the web console.
//!
//! `sample` reads the cluster, `report` turns two samples into rates, and `surveyor` keeps them for the console.

mod failures;
mod rates;
pub(crate) mod report;
pub(crate) mod sample;
mod shard_counts;
mod shard_map;
pub(crate) mod surveyor;
