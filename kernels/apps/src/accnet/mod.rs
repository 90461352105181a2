//! An auditor's tests on the entries of a ledger and on the network of its accounts, in whole cents.
//!
//! ```text
//!            EntryLine            Booked
//!   client -+----------> entry -+---------> account     balance and first digits
//!           |                   | Entered
//!           |                   +---------> twins --+
//!           |                   +-------------------+-> finding, and the topic
//!           | Flow              +-------------------+   (Evidence)
//!           +----------> trail -+ Moved
//!             DayPassed         +---------> pair        an edge of the network
//! ```
//!
//! Entries and trails have one sender, and what the other actors receive commutes. So no result depends on the order of arrival.

pub mod account;
pub mod entry;
pub mod finding;
pub mod trail;

use ringfleet_actor::{TypeDescriptor, types};

/// The actor types of this application.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![entry::Entry, entry::Twins, account::Account, trail::Trail, trail::Pair, finding::Finding]
}
