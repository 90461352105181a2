//! Tests of the emulator itself: each of its checks finds a planted bug, and each fault that it injects happens.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod campaign;
mod driver;
mod faults;
mod probe;
mod schedules;
