//! Takes the output of subcommands that the simulator runs on this thread.

use std::cell::RefCell;

thread_local! {
    static STDOUT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// From now on stdout is kept, and stderr dropped.
pub fn begin() {
    STDOUT.set(Some(String::new()));
}

/// Ends that, and returns what was kept.
pub fn end() -> String {
    STDOUT.take().unwrap_or_default()
}

/// Keeps text for stdout. Returns false if nothing is captured.
pub(super) fn keep(text: &str) -> bool {
    STDOUT.with_borrow_mut(|kept| kept.as_mut().map(|kept| kept.push_str(text)).is_some())
}
