//! The subcommands that run and operate a cluster.
