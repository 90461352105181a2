//! Which application `demo` runs, and its own flags.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use ringfleet_config::error::{CtlError, CtlResult};

use super::serve::ServeArgs;
use crate::accnet::AccnetArgs;
use crate::audio::AudioArgs;
use crate::graph::ranges::GraphArgs;
use crate::montecarlo::MontecarloArgs;
use crate::procint::ProcintArgs;
use crate::txmon::TxmonArgs;
use crate::wavesim::WavesimArgs;

const ATTEMPT: &str = "reading the command line";

/// Every application.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Name {
    /// Flight statistics from a CSV file of events [built in: all flights from New York in 2013].
    #[default]
    Flights,
    /// PageRank and connected components. Each input line is a vertex name, a tab and its successors' numbers [built in: WordNet].
    Graph,
    /// Transaction monitoring from a CSV ledger, whose rules and model are replaced half-way [built in: one month of synthetic transactions].
    Txmon,
    /// Five NEXMark queries over generated auctions, with results by subscription.
    Nexmark,
    /// Waves in two or three dimensions from a scene in YAML, written as pictures [built in: a tsunami across the North Pacific].
    Wavesim,
    /// Denoising or direct/ambient separation of a WAV file, or of a folder of them [built in: synthetic streams].
    Audio,
    /// Prices, Greeks and value at risk of a CSV book of options [built in: currency options, with the ECB's rates].
    Montecarlo,
    /// Process mining and conformance alerts on an event log in CSV or XES [built in: synthetic purchase orders].
    Procint,
    /// The account network of a ledger with a row per posting, and an auditor's tests on it [built in: synthetic books].
    Accnet,
}

impl Name {
    /// The flags that only some applications take. Two may declare the same flag, with the same type and without a default.
    fn flags(self) -> Vec<Arg> {
        match self {
            Self::Flights => Vec::new(),
            Self::Graph => flags_of::<GraphArgs>(),
            Self::Txmon => flags_of::<TxmonArgs>().into_iter().map(for_txmon_model).collect(),
            Self::Nexmark => Vec::new(),
            Self::Wavesim => flags_of::<WavesimArgs>(),
            Self::Audio => flags_of::<AudioArgs>(),
            Self::Montecarlo => flags_of::<MontecarloArgs>(),
            Self::Procint => flags_of::<ProcintArgs>(),
            Self::Accnet => flags_of::<AccnetArgs>(),
        }
    }

    fn takes(self, flag: &Arg) -> bool {
        let has_page = matches!(self, Self::Wavesim | Self::Txmon | Self::Procint | Self::Accnet);
        let serving = if has_page { flags_of::<ServeArgs>() } else { Vec::new() };
        self.flags().iter().chain(&serving).any(|own| own.get_id() == flag.get_id())
    }

    fn text(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

fn flags_of<T: Args>() -> Vec<Arg> {
    T::augment_args(Command::new("demo")).get_arguments().map(|flag| flag.clone().display_order(None)).collect()
}

/// Adapts the flags that txmon shares with `table put`, which are those with a heading.
fn for_txmon_model(flag: Arg) -> Arg {
    match flag.get_help_heading().and(flag.get_help()).map(|help| format!("txmon: {help}")) {
        Some(help) => flag.help(help).help_heading("Models").requires("model"),
        None => flag,
    }
}

/// The flags that only some applications take. They are read once the application is known, because applications share names.
#[derive(Debug)]
pub(super) struct AppFlags(ArgMatches);

impl Args for AppFlags {
    fn augment_args(mut demo: Command) -> Command {
        for flag in Name::value_variants().iter().flat_map(|name| name.flags()) {
            let help = |flag: &Arg| flag.get_help().map(ToString::to_string).unwrap_or_default();
            let earlier = demo.get_arguments().find(|known| known.get_id() == flag.get_id()).map(help);
            demo = match earlier {
                Some(earlier) => demo.mut_arg(flag.get_id(), |known| known.help(format!("{earlier}; {}", help(&flag)))),
                None => demo.arg(flag),
            };
        }
        demo.args(flags_of::<ServeArgs>())
    }

    fn augment_args_for_update(demo: Command) -> Command {
        Self::augment_args(demo)
    }
}

impl FromArgMatches for AppFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.clone_from(matches);
        Ok(())
    }
}

impl AppFlags {
    /// Fails if a flag belongs to another application.
    pub(super) fn check(&self, name: Name) -> CtlResult {
        let is_given = |flag: &Arg| self.0.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine);
        let mut flags = Name::value_variants().iter().flat_map(|name| name.flags()).chain(flags_of::<ServeArgs>());
        let Some(stray) = flags.find(|flag| is_given(flag) && !name.takes(flag)) else { return Ok(()) };
        let owners = Name::value_variants().iter().filter(|name| name.takes(&stray)).map(|name| name.text());
        let (flag, owners) = (stray.get_long().unwrap_or_default(), Vec::from_iter(owners).join(" or "));
        Err(CtlError::usage(ATTEMPT, format!("--{flag} needs --app {owners}")))
    }

    /// The flags of one application.
    pub(super) fn of<T: Args>(&self) -> CtlResult<T> {
        T::from_arg_matches(&self.0).map_err(|error| CtlError::usage(ATTEMPT, error))
    }
}
