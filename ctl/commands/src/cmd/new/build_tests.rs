//! What Cargo makes of a new crate.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::{NewArgs, PROFILE, Template, run};

const SAMPLES: [&str; 5] =
    ["ringfleet-actors", "ringfleet-app-actors", "ringfleet-apps", "ringfleet-bench", "ringfleet-demo-data"];

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The packages that building `package` compiles. This also brings the lock file in `folder` up to date.
fn compiled(folder: &Path, package: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--offline", "--edges", "normal,build", "--prefix", "none", "--package", package]);
    let output = tree.current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    lines.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

fn new_crate() -> (TempDir, PathBuf) {
    let home = tempfile::tempdir().unwrap();
    let args = NewArgs { name: home.path().join("app"), from: None, template: Template::Counter };
    run(&args, &workspace()).unwrap();
    (home, args.name)
}

/// The `profile.release` tables of a manifest, without comments, and with overrides only for packages that `is_known`.
fn release_profile(manifest: &str, is_known: impl Fn(&str) -> bool) -> String {
    let applies = |key: &str| {
        let package = key.split(['.', ' ', ']']).next().unwrap().trim_matches('"');
        package == "*" || is_known(package.split('@').next().unwrap())
    };
    let (mut profile, mut table) = (String::new(), "");
    for line in manifest.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let is_header = line.starts_with('[');
        table = if is_header { line } else { table };
        let is_kept = match table.strip_prefix("[profile.release") {
            Some(".package]") => is_header || applies(line),
            Some(rest) => rest.strip_prefix(".package.").is_none_or(applies),
            None => false,
        };
        if is_kept {
            profile += &format!("{}{line}\n", if is_header && !profile.is_empty() { "\n" } else { "" });
        }
    }
    profile
}

#[test]
fn a_new_crate_compiles_a_node_and_no_samples_or_benchmarks() {
    let (_home, folder) = new_crate();
    let packages = compiled(&folder, "app");
    assert!(["ringfleet-node", "openraft", "cudarc"].iter().all(|name| packages.contains(*name)), "{packages:?}");
    let unneeded = Vec::from_iter(SAMPLES.iter().chain(&["parquet"]).filter(|name| packages.contains(**name)));
    assert!(unneeded.is_empty(), "{unneeded:?}");

    let stock = compiled(&workspace(), "ringfleet");
    assert!(SAMPLES.iter().all(|name| stock.contains(*name)), "contrast: the stock binary has them all");
}

#[test]
fn the_crate_of_a_package_compiles_neither_a_node_nor_a_compiler() {
    let home = tempfile::tempdir().unwrap();
    let args = NewArgs { name: home.path().join("app"), from: None, template: Template::Package };
    run(&args, &workspace()).unwrap();
    let packages = compiled(&args.name, "app");
    let ours = Vec::from_iter(packages.iter().filter(|name| name.contains("ringfleet") || name.contains("cranelift")));
    assert_eq!(ours, ["ringfleet-abi", "ringfleet-actor", "ringfleet-ir", "ringfleet-macros"]);
}

/// Cargo warns of an override for a package that is not in the lock file. That has the packages of every feature.
#[test]
fn a_new_crate_has_the_release_profile_of_the_workspace_and_no_unused_override() {
    let (_home, folder) = new_crate();
    compiled(&folder, "app");
    let read = |path: PathBuf| fs::read_to_string(path).unwrap();
    let lock = read(folder.join("Cargo.lock"));
    let is_locked = |name: &str| lock.contains(&format!("\nname = \"{name}\"\n"));
    assert!(is_locked("rdkafka") && !is_locked("kube"), "the lock file is that of the new crate");
    let expected = release_profile(&read(workspace().join("Cargo.toml")), is_locked);
    if std::env::var_os("RINGFLEET_GOLDEN").is_some_and(|value| value == "write") {
        let template = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/cmd/new/template/profile.toml.in");
        return fs::write(template, expected).unwrap();
    }
    assert_eq!(PROFILE, expected, "after a change of the profile, run this test with RINGFLEET_GOLDEN=write");
    assert!(read(folder.join("Cargo.toml")).ends_with(&expected));
}

#[test]
fn contrast_other_profiles_and_overrides_of_unknown_packages_are_left_out() {
    let manifest = "[profile.dev]\nlto = true\n[profile.release]\n# Why.\nlto = false\n\
        [profile.release.package]\na.opt-level = 0\nb = { opt-level = 1 }\n[profile.release.package.c]\nopt-level = 2\n";
    let expected = "[profile.release]\nlto = false\n\n[profile.release.package]\nb = { opt-level = 1 }\n";
    assert_eq!(release_profile(manifest, |name| name == "b"), expected);
}
