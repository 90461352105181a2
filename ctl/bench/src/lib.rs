//! The benchmarks of `ringfleet bench`.
