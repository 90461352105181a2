//! The rows, where each runs, and what it is compared with.

use std::fmt;

use clap::ValueEnum;
use serde::Serialize;

/// In the order of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    /// 64-byte records on bare QUIC streams.
    Quic,
    /// Messages between actors on two nodes.
    Link,
    /// Tells from clients.
    Tells,
    /// Tells from clients, with `tell_columns`.
    Columns,
    /// Tells from clients to a `journal` set.
    Journal,
    /// Records of producers to a `journal` set.
    Producer,
    /// Pipelined asks from clients.
    Asks,
    /// Asks from clients, with `ask_many`.
    BatchedAsks,
    /// Transfers between accounts, with uniform keys.
    Bank,
    /// The same with Zipf 1.1 keys.
    BankZipf,
    /// Additions between actors, with uniform keys.
    Sums,
    /// The same with Zipf 1.1 keys.
    SumsZipf,
    /// The same with Zipf 1.1 keys and a combiner.
    SumsCombined,
    /// 32-byte messages between actors.
    Short,
    /// 256-byte messages between actors.
    Long,
    /// PageRank as a loop on one thread.
    PagerankSerial,
    /// PageRank with an actor per vertex.
    Pagerank,
    /// The same with a combiner.
    PagerankCombined,
    /// Round trips on a bare QUIC stream, one after the other.
    QuicLatency,
    /// Round trips on a bare QUIC stream, sent and timed as the asks of `latency` are.
    QuicPaced,
    /// Asks at a fixed rate, timed from when each was due.
    Latency,
}

/// What a row needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    NoCluster,
    OneNode,
    TwoNodes,
}

impl Kind {
    pub(super) fn place(self) -> Place {
        match self {
            Self::Quic | Self::QuicLatency | Self::QuicPaced | Self::PagerankSerial => Place::NoCluster,
            Self::Link => Place::TwoNodes,
            _ => Place::OneNode,
        }
    }

    pub(super) fn baseline(self) -> Option<Self> {
        match self {
            Self::Link | Self::Tells | Self::Columns => Some(Self::Quic),
            Self::Journal | Self::Producer | Self::Asks | Self::BatchedAsks => Some(Self::Tells),
            Self::BankZipf => Some(Self::Bank),
            Self::SumsZipf | Self::SumsCombined => Some(Self::Sums),
            Self::Long => Some(Self::Short),
            Self::Pagerank | Self::PagerankCombined => Some(Self::PagerankSerial),
            Self::Latency => Some(Self::QuicPaced),
            Self::QuicPaced => Some(Self::QuicLatency),
            Self::Quic | Self::Bank | Self::Sums | Self::Short | Self::PagerankSerial | Self::QuicLatency => None,
        }
    }

    /// The chosen rows and their baselines, in order and each once. All rows if none is chosen.
    pub(super) fn with_baselines(chosen: &[Self]) -> Vec<Self> {
        let needed = chosen.iter().flat_map(|&kind| std::iter::successors(Some(kind), |kind| kind.baseline()));
        let is_wanted = |kind: &Self| chosen.is_empty() || needed.clone().any(|needed| needed == *kind);
        Self::value_variants().iter().copied().filter(is_wanted).collect()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}
