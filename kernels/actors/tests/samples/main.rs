//! The sample applications, without a cluster.

mod flights;
mod graph;
mod schedule;
mod txmon;
