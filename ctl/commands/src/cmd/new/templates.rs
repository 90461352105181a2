//! The files of each kind of new crate.

use clap::ValueEnum;

/// What a new crate starts as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Template {
    /// One small actor and a client.
    #[default]
    Counter,
    /// Cards that score their payments with an XGBoost model.
    Scoring,
    /// Heat that spreads along a rod, with a reduction after each step.
    Simulation,
    /// Payments from Kafka, and alerts back to it, exactly once.
    Kafka,
    /// One small actor for `actor put`. It builds no node.
    Package,
}

/// Paths in the new crate with their texts: those of every template, then those in the folder of this one.
macro_rules! files {
    ($folder:literal $(, $extra:literal)*) => {
        &[
            ("Cargo.toml", include_str!("template/Cargo.toml.in")),
            ("src/main.rs", include_str!("template/main.rs.in")),
            (".gitignore", "/target\n"),
            ("README.md", include_str!(concat!("template/", $folder, "/README.md.in"))),
            ("sets.yaml", include_str!(concat!("template/", $folder, "/sets.yaml.in"))),
            ("src/lib.rs", include_str!(concat!("template/", $folder, "/lib.rs.in"))),
            ("examples/client.rs", include_str!(concat!("template/", $folder, "/client.rs.in"))),
            $(($extra, include_str!(concat!("template/", $folder, "/", $extra, ".in"))),)*
        ]
    };
}

impl Template {
    pub(super) fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Counter => files!("counter"),
            Self::Scoring => files!("scoring", "model.json", "train.py"),
            Self::Simulation => files!("simulation"),
            Self::Kafka => files!("kafka", "connectors.yaml"),
            Self::Package => &[
                ("Cargo.toml", include_str!("template/package/Cargo.toml.in")),
                ("src/main.rs", include_str!("template/package/main.rs.in")),
                (".gitignore", "/target\n*.rfpk\n"),
                ("README.md", include_str!("template/package/README.md.in")),
                ("sets.yaml", include_str!("template/package/sets.yaml.in")),
                ("src/lib.rs", include_str!("template/package/lib.rs.in")),
            ],
        }
    }

    /// The struct of its actor type.
    pub(super) fn actor(self) -> &'static str {
        match self {
            Self::Counter => "Counter",
            Self::Scoring => "Card",
            Self::Simulation => "Cell",
            Self::Kafka => "Account",
            Self::Package => "Tally",
        }
    }

    /// What follows the features that every crate has.
    pub(super) fn more_features(self) -> &'static str {
        if self == Self::Kafka { ", \"kafka\"" } else { "" }
    }
}
