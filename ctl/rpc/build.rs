//! Generates the service.

fn main() {}
