//! Documents: YAML text to actor sets and durable topics. Every error names the file, the line and the field.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use ringfleet_client::topics::TopicSpec;
use ringfleet_proto::control::document::Metadata;
use ringfleet_proto::control::{self, ActorSet, ManifestSpec, PlacementPolicy, SetDefinition};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::cmd::topic::manifest::TopicManifest;
use crate::error::{CtlError, CtlResult};
use crate::yaml;

/// Bytes of one file of documents. A longer one is not read.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// A document and where it stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located {
    /// `file:line`.
    pub place: String,
    /// The document.
    pub set: ActorSet,
    /// Its `spec.placement`, besides `nodes`.
    pub policy: PlacementPolicy,
}

/// All manifests of a file.
#[derive(Debug, Default)]
pub struct Manifests {
    /// The actor sets, each after its `file:line`.
    pub sets: Vec<(String, SetDefinition)>,
    /// The durable topics, each after its `file:line`.
    pub topics: Vec<(String, TopicSpec)>,
}

/// The actor sets in a file; `-` is stdin.
pub fn read(file: &str) -> CtlResult<Vec<Located>> {
    let (name, text) = read_text(file)?;
    parse(&name, &text)
}

/// Name and contents of a file; `-` is stdin.
pub fn read_text(file: &str) -> CtlResult<(String, String)> {
    let mut contents = Vec::new();
    let (name, read) = if file == "-" {
        ("stdin".to_owned(), std::io::stdin().lock().take(FILE_BYTES_MAX + 1).read_to_end(&mut contents))
    } else {
        let open = std::fs::File::open(Path::new(file));
        (file.to_owned(), open.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut contents)))
    };
    let bytes = read.map_err(|error| CtlError::usage(format!("reading {name}"), error))?;
    if bytes as u64 > FILE_BYTES_MAX {
        return Err(CtlError::usage(format!("reading {name}"), format!("longer than {FILE_BYTES_MAX} bytes")));
    }
    let text = yaml::decode(&contents).map_err(|error| CtlError::usage(format!("reading {name}"), error))?;
    Ok((name, text))
}

/// The actor sets in `text`, which stands in the file `name`.
pub fn parse(name: &str, text: &str) -> CtlResult<Vec<Located>> {
    let Manifests { sets, topics } = parse_all(name, text)?;
    match topics.into_iter().next() {
        Some((place, _)) => Err(CtlError::usage(place, "only actor sets can be read here; give topics to `apply`")),
        None => Ok(sets.into_iter().map(located).collect()),
    }
}

fn located((place, definition): (String, SetDefinition)) -> Located {
    let (set, policy) = definition.into_parts();
    Located { place, set, policy }
}

/// The actor sets and durable topics in `text`, which stands in the file `name`.
pub fn parse_all(name: &str, text: &str) -> CtlResult<Manifests> {
    let (mut sets, mut topics) = (Vec::new(), Vec::new());
    let mut namespaces = BTreeMap::new();
    yaml::for_each_document(name, text, |document| {
        let place = document.place();
        let manifests = match document.field("kind") {
            Some("List" | "ActorSetList") => document.parse::<List>()?.items,
            Some("Topic") => {
                let topic = document.parse::<TopicManifest>()?.into_spec();
                topics.push((place.clone(), topic.map_err(|cause| CtlError::usage(&place, cause))?));
                return Ok(());
            }
            Some(kind) if kind.to_lowercase().starts_with("topic") => {
                return Err(CtlError::usage(place, format!("unknown kind {kind:?}; did you mean `Topic`?")));
            }
            Some("Connector") => {
                return Err(CtlError::usage(
                    place,
                    "a connector is not applied; run it with `ringfleet connector run`",
                ));
            }
            _ => vec![document.parse()?],
        };
        for Manifest { api_version, kind, metadata: ObjectMeta { name, namespace, .. }, spec, .. } in manifests {
            if let Some(namespace) = namespace
                && let Some(other) = namespaces.insert(name.clone(), namespace.clone())
                && other != namespace
            {
                let cause = format!(
                    "set {name:?} is in namespaces {other:?} and {namespace:?}; a cluster has one set per name"
                );
                return Err(CtlError::usage(place, cause));
            }
            let manifest = control::Manifest { api_version, kind, metadata: Metadata { name }, spec };
            sets.push((place.clone(), SetDefinition::from_manifest(manifest)));
        }
        Ok(())
    })?;
    if sets.is_empty() && topics.is_empty() {
        return Err(CtlError::usage(format!("reading {name}"), "the file contains no manifest"));
    }
    Ok(Manifests { sets, topics })
}

/// An actor set as `kubectl` accepts and prints it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "an ActorSet manifest")]
struct Manifest {
    api_version: String,
    kind: String,
    metadata: ObjectMeta,
    spec: ManifestSpec,
    #[serde(rename = "status")]
    _status: Option<IgnoredAny>,
}

