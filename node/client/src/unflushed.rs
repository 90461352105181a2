//! Tells that no flush has waited for: a dropped session still delivers them, and says so if it cannot.

use std::io::Write as _;
use std::time::Duration;

use crate::session::Shared;

/// A dropped session gives up when nothing has been acknowledged for this long. It outlasts a failover with the default lease.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

impl Shared {
    /// Waits until those tells are acknowledged or lost, or the cluster has stalled.
    pub(crate) async fn drain(&self) {
        let (mut acked, mut deadline) = (self.lock().counters.acked, self.env.now() + STALL_TIMEOUT);
        loop {
            let mut progress = std::pin::pin!(self.progress.notified());
            progress.as_mut().enable();
            {
                let state = self.lock();
                if !state.has_unflushed_tells || state.counters.outstanding() == 0 {
                    return;
                }
                if state.counters.acked > acked {
                    (acked, deadline) = (state.counters.acked, self.env.now() + STALL_TIMEOUT);
                }
            }
            if self.env.timeout_at(deadline, progress).await.is_err() {
                return;
            }
        }
    }
}

/// From here on nobody can call `flush`. This also runs when a program ends and its runtime drops the session's task.
impl Drop for Shared {
    fn drop(&mut self) {
        let state = self.lock();
        let messages = state.counters.outstanding() + state.lost_since_flush;
        if !state.has_unflushed_tells || messages == 0 {
            return;
        }
        let text = format!(
            "a ringfleet session ended without a flush, and {messages} of its {} messages may not have been handled; call flush or close first",
            state.counters.sent
        );
        if tracing::enabled!(tracing::Level::ERROR) {
            tracing::error!(session = self.session.0, "{text}");
        } else {
            // Most small programs install no logger.
            let _ = writeln!(std::io::stderr(), "error: {text}");
        }
    }
}
