//! gRPC and Arrow Flight services of the Ringfleet gateway.
