//! Turns the bytes of a package into a type that workers can run.

use std::sync::Arc;

use ringfleet_actor::loaded::{Compile, Loaded};

#[cfg(feature = "jit")]
const COMPILE: Compile = ringfleet_jit::compile;
#[cfg(not(feature = "jit"))]
const COMPILE: Compile = ringfleet_actor::loaded::interpret;

/// Whether uploaded handlers run as machine code. Otherwise they are interpreted.
pub const COMPILES_PACKAGES: bool = cfg!(feature = "jit");

/// Checks and compiles a package. That takes milliseconds, and seconds at the limits.
///
/// # Errors
/// The cause.
pub fn load_package(bytes: &[u8]) -> Result<Arc<Loaded>, String> {
    Loaded::new(bytes, COMPILE)
}
