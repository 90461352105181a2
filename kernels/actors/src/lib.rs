//! The actors that ship with Ringfleet and its example applications.
//! Internal to Ringfleet as a crate: programs use its items as `ringfleet::actors`, where they are stable.
//!
//! | module | actor types |
//! |---|---|
//! | [`echo`] | `echo`: the smallest one |
//! | [`counter`] | `counter`: state, tells and asks |
//! | [`hop`], [`hotspot`], [`roam`], [`courier`] | `hop`, `hotspot`, `roam`, `courier`: the benchmarks |
//! | [`wide`] | `swarm`: the benchmark of parallel loops |
//! | [`scorer`] | `scorer`: scores rows with any model of up to 64 features |
//! | [`bank`] | `bank`: transfers whose total must be conserved |
//! | [`sums`] | `sums`: keyed sums, with or without a combiner |
//! | [`stress`] | `stress.fanin`, `stress.forktree`, `stress.multiplier`: bursts and overload |
//! | [`flights`] | `flights.aircraft`, `flights.carrier`, `flights.airport`: a year of real flights |
//! | [`graph`] | `graph.vertex`, `graph.block`, `graph.group`, `graph.rounds`: PageRank and components of a real graph |
//! | [`txmon`] | `txmon.account`, `txmon.case`, `txmon.desk`: transaction monitoring |
//! | [`txmon::v2`] | `txmon.v2.account`, `txmon.v2.case`: the same with more rules, in a table, and a model |
//! | [`nexmark`] | `nexmark.seller`, `nexmark.lot`, `nexmark.category`, `nexmark.window`: streaming queries over auctions |
//! | [`nexmark::v2`] | `nexmark.v2.lot`, `nexmark.v2.seller`, `nexmark.v2.tally`: the same over rows that are out of order |
//!
//! Deliberately absent: I/O. Streams, files and clients belong to those who run the actors.

pub mod bank;
pub mod counter;
pub mod courier;
pub mod echo;
pub mod flights;
pub mod graph;
pub mod hop;
pub mod hotspot;
pub mod nexmark;
#[doc(hidden)]
pub mod parcel;
pub mod roam;
pub mod scorer;
pub mod stress;
pub mod sums;
pub mod txmon;
pub mod wide;

use ringfleet_actor::TypeDescriptor;
use ringfleet_actor::types;

/// The actor types of this crate.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![
        counter::Counter,
        echo::Echo,
        hop::Hop,
        hotspot::Hotspot,
        roam::Roam,
        flights::aircraft::Aircraft,
        flights::airport::Airport,
        flights::carrier::Carrier,
        graph::block::Block,
        graph::group::Group,
        graph::rounds::Rounds,
        graph::vertex::Vertex,
        txmon::account::Account,
        txmon::case::Case,
        txmon::desk::Desk,
        bank::Account,
        stress::FanIn,
        stress::ForkTree,
        stress::Multiplier,
        nexmark::category::Category,
        nexmark::lot::Lot,
        nexmark::seller::Seller,
        nexmark::window::Window,
        sums::Sums,
        courier::Courier,
        txmon::v2::account::Account,
        txmon::v2::case::Case,
        nexmark::v2::lot::Lot,
        nexmark::v2::seller::Seller,
        nexmark::v2::tally::Tally,
    ]
}

/// The key that `text` names for actors of `actor_type`, as the type itself makes its keys: `UA` for `flights.carrier`. `None` if
/// the type is not of this crate or takes plain numbers.
#[must_use]
pub fn key_of(actor_type: &str, text: &str) -> Option<u64> {
    match actor_type {
        "flights.aircraft" => Some(flights::keys::aircraft(text)),
        "flights.carrier" | "flights.airport" => flights::keys::pack(text).map(u64::from),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_has_its_own_name() {
        ringfleet_actor::TypeRegistry::new(types()).expect("no name twice");
    }

    #[test]
    fn keys_are_written_as_the_types_write_them() {
        assert_eq!(key_of("flights.carrier", "UA"), Some(0x5541));
        assert_eq!(key_of("flights.airport", "JFK"), Some(0x4A_464B));
        assert_eq!(key_of("flights.aircraft", "unknown"), Some(flights::keys::UNKNOWN_AIRCRAFT));
        assert_eq!(key_of("flights.carrier", "too long"), None);
        assert_eq!(key_of("counter", "7"), None);
    }
}
