//! HTTP gateway to a Ringfleet cluster.
