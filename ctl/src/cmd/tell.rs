//! `ringfleet tell`

use clap::Args;
use ringfleet_commands::cmd::tell as private;
pub use ringfleet_commands::cmd::tell::{Prepared, ask_error, open_session};

use crate::actor_types::KeyForm;
use crate::app::{App, Cluster};
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Which actor, which message. The same for `tell` and `ask`.
#[derive(Debug, Args)]
pub struct TellArgs {
    /// Name of the set.
    pub set: String,
    /// Key of the actor.
    pub key: String,
    /// Name of the message type.
    pub message: String,
    /// The message's fields as a JSON object, or `-` for stdin.
    #[arg(default_value = "{}")]
    pub json: String,
    /// How to interpret the key.
    #[arg(long, value_enum, default_value_t)]
    pub key_form: KeyForm,
    /// The same as `--key-form u64`.
    #[arg(long, conflicts_with = "key_form")]
    pub key_u64: bool,
}

convert_args!(TellArgs, "set key message", { set, key, message, json, key_form, key_u64 });

/// The message's fields as text, from the arguments or from stdin.
pub fn fields(args: &TellArgs) -> CtlResult<String> {
    private::fields(&args.convert())
}

/// Looks up the set and its type, and encodes the message.
pub async fn prepare(app: &App, cluster: &Cluster, args: &TellArgs, fields: &str) -> CtlResult<Prepared> {
    private::prepare(app, cluster, &args.convert(), fields).await
}

/// Runs the command.
pub async fn run(app: &App, args: &TellArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}
