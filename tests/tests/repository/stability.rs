//! Each library that is published says whether programs may depend on it.

use serde_json::{Value, json};

use crate::architecture::metadata;
use crate::text::files;

/// The crates that programs may depend on. `tests/api` holds their API as of the last release.
const RELEASED: &[&str] =
    &["ringfleet", "ringfleet-actor", "ringfleet-client", "ringfleet-env", "ringfleet-sdk", "ringfleet-web"];
const NOTICE: &str = "Internal to Ringfleet";

/// The root file of a package's library, if the package is published and has one.
fn published_library(package: &Value) -> Option<&str> {
    let is_library = |target: &&Value| ["lib", "proc-macro"].iter().any(|kind| target["kind"][0] == *kind);
    let library = package["targets"].as_array()?.iter().find(is_library)?;
    library["src_path"].as_str().filter(|_| package["publish"] != json!([]))
}

/// Whether the first paragraph of a crate's documentation has the notice.
fn says_internal(source: &str) -> bool {
    let lines = source.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ").contains(NOTICE)
}

#[test]
fn every_published_library_but_the_released_ones_says_that_it_is_internal() {
    let metadata = metadata();
    let (mut wrong, mut released) = (Vec::new(), 0);
    for package in metadata["packages"].as_array().expect("a list of packages") {
        let Some(path) = published_library(package) else { continue };
        let is_released = RELEASED.iter().any(|name| package["name"] == *name);
        released += usize::from(is_released);
        if says_internal(&std::fs::read_to_string(path).expect("cargo names a file that exists")) == is_released {
            wrong.push(path);
        }
    }
    assert_eq!(released, RELEASED.len());
    assert!(wrong.is_empty(), "\"{NOTICE}\" belongs in the first paragraph of all but {RELEASED:?}: {wrong:#?}");
}

#[test]
fn the_frozen_api_has_the_paths_of_every_released_crate() {
    let mut frozen = files(".rs");
    frozen.retain(|source| source.path.starts_with("tests/api/src/release_"));
    for name in RELEASED {
        let import = format!("\nuse {}::{{", name.replace('-', "_"));
        assert!(frozen.iter().any(|source| source.text.contains(&import)), "tests/api/rustdoc.py leaves {name} out");
    }
}

#[test]
fn contrast_only_the_first_paragraph_of_a_published_library_counts() {
    assert!(says_internal("//! Links. Internal to\n//! Ringfleet.\n//!\n//! More."));
    assert!(!says_internal("//! Links.\n//!\n//! Internal to Ringfleet."));
    assert!(!says_internal("//! Links.\n/// Internal to Ringfleet.\npub mod a;"));
    let package = |publish, kind| json!({ "publish": publish, "targets": [{ "kind": [kind], "src_path": "a.rs" }] });
    assert_eq!(published_library(&package(Value::Null, "proc-macro")), Some("a.rs"));
    assert_eq!(published_library(&package(Value::Null, "bin")), None);
    assert_eq!(published_library(&package(json!([]), "lib")), None);
}
