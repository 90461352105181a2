//! The control schema: what coordinators, nodes and clients say to each other.
