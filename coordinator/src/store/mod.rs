//! The log on disk: one redb file per coordinator, every record sealed (C1).
//!
//! ```text
//!   <data_dir>/lock        held while the coordinator runs
//!   <data_dir>/owner       cluster, name, and the number in the group, drawn when the folder was made: lost data, lost number
//!   <data_dir>/raft.redb   tables: meta (vote, purge mark, snapshot), log (index -> record)
//!   <data_dir>/commits     how many commits raft.redb must contain
//! ```
//! A record is `version, digest, payload`. Digests and redb's page checksums are verified at every
//! start. What is reported as done has been synced; after an error nothing more is written, and the coordinator stops.

mod backend;
mod commits;
mod file;
mod record;
mod writer;

pub(crate) use file::REPLACE;
pub use file::{Loaded, Owner, Store, StoreError, Write};
pub(crate) use record::seal_compatible;
pub use record::{RecordError, VERSION as RECORD_VERSION, seal, unseal};
pub(crate) use writer::WeakWriter;
pub use writer::Writer;
