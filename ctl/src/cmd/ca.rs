//! `ringfleet ca`

use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use ringfleet_commands::cmd::ca as private;
use ringfleet_link::Role;

use crate::app::App;
use crate::convert::{Convert, convert_args, convert_verb};
use crate::error::CtlResult;

/// The verbs of `ca`.
#[derive(Debug, Subcommand)]
pub enum CaVerb {
    /// Create the CA of a new cluster. Protect its key: it can impersonate any member.
    Create(CreateArgs),
    /// Issue a key and a certificate for a process or a user.
    Issue(IssueArgs),
}

convert_verb!(CaVerb, [Create, Issue]);

/// Where the CA is.
#[derive(Debug, Args)]
pub struct WhereArgs {
    /// The CA's folder, with ca.crt and ca.key.
    #[arg(long, value_name = "FOLDER", default_value = "ca")]
    pub dir: PathBuf,
}

convert_args!(WhereArgs, "", { dir });

/// Arguments of `ca create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The cluster's name.
    pub cluster: String,
    /// Where it is put.
    #[command(flatten)]
    pub place: WhereArgs,
    /// Validity in days.
    #[arg(long, value_name = "N", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub days: u32,
}

convert_args!(CreateArgs, "cluster", { cluster, place, days });

/// Arguments of `ca issue`.
#[derive(Debug, Args)]
pub struct IssueArgs {
    /// Role that the certificate grants.
    #[arg(value_parser = PossibleValuesParser::new(Role::ALL.map(Role::as_str))
          .try_map(|word| Role::parse(&word).ok_or("no such role")))]
    pub role: Role,
    /// Name of the holder; unique for each coordinator and node.
    pub name: String,
    /// Who issues it.
    #[command(flatten)]
    pub place: WhereArgs,
    /// Output folder for tls.crt, tls.key and ca.crt; pass it to `coordinator` or `node` as --identity [default: NAME].
    #[arg(long, value_name = "FOLDER")]
    pub identity: Option<PathBuf>,
    /// Validity in days.
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub days: u32,
}

convert_args!(IssueArgs, "client name", { role, name, place, identity, days });

/// Runs the command.
pub fn run(app: &App, verb: &CaVerb) -> CtlResult {
    private::run(app, &verb.convert())
}
