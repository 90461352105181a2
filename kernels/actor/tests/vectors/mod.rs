//! Parallel loops become vector instructions in an optimised build, in both copies.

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
        // These symbols name the closure that a copy is made of.
        .arg("-Csymbol-mangling-version=v0")
        .current_dir(&folder)
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let assembly = std::fs::read_to_string(folder.join("loops.s")).expect("the assembly");
    let code_of = |name: &str, is_avx2: bool| -> String {
        let is_own = |label: &str| label.contains(name) && label.contains("avx2") == is_avx2;
        assembly.split("\n_").filter(|function| function.lines().next().is_some_and(is_own)).collect()
    };
    for name in ["Stencil", "Offset", "accumulate", "Window", "Dot", "Reduce2", "Philox", "Exp", "Serial"] {
        // The portable copy of a free function is inlined into its only caller.
        let code = code_of(if name == "accumulate" { "Free" } else { name }, false) + &code_of(name, false);
        assert!(code.contains("mulps") || code.contains("mulss"), "the loop of `{name}` was not found");
        assert_eq!(code.contains("mulps"), name != "Serial", "{name}");
        assert!(!code.contains("%ymm"), "`{name}` is not portable");
        let code = code_of(name, true);
        let has_wide_product = code.lines().any(|line| line.contains("vmulps") && line.contains("%ymm"));
        assert_eq!(has_wide_product, name != "Serial", "{name} with AVX2");
        assert!(!code.contains("vfmadd"), "`{name}` is contracted");
    }
    let fused = code_of("Fused", true);
    assert!(fused.contains("vfmadd") && fused.contains("vroundps") && !fused.contains("fmaf"));
}
