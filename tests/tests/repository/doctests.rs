//! Rustdoc compiles a crate once more to look for doctests, so crates without any turn that off. No example may hide in such a crate.

use std::path::Path;

use crate::architecture::metadata;
use crate::text::{Source, files, root};

/// Whether a doc comment has a code block that rustdoc would run or compile.
fn has_doctest(source: &Source) -> bool {
    let comments =
        source.text.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut opening_fences = comments.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    opening_fences
        .any(|tags| ["", "rust", "no_run", "compile_fail"].contains(&tags.split(',').next().unwrap_or_default()))
}

#[test]
fn a_crate_that_turns_doctests_off_has_none() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("a list of packages");
    let targets = packages.iter().flat_map(|package| package["targets"].as_array().expect("a list of targets"));
    let folders: Vec<_> = targets
        .filter(|target| {
            ["lib", "proc-macro"].iter().any(|kind| target["kind"][0] == *kind) && target["doctest"] == false
        })
        .filter_map(|target| Path::new(target["src_path"].as_str()?).parent())
        .collect();
    assert!(folders.len() >= 10, "{folders:?}");
    let is_untested = |source: &Source| folders.iter().any(|folder| root().join(&source.path).starts_with(folder));
    let found: Vec<_> =
        files(".rs").into_iter().filter(|it| is_untested(it) && has_doctest(it)).map(|it| it.path).collect();
    assert!(found.is_empty(), "remove `doctest = false` from the manifests of these files' crates: {found:?}");
}

#[test]
fn contrast_a_block_of_rust_is_a_doctest_and_a_block_of_text_is_not() {
    let has = |text| has_doctest(&Source::fabricated("a.rs", text));
    assert!(has("//! ```text\n//! a\n//! ```\n/// ```\n/// f();\n/// ```") && has("    /// ```no_run\n    /// ```"));
    assert!(!has("//! ```text\n//! a\n//! ```\n// ```\n"));
}