/// Kubernetes object metadata. Only the name is sent to the coordinators.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "a map with a name")]
#[expect(dead_code, reason = "the fields are listed so that a misspelt or misplaced one is still an error")]
pub(crate) struct ObjectMeta {
    pub name: String,
    namespace: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    uid: Option<IgnoredAny>,
    resource_version: Option<IgnoredAny>,
    generation: Option<IgnoredAny>,
    generate_name: Option<IgnoredAny>,
    creation_timestamp: Option<IgnoredAny>,
    deletion_timestamp: Option<IgnoredAny>,
    deletion_grace_period_seconds: Option<IgnoredAny>,
    finalizers: Option<IgnoredAny>,
    owner_references: Option<IgnoredAny>,
    managed_fields: Option<IgnoredAny>,
}

/// The output of `kubectl get actorsets -o yaml`.
#[derive(Deserialize)]
struct List {
    items: Vec<Manifest>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfleet_proto::control::Keys;

    const GOOD: &str = "apiVersion: ringfleet.io/v1alpha1\nkind: ActorSet\nmetadata:\n  name: a\nspec:\n  type: t\n";

    fn error_of(text: &str) -> String {
        let error = parse("sets.yaml", text).expect_err("a bad document");
        assert_eq!(error.exit, crate::error::Exit::Usage);
        error.to_string()
    }

    #[test]
    fn defaults_are_filled_in_and_keys_may_be_a_map() {
        let text = format!("{GOOD}---\n# only a comment\n---\n{GOOD}  keys: {{dense: {{count: 12}}}}\n  workers: 4\n");
        let sets = parse("f", &text).expect("good documents");
        assert_eq!(sets.len(), 2);
        assert_eq!((sets[0].set.spec.shards, sets[0].set.spec.keys), (256, Keys::Hashed));
        assert_eq!((sets[1].set.spec.workers, sets[1].set.spec.keys), (Some(4), Keys::Dense { count: 12 }));
        assert_eq!(sets[1].place, "f:10");
    }

    #[test]
    fn kubernetes_metadata_status_and_lists_are_accepted() {
        let item = |namespace: &str| {
            format!(
                "{{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, spec: {{type: t, shards: null}}, status: {{setId: 1}}, \
                 metadata: {{name: a, namespace: {namespace}, labels: {{a.io/b: c}}, annotations: {{d: e}}, uid: x}}}}"
            )
        };
        let text = format!("{}\n--- # list\nkind: List\nitems: [{}]\n", item("prod"), item("prod"));
        let sets: Vec<_> = parse("f", &text).expect("valid").into_iter().map(|found| found.set).collect();
        assert_eq!(sets, [ActorSet::new("a", "t"), ActorSet::new("a", "t")]);
        let error = error_of(&format!("{}\n---\n{}", item("prod"), item("test")));
        assert!(error.starts_with(r#"sets.yaml:3: set "a" is in namespaces "prod" and "test""#), "{error}");
        assert!(error_of(&item("prod, shards: 4")).contains("metadata: unknown field `shards`"));
    }

    #[test]
    fn a_wrong_field_is_named_with_file_and_line() {
        let error = error_of(&format!("{GOOD}  shardz: 8\n"));
        assert!(error.starts_with("sets.yaml:7: spec: unknown field `shardz`"), "{error}");
        let error = error_of(&format!("{GOOD}---\n{GOOD}  shards: many\n"));
        assert!(error.starts_with("sets.yaml:14: spec.shards: invalid type: string \"many\""), "{error}");
        let error = error_of(&format!("{GOOD}  keys: {{dense: {{number: 8}}}}\n"));
        assert!(error.starts_with("sets.yaml:7: spec.keys"), "{error}");
        let error = error_of(&format!("{GOOD}  durability: forever\n"));
        assert!(error.contains("sets.yaml:7: spec.durability: unknown variant `forever`"), "{error}");
    }

    #[test]
    fn expire_after_takes_a_unit_and_is_printed_with_one() {
        let Located { set, policy, .. } = parse("f", &format!("{GOOD}  expire_after: 90m\n")).expect("valid").remove(0);
        assert_eq!(policy.expire_after_ms, Some(5_400_000));
        assert_eq!(serde_json::json!(set.with_policy(policy))["spec"]["expire_after"], "1h 30m");
        for wrong in ["soon", "60", "-1s"] {
            let error = error_of(&format!("{GOOD}  expire_after: {wrong}\n"));
            assert!(error.starts_with("sets.yaml:") && error.contains("such as `90s`"), "{error}");
        }
    }

    #[test]
    fn a_missing_field_and_broken_yaml_are_named() {
        let error = error_of("apiVersion: x\nkind: ActorSet\nmetadata: {name: a}\nspec: {}\n");
        assert!(error.starts_with("sets.yaml:4: spec: missing field `type`"), "{error}");
        let error = error_of("# a comment\napiVersion: [\n");
        assert!(error.starts_with("sets.yaml:2: apiVersion: invalid type"), "{error}");
        let error = error_of("kind: ActorSet\n  spec: {\n");
        assert!(error.starts_with("sets.yaml:2: "), "{error}");
        assert_eq!(error_of("# nothing\n"), "reading sets.yaml: the file contains no manifest");
    }
}
