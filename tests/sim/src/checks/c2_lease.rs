//! C2 leases: an incarnation executes only within a lease, never after the log has given it up, and nothing of it is accepted later than its
//! lease's end + 250 ms.
//!
//! Times are true ones and leases those that leaders have granted: what a node believes counts for nothing. A lease is taken to begin at its
//! grant, which is later than the sending of the renewal from which the node counts.

use ringfleet_abi::limits::LEASE_GRACE_MS;

use super::Violation;
use crate::clock::{RATE_PPM, WALL_OFFSET_MS};
use crate::digest::Table;

/// After the end of a lease a frame may be accepted for so long: the grace, by two wall clocks that differ and show whole milliseconds.
const ACCEPTED_NS: u64 = (LEASE_GRACE_MS + 2 * WALL_OFFSET_MS + 1) * 1_000_000;

#[derive(Debug, Default, Clone, Copy)]
struct Lease {
    end_ns: u64,
    given_up: bool,
}

/// The leases of all incarnations.
#[derive(Debug, Default)]
pub struct Leases(Table<u64, Lease>);

impl Leases {
    /// A leader has granted a renewal. It lasts for as long as the slowest clock believes.
    pub fn grant(&mut self, incarnation: u64, now_ns: u64, lease_ms: u32) {
        self.0.entry(incarnation).or_default().end_ns = now_ns + u64::from(lease_ms) * (1_000_000 + RATE_PPM);
    }

    /// The log says that an incarnation is lost, or has left.
    pub fn give_up(&mut self, incarnation: u64) {
        self.0.entry(incarnation).or_default().given_up = true;
    }

    /// A handler has run on a device of an incarnation.
    ///
    /// # Errors
    /// What broke.
    pub fn execute(&self, incarnation: u64, now_ns: u64) -> Result<(), Violation> {
        let Lease { end_ns, given_up } = self.of(incarnation);
        if given_up {
            return Err(format!("C2: incarnation {incarnation} executes after the log has given it up"));
        }
        if now_ns > end_ns {
            let ms = (now_ns - end_ns) / 1_000_000;
            return Err(format!("C2: incarnation {incarnation} executes {ms} ms after the end of its lease"));
        }
        Ok(())
    }

    /// A node has accepted a frame of an incarnation.
    ///
    /// # Errors
    /// What broke.
    pub fn accept(&self, incarnation: u64, now_ns: u64) -> Result<(), Violation> {
        let late_ns = now_ns.saturating_sub(self.of(incarnation).end_ns);
        if late_ns > ACCEPTED_NS {
            let ms = late_ns / 1_000_000;
            return Err(format!(
                "C2: a frame of incarnation {incarnation} is accepted {ms} ms after the end of its lease"
            ));
        }
        Ok(())
    }

    fn of(&self, incarnation: u64) -> Lease {
        self.0.get(&incarnation).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn damaged_histories_are_flagged_and_good_ones_pass() {
        let mut leases = Leases::default();
        assert!(leases.execute(7, MS).is_err(), "it never had a lease");
        leases.grant(7, 500 * MS, 1000);
        leases.execute(7, 1501 * MS).unwrap();
        leases.accept(7, 1942 * MS).unwrap();
        assert!(leases.execute(7, 1502 * MS).unwrap_err().contains("executes 1 ms after"));
        assert!(leases.accept(7, 1943 * MS).unwrap_err().contains("accepted 442 ms after"));
        leases.give_up(7);
        leases.grant(7, 2000 * MS, 1000);
        assert!(leases.execute(7, 2001 * MS).unwrap_err().contains("given it up"));
    }
}
