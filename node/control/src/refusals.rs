//! Refusals on their way to the audit log. Each identity gets a few entries a minute, and one more that counts the rest (C9).

use super::audit::{REPORT_REFUSALS_MAX, Refused};
use std::collections::{BTreeMap, VecDeque};

/// How long an identity's window lasts, from its first refusal.
pub const WINDOW_MS: u64 = 60_000;
/// Refusals in a window that get an entry each.
pub const LISTED_MAX: u32 = 10;
/// Identities with a window. Further ones share the window of [`OTHERS`].
const IDENTITIES_MAX: usize = 256;
/// Entries that wait to be reported. Further refusals are only counted.
const READY_MAX: usize = 4096;
const OTHERS: &str = "others";

#[derive(Debug)]
struct Window {
    since_ms: u64,
    listed: u32,
    /// The first refusal that got no entry, with the count of all of them.
    counted: Option<Refused>,
}

/// The refusals of one process that the log does not have yet.
#[derive(Debug, Default)]
pub struct RefusalMeter {
    windows: BTreeMap<String, Window>,
    ready: VecDeque<Refused>,
}

impl RefusalMeter {
    /// Notes a refusal.
    pub fn note(&mut self, refused: Refused) {
        let mut refused = refused.clipped();
        self.close_windows(refused.time_ms);
        if self.windows.len() >= IDENTITIES_MAX && !self.windows.contains_key(&refused.who) {
            (refused.who, refused.key) = (OTHERS.to_owned(), String::new());
        }
        let new = Window { since_ms: refused.time_ms, listed: 0, counted: None };
        let window = self.windows.entry(refused.who.clone()).or_insert(new);
        if window.listed < LISTED_MAX && self.ready.len() < READY_MAX {
            window.listed += 1;
            self.ready.push_back(refused);
        } else if let Some(counted) = &mut window.counted {
            counted.count += refused.count;
        } else {
            window.counted = Some(refused);
        }
    }

    /// Whether nothing is left to report, now or at the end of a window.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.ready.is_empty() && self.windows.values().all(|window| window.counted.is_none())
    }

    /// The next report; empty if none is due.
    pub fn take(&mut self, now_ms: u64) -> Vec<Refused> {
        self.close_windows(now_ms);
        self.ready.drain(..self.ready.len().min(REPORT_REFUSALS_MAX)).collect()
    }

    /// Takes back a report that did not arrive.
    pub fn put_back(&mut self, report: Vec<Refused>) {
        report.into_iter().rev().for_each(|refused| self.ready.push_front(refused));
    }

    fn close_windows(&mut self, now_ms: u64) {
        let ready = &mut self.ready;
        self.windows.retain(|_, window| {
            // The clock may also have been set back.
            let is_open = now_ms.abs_diff(window.since_ms) < WINDOW_MS;
            let keeps = is_open || window.counted.is_some() && ready.len() >= READY_MAX;
            if !keeps {
                ready.extend(window.counted.take());
            }
            keeps
        });
    }
}
