//! Clusters, contexts, certificates, node state, frames, packages, code hashes and layouts of the releases.

mod clusters;
mod frames;
mod packages;
mod pinned;
mod summaries;

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use ringfleet::config::ConfigFile;
use ringfleet_env::OsDisk;
use ringfleet_link::Identity;

use crate::support::BINARY;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/d847c48");

fn unpack(archive: &str, folder: &Path) -> Result<()> {
    let done = Command::new("tar").arg("-xzf").arg(Path::new(FIXTURES).join(archive)).arg("-C").arg(folder).output()?;
    ensure!(done.status.success(), "{done:?}");
    Ok(())
}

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

/// The types whose handlers differ from those of d847c48. For any other, a new code hash means that the encoding of programs has changed.
const NEW_HANDLERS: &[&str] = &["graph.block", "graph.rounds", "graph.vertex"];

#[test]
fn actor_types_keep_their_layout_hashes_and_unchanged_ones_their_code_hashes() {
    let types = ringfleet_actors::types();
    for line in include_str!("../../fixtures/d847c48/types.txt").lines() {
        let [name, code, layout] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("three columns: {line}") };
        let ours = types.iter().find(|ty| ty.name == name).unwrap_or_else(|| panic!("{name} is gone"));
        assert_eq!(ours.layout_hash.to_string(), layout, "the state of {name}");
        assert_eq!(ours.code_hash().to_string() != code, NEW_HANDLERS.contains(&name), "whether {name} has new code");
    }
}

/// A line for the state of each built-in type, and for each message that it handles or sends.
fn layouts() -> Vec<String> {
    let mut lines = Vec::new();
    for ty in ringfleet_actors::types() {
        lines.push(format!("{} state {} {}", ty.name, ty.state_bytes, ty.layout_hash));
        for (verb, messages) in [("handles", ty.kinds), ("sends", ty.sends)] {
            lines.extend(messages.iter().map(|message| {
                let hash = ringfleet_actor::plain::layout_hash(message.fields);
                format!("{} {verb} {} {} {} {hash}", ty.name, message.name, message.kind, message.bytes)
            }));
        }
    }
    lines
}

#[test]
fn released_states_and_messages_keep_their_layouts() {
    let ours = layouts();
    let released = include_str!("../../fixtures/2b89472/layouts.txt").lines();
    let changed: Vec<_> = released.filter(|line| !ours.iter().any(|our| our == line)).collect();
    assert!(changed.is_empty(), "changed or gone; a new version needs a new name: {changed:#?}");
}
