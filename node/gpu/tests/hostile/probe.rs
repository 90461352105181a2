//! Builds and runs `probe.cpp`, a host program with the small kernels of `probe.cu`.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use crate::emulated;

/// The folder with the program and its kernels.
fn folder() -> &'static PathBuf {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| {
        let folder = emulated::library().join("probe");
        std::fs::create_dir_all(&folder).expect("the folder can be made");
        for (name, text) in [("probe.cpp", include_str!("probe.cpp")), ("probe.cu", include_str!("probe.cu"))] {
            std::fs::write(folder.join(name), text).expect("the folder is writable");
        }
        let built = Command::new("c++")
            .current_dir(&folder)
            .args(["-std=gnu++23", "-Wall", "-Wextra", "-Werror", "-pthread", "-o", "probe", "probe.cpp"])
            .args(["-L..", "-lcuda"])
            .output()
            .expect("this test needs a C++ compiler");
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        folder
    })
}

/// What the program prints: as the error if it fails.
pub fn probe(arguments: &[&str], variables: &[(&str, &str)]) -> Result<String, String> {
    let output = Command::new(folder().join("probe"))
        .arg(folder().join("probe.cu"))
        .args(arguments)
        .envs(emulated::variables(1, 4))
        .envs(variables.iter().copied())
        .output()
        .expect("the program can be started");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    if output.status.success() { Ok(printed) } else { Err(printed) }
}

/// Asserts that the program fails, and says this.
#[track_caller]
pub fn assert_fails(result: Result<String, String>, why: &str) {
    assert!(result.as_ref().is_err_and(|printed| printed.contains(why)), "expected `{why}`: {result:?}");
}
