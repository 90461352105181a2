//! `ringfleet describe actor`

use clap::Args;
use ringfleet_commands::cmd::inspect as private;

use crate::actor_types::KeyForm;
use crate::convert::convert_args;

/// Names one actor.
#[derive(Debug, Args)]
pub struct ActorArgs {
    /// Name of the set.
    pub set: String,
    /// Key of the actor.
    pub key: String,
    /// How to interpret the key.
    #[arg(long, value_enum, default_value_t)]
    pub key_form: KeyForm,
}

convert_args!(ActorArgs, "set key", { set, key, key_form });
