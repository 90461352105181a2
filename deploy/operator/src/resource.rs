//! The ActorSet custom resource. Its schema is `helm/ringfleet/crds/actorsets.yaml`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::{CustomResource, ResourceExt};
use ringfleet_proto::control::document::{API_VERSION, KIND, Metadata};
use ringfleet_proto::control::{Manifest, SetInfo};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The spec, unparsed: one invalid resource must not break the watch of all the others.
#[derive(CustomResource, Clone, Debug, Deserialize, Serialize)]
#[kube(group = "ringfleet.io", version = "v1alpha1", kind = "ActorSet", namespaced)]
#[kube(status = "Status", schema = "disabled")]
pub struct Spec(pub Value);

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    pub observed_generation: Option<i64>,
    /// The set that this resource created or adopted. The finalizer deletes no other, and a durable one is not created again.
    pub set_id: Option<u16>,
    pub shards: u16,
    pub ready_shards: u32,
    pub workers: u32,
    pub placement_problem: Option<String>,
    pub conditions: Vec<Condition>,
}

/// The state of one condition.
#[derive(Clone, Debug)]
pub struct Observation {
    /// `None` is `Unknown`.
    pub holds: Option<bool>,
    pub reason: String,
    pub message: String,
}

impl Observation {
    pub fn new(holds: Option<bool>, reason: &str, message: impl ToString) -> Self {
        Self { holds, reason: reason.to_owned(), message: message.to_string() }
    }
}

impl ActorSet {
    /// The manifest to send to the coordinators.
    pub fn manifest(&self) -> serde_json::Result<Manifest> {
        let spec = Deserialize::deserialize(&self.spec.0)?;
        let metadata = Metadata { name: self.name_any() };
        Ok(Manifest { api_version: API_VERSION.to_owned(), kind: KIND.to_owned(), metadata, spec })
    }

    /// The last status, to be updated for the current generation.
    pub fn next_status(&self) -> Status {
        Status { observed_generation: self.metadata.generation, ..self.status.clone().unwrap_or_default() }
    }
}

impl Status {
    pub fn is_ready(&self) -> bool {
        self.conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
    }

    pub fn observe(&mut self, set: Option<&SetInfo>) {
        (self.shards, self.ready_shards, self.workers) =
            set.map_or((0, 0, 0), |set| (set.document.spec.shards, set.in_effect, set.workers_used));
        self.placement_problem = set.and_then(|set| set.placement_problem.clone());
    }

    /// Sets `Applied` and `Ready`, which also requires `Applied`.
    pub fn set_conditions(&mut self, applied: Observation, now_ms: u64) {
        let ready = self.readiness(&applied);
        self.set_both_conditions(applied, ready, now_ms);
    }

    /// `Ready`, as far as the set's shards decide it.
    pub fn readiness(&self, applied: &Observation) -> Observation {
        let problem = self.placement_problem.as_ref().map(|problem| format!("; {problem}")).unwrap_or_default();
        let serving = format!("{} of {} shards accept messages{problem}", self.ready_shards, self.shards);
        match applied.holds {
            Some(true) if self.ready_shards == u32::from(self.shards) => {
                Observation::new(Some(true), "Serving", serving)
            }
            Some(true) => Observation::new(Some(false), "ShardsPending", serving),
            _ => applied.clone(),
        }
    }

    pub fn set_both_conditions(&mut self, applied: Observation, ready: Observation, now_ms: u64) {
        self.conditions = vec![self.condition("Applied", applied, now_ms), self.condition("Ready", ready, now_ms)];
    }

    fn condition(&self, kind: &str, observation: Observation, now_ms: u64) -> Condition {
        let status = observation.holds.map_or("Unknown", |holds| if holds { "True" } else { "False" });
        let unchanged = self.conditions.iter().find(|old| old.type_ == kind && old.status == status);
        let now = Time(Timestamp::from_second((now_ms / 1000).cast_signed()).unwrap_or_default());
        Condition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: observation.reason,
            message: observation.message,
            observed_generation: self.observed_generation,
            last_transition_time: unchanged.map_or(now, |old| old.last_transition_time.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    fn schema(part: &str) -> Value {
        let crd: Value = serde_yaml_ng::from_str(include_str!("../../helm/ringfleet/crds/actorsets.yaml")).unwrap();
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"][part].clone()
    }

    /// Compares the schema's fields or variants at `path` with those that serde lists when it meets an unknown one.
    fn compare(schema: &Value, path: &[&str]) {
        let (probe, declared): (_, BTreeSet<&str>) = match (schema["properties"].as_object(), schema["enum"].as_array())
        {
            (Some(fields), _) => {
                fields.iter().for_each(|(name, field)| compare(field, &[path, &[name]].concat()));
                (json!({"?": 0}), fields.keys().map(String::as_str).collect())
            }
            (_, Some(variants)) => (json!("?"), variants.iter().filter_map(Value::as_str).collect()),
            _ => return,
        };
        let spec = path.iter().rfold(probe, |inner, name| json!({*name: inner}));
        let error = ActorSet::new("a", Spec(spec)).manifest().unwrap_err().to_string();
        assert_eq!(declared, error.split('`').skip(3).step_by(2).collect(), "update the CRD at spec {path:?}");
    }

    #[test]
    fn the_crd_has_exactly_the_fields_of_the_manifest_and_the_status() {
        compare(&schema("spec"), &[]);
        let fields = |value: &Value| value.as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>();
        assert_eq!(fields(&schema("status")["properties"]), fields(&json!(Status::default())));
    }
}
