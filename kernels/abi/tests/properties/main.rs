//! The clock and the ring, against their models.

mod hlc;
mod ring;
