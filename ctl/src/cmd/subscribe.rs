//! `ringfleet subscribe`

use clap::Args;
use ringfleet_commands::cmd::subscribe as private;
pub use ringfleet_commands::cmd::subscribe::SlowPolicy;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// The arguments of `subscribe`.
#[derive(Debug, Args)]
pub struct SubscribeArgs {
    /// Name of the topic.
    pub topic: String,
    /// What happens when the output is not read fast enough.
    #[arg(long, value_enum, default_value_t)]
    pub when_slow: SlowPolicy,
    /// Exit after this many messages.
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
}

convert_args!(SubscribeArgs, "topic", { topic, when_slow, count });

/// Prints messages until it is interrupted, its reader goes away or the count is reached.
pub async fn run(app: &App, args: &SubscribeArgs) -> CtlResult {
    private::run(app, &args.convert()).await
}
