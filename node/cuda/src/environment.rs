//! The CUDA driver's environment variables that could hang a persistent kernel, if a process inherits them.
#![allow(unsafe_code)]

use std::sync::Once;

/// What every GPU's device process is started with.
pub const OF_DEVICE_PROCESS: [(&str, &str); 3] = [
    // Otherwise the launch returns only when the kernel ends.
    ("CUDA_LAUNCH_BLOCKING", "0"),
    // Streams that share a work queue wait for each other, so a copy could queue behind the kernel. This is the most.
    ("CUDA_DEVICE_MAX_CONNECTIONS", "32"),
    // Loading a module beside the kernel would wait for it.
    ("CUDA_MODULE_LOADING", "EAGER"),
];
/// Each of these takes precedence over one of those, if it is set.
const REFINEMENTS: [(&str, &str); 2] =
    [("CUDA_DEVICE_MAX_COPY_CONNECTIONS", "32"), ("CUDA_MODULE_DATA_LOADING", "EAGER")];

/// Overwrites those that are set, before the driver reads them.
pub(crate) fn override_inherited() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        for (name, value) in OF_DEVICE_PROCESS.into_iter().chain(REFINEMENTS) {
            if std::env::var_os(name).is_some_and(|inherited| inherited != value) {
                // SAFETY: Rust's readers take the same lock. For those in C, glibc replaces an existing variable by storing one pointer and
                // frees nothing. Only adding a variable moves the array, and none is added.
                unsafe { std::env::set_var(name, value) };
            }
        }
    });
}
