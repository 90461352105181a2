//! Contexts, certificates, node state and code hashes of release d847c48.

use std::path::Path;
use std::process::Command;

use ringfleet::config::ConfigFile;
use ringfleet_env::OsDisk;
use ringfleet_link::Identity;

use crate::support::BINARY;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/d847c48");

fn ringfleet(args: &[&str]) -> String {
    let done = Command::new(BINARY).args(args).current_dir(FIXTURE).output().unwrap();
    assert!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

#[test]
fn contexts_certificates_and_suspect_marks_still_load() {
    let config = ConfigFile::load(&Path::new(FIXTURE).join("config.yaml")).unwrap();
    assert_eq!((config.current_context.as_deref(), config.contexts.len()), (Some("dev"), 3));
    assert_eq!(config.clusters[0].coordinators, ["127.0.0.1:26420"]);

    let identity = |folder: &Path| Identity::load(&OsDisk, folder).unwrap().peer().to_string();
    assert_eq!(identity(&Path::new(FIXTURE).join("operator")), "spiffe://ringfleet/dev/operator/operator");
    let folder = tempfile::tempdir().unwrap();
    ringfleet(&["ca", "issue", "node", "n1", "--identity", folder.path().to_str().unwrap()]);
    assert_eq!(identity(folder.path()), "spiffe://ringfleet/dev/node/n1");

    assert!(ringfleet(&["device", "suspects", "--state", "node"]).contains("cpu-0"));
}

/// Remove a type's line from the fixture when its source changes. Any other difference means that the encoding of programs has changed.
#[test]
fn unchanged_actor_types_keep_their_hashes() {
    let types = ringfleet_actors::types();
    let ours: Vec<_> = types.iter().map(|ty| format!("{} {} {}", ty.name, ty.code_hash(), ty.layout_hash)).collect();
    for released in include_str!("../../fixtures/d847c48/types.txt").lines() {
        assert!(ours.iter().any(|line| line == released), "{released} is not among {ours:#?}");
    }
}
