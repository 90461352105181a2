//! Parallel loops become vector instructions in an optimised build.

use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "full tier: macros"]
fn full_macros_parallel_loops_vectorise() {
    let (actor, folder) = (env!("CARGO_MANIFEST_DIR"), Path::new(env!("CARGO_TARGET_TMPDIR")).join("vectors"));
    let manifest = format!(
        "[package]\nname = 'loops'\nedition = '2024'\n[lib]\npath = '{actor}/tests/vectors/loops.rs'\n\
         [dependencies]\nringfleet-actor.path = '{actor}'\n[profile.dev]\ndebug = false\nincremental = false\n[workspace]\n"
    );
    std::fs::create_dir_all(&folder).expect("the folder can be made");
    std::fs::write(folder.join("Cargo.toml"), manifest).expect("the folder is writable");
    std::fs::copy(format!("{actor}/../../Cargo.lock"), folder.join("Cargo.lock")).expect("the workspace's lock file");
    // Only this crate is optimised, which is enough: all that the loops use is inlined into it.
    let output = Command::new(env!("CARGO"))
        .args(["rustc", "--offline", "--target-dir", "target", "--", "-O", "-Ccodegen-units=1", "--emit=asm=loops.s"])
        .current_dir(&folder)
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let assembly = std::fs::read_to_string(folder.join("loops.s")).expect("the assembly");
    for name in ["Stencil", "Offset", "Window", "Dot", "Reduce2", "Philox", "Exp", "Serial"] {
        let is_own = |function: &&str| function.lines().next().is_some_and(|label| label.contains(name));
        let code: String = assembly.split("\n_").filter(is_own).collect();
        assert!(code.contains("mulps") || code.contains("mulss"), "the loop of `{name}` was not found");
        assert_eq!(code.contains("mulps"), name != "Serial", "{name}");
    }
}
