//! Writes the generated actor types, and those of the manual.

use std::path::PathBuf;

mod generator;
mod manual;

/// Another seed gives other programs.
const SEED: u64 = 0x5eed_0001;
/// Eight handlers each.
const TYPES: usize = if cfg!(feature = "all-programs") { 128 } else { 8 };

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=generator.rs");
    println!("cargo::rerun-if-changed=generator");
    // Tests that need NVRTC are ignored unless the environment says that it is installed.
    println!("cargo::rustc-check-cfg=cfg(nvrtc)");
    println!("cargo::rerun-if-env-changed=RINGFLEET_REQUIRE_NVRTC");
    if std::env::var_os("RINGFLEET_REQUIRE_NVRTC").is_some() {
        println!("cargo::rustc-cfg=nvrtc");
    }
    let folder = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets it"));
    std::fs::write(folder.join("programs.rs"), generator::programs(SEED, TYPES)).expect("the folder is writable");
    let records = generator::records::programs(SEED, TYPES / 8 + 1);
    std::fs::write(folder.join("records.rs"), records).expect("the folder is writable");
    std::fs::write(folder.join("manual.rs"), manual::examples()).expect("the folder is writable");
}
