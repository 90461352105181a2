//! `ringfleet describe`

use clap::Subcommand;
use ringfleet_commands::cmd::describe as private;

use crate::app::App;
use crate::convert::{Convert, convert_verb};
use crate::error::CtlResult;

/// What can be described.
#[derive(Debug, Subcommand)]
pub enum DescribeVerb {
    /// An actor set.
    Set {
        /// Name of the set.
        name: String,
    },
    /// A node.
    Node {
        /// Name of the node.
        name: String,
    },
    /// An actor's state, without activating it.
    Actor(super::inspect::ActorArgs),
    /// An actor type.
    Type {
        /// Name of the actor type.
        name: String,
    },
    /// A migration: its phase, size and pause.
    Migration {
        /// Its id, as `get migrations` lists it.
        id: u64,
    },
}

convert_verb! {
    DescribeVerb, [Actor],
    Set "set name" { name },
    Node "node name" { name },
    Type "type name" { name },
    Migration "migration 0" { id },
}

/// Runs the command.
pub async fn run(app: &App, verb: &DescribeVerb) -> CtlResult {
    private::run(app, &verb.convert()).await
}
