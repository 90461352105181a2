//! Process mining on a stream of events.
//!
//! ```text
//!           CaseEvent             Waited
//!   client ------------> case --+-----------> step     an edge of the directly-follows graph
//!           TimePassed          | Extended
//!           (broadcast)         +-----------> prefix   a node of the tree of variants
//!                               | Deviation
//!                               +-----------> alert, and the topic
//! ```
//!
//! A case has one sender, and what the other actors receive commutes. So no result depends on the order of arrival.

pub mod case;
pub mod prefix;
pub mod step;

use ringfleet_actor::{TypeDescriptor, types};

/// Activities are numbered from 1, and below this.
pub const ACTIVITIES: usize = 1024;
/// In place of an activity: before a case's first event, or after its last.
pub const OUTSIDE: u16 = 0;

/// The actor types of this application.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![case::Case, case::Alert, step::Step, prefix::Prefix]
}
