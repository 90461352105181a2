//! `ringfleet get --watch`: prints a list again whenever it changes.

use std::io;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::app::App;
use crate::cmd::get::{self, GetVerb};
use crate::error::{CtlResult, Exit};
use crate::out::{self, Format};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is interrupted or its reader goes away. After the first list, it outlasts an unreachable cluster.
pub(super) async fn run(app: &App, verb: &GetVerb) -> CtlResult {
    let (mut cluster, format) = (app.cluster()?, app.global.output);
    let (mut shown, mut reachable) = (None, true);
    while !reader_is_gone() {
        cluster.deadline = app.env.now() + app.global.deadline;
        match get::render(&cluster, format, verb).await {
            Ok(text) => {
                if shown.as_ref() != Some(&text) || !reachable {
                    out::write_text(&framed(format, &text))?;
                }
                (shown, reachable) = (Some(text), true);
            }
            Err(error) if error.exit == Exit::Unreachable && shown.is_some() => {
                if std::mem::take(&mut reachable) {
                    out::say(format_args!("warning: {error}; retrying"));
                }
            }
            Err(error) => return Err(error),
        }
        app.env.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// One list as an element of a stream: a paragraph, a line of JSON or a YAML document.
fn framed(format: Format, text: &str) -> String {
    match format {
        Format::Table => format!("{text}\n"),
        // JSON escapes line breaks within strings, so those in the text are all layout.
        Format::Json => text.lines().map(str::trim_start).chain(["\n"]).collect(),
        Format::Yaml => format!("---\n{text}"),
    }
}

/// Lets `get --watch | grep -m1 ...` end without waiting for another change.
pub(super) fn reader_is_gone() -> bool {
    // With no events requested, only errors and hangups are reported.
    poll(&mut [PollFd::new(&io::stdout(), PollFlags::empty())], Some(&Timespec::default())) == Ok(1)
}
