//! Libraries of the vendor's that no machine without a GPU has, as stand-ins in C: with them the calls are tested as they are made, by name,
//! type and layout.

use std::path::PathBuf;
use std::process::Command;

/// Compiles a stand-in.
pub(crate) fn library(name: &str, text: &str) -> PathBuf {
    let folder = std::env::temp_dir().join(format!("ringfleet-stand-in-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    let (source, library) = (folder.join(format!("{name}.c")), folder.join(format!("lib{name}.so")));
    std::fs::write(&source, text).expect("the source");
    let built = Command::new("cc")
        .args(["-std=gnu23", "-Wall", "-Werror", "-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(&source)
        .output()
        .expect("this test needs a C compiler");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    library
}
