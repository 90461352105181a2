//! Memory that an agent shares with a device process or a GPU kernel: its layout, its rings and the lease word.

#[doc(hidden)]
pub mod lease;
pub mod port;
#[doc(hidden)]
pub mod profile;
#[doc(hidden)]
pub mod progress;
#[doc(hidden)]
pub mod rings;
pub mod runs;
pub mod shape;
pub mod shared;

use crate::sync;
