//! `ringfleet status`

use ringfleet_commands::cmd::status as private;
pub use ringfleet_commands::cmd::status::failed_shards;

use crate::app::App;
use crate::error::CtlResult;

/// Prints the cluster in one page.
pub async fn run(app: &App) -> CtlResult {
    private::run(app, &crate::convert::args("")).await
}
