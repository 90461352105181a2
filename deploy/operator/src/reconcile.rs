//! What the controller asks of the coordinators for one resource, and the status that results.

use kube::ResourceExt;
use ringfleet_client::CallError;
use ringfleet_proto::control::document::TENANT_DEFAULT;
use ringfleet_proto::control::durability::GROUP_DEFAULT;
use ringfleet_proto::control::{Durability, Manifest, SetInfo, SetState};

use crate::resource::{ActorSet, Observation, Status};

/// The coordinators' calls on the actor sets of one namespace's tenant.
pub trait Cluster {
    fn tenant(&self) -> &str;
    async fn describe(&self, name: &str) -> Result<Option<SetInfo>, CallError>;
    /// What is wrong with the recovery group of a durable set.
    async fn group_problems(&self, name: &str) -> Result<Vec<String>, CallError>;
    /// Returns the id of the set.
    async fn apply(&self, manifest: Manifest) -> Result<u16, CallError>;
    /// Unless `force`, a durable set takes a final checkpoint first.
    async fn delete(&self, name: &str, force: bool) -> Result<(), CallError>;
}

/// With the value `true`, the resource's set is deleted without a final checkpoint.
const FORCE_DELETE: &str = "ringfleet.io/force-delete";

/// Creates, adopts or updates the resource's set. A durable set is created only once.
pub async fn apply(cluster: &impl Cluster, resource: &ActorSet, now_ms: u64) -> Status {
    let (mut status, mut durability) = (resource.next_status(), Durability::Volatile);
    let applied = match resource.manifest() {
        Err(error) => Observation::new(Some(false), "InvalidSpec", error),
        Ok(manifest) if ![TENANT_DEFAULT, cluster.tenant()].contains(&manifest.spec.tenant.as_str()) => {
            let message = format!("this namespace is the tenant `{}`; leave spec.tenant out", cluster.tenant());
            Observation::new(Some(false), "InvalidSpec", message)
        }
        Ok(manifest) => {
            durability = manifest.spec.durability;
            synchronize(cluster, manifest, &mut status).await.unwrap_or_else(|error| failure(&error))
        }
    };
    let mut ready = status.readiness(&applied);
    if ready.holds == Some(true) && durability != Durability::Volatile {
        match cluster.group_problems(&resource.name_any()).await {
            Ok(problems) => note_group_problems(&mut ready, durability, &problems),
            Err(error) => ready = failure(&error),
        }
    }
    status.set_both_conditions(applied, ready, now_ms);
    status
}

/// A `journal` set answers nobody while a node cannot use the store. Without checkpoints, either kind of set serves on.
fn note_group_problems(ready: &mut Observation, durability: Durability, problems: &[String]) {
    let of_node = problems.iter().find(|problem| !problem.starts_with("the last checkpoint"));
    if let Some(problem) = of_node.filter(|_| durability == Durability::Journal) {
        *ready = Observation::new(Some(false), "GroupProblem", problem);
    } else if let Some(problem) = problems.first() {
        ready.message += &format!("; {problem}");
    }
}

async fn synchronize(
    cluster: &impl Cluster,
    mut manifest: Manifest,
    status: &mut Status,
) -> Result<Observation, CallError> {
    cluster.tenant().clone_into(&mut manifest.spec.tenant);
    let name = manifest.metadata.name.clone();
    let current = cluster.describe(&name).await?;
    status.observe(current.as_ref());
    // An empty set would answer clients wrongly, and its name would block the restore. A volatile set has nothing to restore.
    let is_gone = current.as_ref().is_none_or(|set| set.state == SetState::Deleting);
    if is_gone && status.set_id.is_some() && manifest.spec.durability != Durability::Volatile {
        let advice = "the durable set of this resource is gone; bring it back with `ringfleet checkpoint restore`, \
                      or delete the resource and apply it again to start empty";
        return Ok(Observation::new(Some(false), "SetMissing", advice));
    }
    match current {
        // Every apply is a Raft write, so a periodic check must not make one.
        Some(set) if is_current(&set, manifest.clone()) => status.set_id = Some(set.set),
        _ => {
            status.set_id = Some(cluster.apply(manifest).await?);
            let set = cluster.describe(&name).await?;
            status.observe(Some(&set.ok_or_else(|| CallError::Local("the set was deleted meanwhile".into()))?));
        }
    }
    Ok(Observation::new(Some(true), "Applied", "the coordinators have accepted the spec"))
}

fn is_current(set: &SetInfo, mut manifest: Manifest) -> bool {
    // A manifest without `workers` keeps the value that the set was last scaled to.
    manifest.spec.workers = manifest.spec.workers.or(set.document.spec.workers);
    let mut current = set.manifest();
    for spec in [&mut current.spec, &mut manifest.spec] {
        spec.recovery.group.take_if(|group| group == GROUP_DEFAULT);
    }
    set.state != SetState::Deleting && current == manifest
}

/// Deletes the resource's set. Returns the status to show meanwhile, or `None` once the set is gone.
pub async fn delete(cluster: &impl Cluster, resource: &ActorSet, now_ms: u64) -> Option<Status> {
    let mut status = resource.next_status();
    // A refused resource owns nothing: a set of the same name, and its state, are somebody else's.
    let owned = status.set_id?;
    let name = resource.name_any();
    let force = resource.annotations().get(FORCE_DELETE).is_some_and(|value| value == "true");
    let mut progress = "nodes are releasing the shards".to_owned();
    let requested = match cluster.describe(&name).await {
        Ok(set) => {
            let set = set.filter(|set| set.set == owned)?;
            match (set.state, set.placement_problem) {
                (SetState::Deleting, None) => Ok(()),
                (SetState::Deleting, Some(problem)) if !force => {
                    progress = format!("{problem}; the annotation {FORCE_DELETE}=true skips that");
                    Ok(())
                }
                _ => cluster.delete(&name, force).await,
            }
        }
        Err(error) => Err(error),
    };
    let deleting = |()| Observation::new(Some(false), "Deleting", progress);
    status.set_conditions(requested.map_or_else(|error| failure(&error), deleting), now_ms);
    Some(status)
}

/// The status after an uninstall. It keeps the set's id, so that a new controller knows that there was a set.
pub fn uninstall(resource: &ActorSet, now_ms: u64) -> Status {
    let mut status = resource.next_status();
    status.observe(None);
    status.set_conditions(Observation::new(Some(false), "Uninstalled", "the cluster was uninstalled"), now_ms);
    status
}

fn failure(error: &CallError) -> Observation {
    match error {
        CallError::Refused(refusal) => Observation::new(Some(false), &format!("{:?}", refusal.code), &refusal.message),
        _ => Observation::new(None, "ClusterUnavailable", error),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use futures_util::FutureExt;
    use ringfleet_proto::control::{Refusal, RefusalCode};
    use serde_json::{Value, json};

    use super::*;
    use crate::resource::Spec;

    /// Coordinators with room for one set, whose shard count is fixed.
    #[derive(Default)]
    struct Fake {
        set: RefCell<Option<SetInfo>>,
        writes: Cell<u32>,
        down: Cell<bool>,
        problems: RefCell<Vec<String>>,
    }

    impl Cluster for Fake {
        fn tenant(&self) -> &str {
            "shop"
        }

        async fn describe(&self, _: &str) -> Result<Option<SetInfo>, CallError> {
            if self.down.get() {
                return Err(CallError::Unavailable { message: "no quorum".into() });
            }
            Ok(self.set.borrow().clone())
        }

        async fn group_problems(&self, _: &str) -> Result<Vec<String>, CallError> {
            Ok(self.problems.borrow().clone())
        }

        async fn apply(&self, manifest: Manifest) -> Result<u16, CallError> {
            if self.set.borrow().as_ref().is_some_and(|set| set.document.spec.shards != manifest.spec.shards) {
                return Err(CallError::Refused(Refusal::new(RefusalCode::FieldFixed, "shards is fixed")));
            }
            let (document, policy) = manifest.split();
            let set = json!({"set": 7, "document": document, "policy": policy, "state": SetState::Active, "pending": 0,
                "resident": 0, "releasing": 0, "in_effect": 0, "workers_used": 0, "code_hash": 0, "layout_hash": 0});
            self.set.replace(Some(serde_json::from_value(set).unwrap()));
            self.writes.update(|writes| writes + 1);
            Ok(7)
        }

        async fn delete(&self, _: &str, force: bool) -> Result<(), CallError> {
            self.edit(|set| {
                let waits = !force && set.document.spec.durability != Durability::Volatile;
                (set.state, set.placement_problem) = (SetState::Deleting, waits.then(|| "the store is full".into()));
            });
            self.writes.update(|writes| writes + 1);
            Ok(())
        }
    }

    impl Fake {
        fn edit(&self, change: impl FnOnce(&mut SetInfo)) {
            change(self.set.borrow_mut().as_mut().unwrap());
        }

        /// Reconciles at `second`; returns status, reason and transition time of `Ready`.
        fn step(&self, resource: &mut ActorSet, second: u64) -> String {
            let status = apply(self, resource, second * 1000).now_or_never().unwrap();
            let ready = &resource.status.insert(status).conditions[1];
            format!("{} {} {}", ready.status, ready.reason, ready.last_transition_time.0.as_second())
        }

        fn finalizes(&self, resource: &ActorSet) -> bool {
            delete(self, resource, 0).now_or_never().unwrap().is_none()
        }
    }

    fn resource(shards: impl Into<Value>) -> ActorSet {
        ActorSet::new("a", Spec(json!({"type": "t", "shards": shards.into()})))
    }

    #[test]
    fn conditions_follow_the_set_and_only_drift_causes_a_write() {
        let (cluster, mut resource) = (Fake::default(), resource(4));
        assert_eq!(cluster.step(&mut resource, 1), "False ShardsPending 1");
        cluster.edit(|set| (set.in_effect, set.document.spec.workers) = (4, Some(2)));
        assert_eq!(cluster.step(&mut resource, 2), "True Serving 2");
        assert_eq!(cluster.step(&mut resource, 3), "True Serving 2");
        assert_eq!(cluster.writes.get(), 1);
        cluster.edit(|set| set.policy.colocate_with = Some("b".into()));
        cluster.step(&mut resource, 4);
        assert_eq!(cluster.writes.get(), 2);
        cluster.down.set(true);
        assert_eq!(cluster.step(&mut resource, 5), "Unknown ClusterUnavailable 5");
    }

    #[test]
    fn a_problem_with_the_store_shows_in_a_durable_sets_status_and_makes_a_journal_set_unready() {
        let (unwritten, unreachable) = ("the last checkpoint failed: no answer", "n1: the store is unavailable");
        for (durability, problem, expected) in [
            ("journal", unreachable, "False GroupProblem 1"),
            ("journal", unwritten, "True Serving 2"),
            ("snapshot", unreachable, "True Serving 2"),
        ] {
            let cluster = Fake { problems: vec![problem.to_owned()].into(), ..Fake::default() };
            let mut resource = ActorSet::new("a", Spec(json!({"type": "t", "shards": 4, "durability": durability})));
            cluster.step(&mut resource, 1);
            cluster.edit(|set| set.in_effect = 4);
            assert_eq!(cluster.step(&mut resource, 2), expected);
            assert!(resource.status.unwrap().conditions[1].message.ends_with(problem));
        }
    }

    #[test]
    fn a_durable_set_that_has_vanished_waits_for_its_restore_and_a_volatile_one_returns() {
        let cluster = Fake::default();
        let mut durable = ActorSet::new("a", Spec(json!({"type": "t", "shards": 4, "durability": "journal"})));
        cluster.step(&mut durable, 1);
        let restored = cluster.set.borrow().clone();
        cluster.edit(|set| set.state = SetState::Deleting);
        assert_eq!(cluster.step(&mut durable, 2), "False SetMissing 1");
        cluster.set.take();
        assert_eq!(cluster.step(&mut durable, 3), "False SetMissing 1");
        durable.status = Some(uninstall(&durable, 4_000));
        assert_eq!(cluster.step(&mut durable, 5), "False SetMissing 1");
        assert!(cluster.finalizes(&durable));

        cluster.set.replace(restored);
        cluster.edit(|set| (set.set, set.in_effect) = (9, 4));
        assert_eq!(cluster.step(&mut durable, 6), "True Serving 6");
        assert_eq!((durable.next_status().set_id, cluster.writes.get()), (Some(9), 1));

        let (cluster, mut volatile) = (Fake::default(), resource(4));
        cluster.step(&mut volatile, 1);
        cluster.set.take();
        assert_eq!(cluster.step(&mut volatile, 2), "False ShardsPending 1");
    }

    #[test]
    fn a_set_belongs_to_the_tenant_of_its_namespace() {
        let cluster = Fake::default();
        let of = |tenant| ActorSet::new("a", Spec(json!({"type": "t", "shards": 4, "tenant": tenant})));
        assert_eq!(cluster.step(&mut of("risk"), 1), "False InvalidSpec 1");
        for mut resource in [resource(4), of("shop")] {
            assert_eq!(cluster.step(&mut resource, 1), "False ShardsPending 1");
            assert_eq!(cluster.set.borrow().as_ref().unwrap().document.spec.tenant, "shop");
        }
        assert_eq!(cluster.writes.get(), 1);
    }

    #[test]
    fn the_finalizer_stays_until_the_set_is_known_to_be_gone() {
        let (cluster, mut resource) = (Fake::default(), resource(4));
        cluster.step(&mut resource, 1);
        assert!(!cluster.finalizes(&resource) && !cluster.finalizes(&resource));
        assert_eq!(cluster.writes.get(), 2, "one apply and one delete");
        cluster.set.take();
        cluster.down.set(true);
        assert!(!cluster.finalizes(&resource));
        cluster.down.set(false);
        assert!(cluster.finalizes(&resource));
    }

    #[test]
    fn a_deletion_shows_why_it_waits_for_its_checkpoint_and_an_annotation_forces_it() {
        let cluster = Fake::default();
        let mut resource = ActorSet::new("a", Spec(json!({"type": "t", "shards": 4, "durability": "journal"})));
        cluster.step(&mut resource, 1);
        let message = |resource: &ActorSet| {
            delete(&cluster, resource, 0).now_or_never().flatten().unwrap().conditions[1].message.clone()
        };
        message(&resource);
        assert_eq!(message(&resource), "the store is full; the annotation ringfleet.io/force-delete=true skips that");
        assert_eq!(cluster.writes.get(), 2);
        resource.annotations_mut().insert(FORCE_DELETE.into(), "true".into());
        message(&resource);
        assert_eq!((message(&resource).as_str(), cluster.writes.get()), ("nodes are releasing the shards", 3));
    }

    #[test]
    fn deleting_a_resource_spares_a_set_that_it_does_not_own() {
        let (cluster, mut former) = (Fake::default(), resource(4));
        cluster.step(&mut former, 1);
        cluster.edit(|set| set.set = 8);
        let (mut refused, mut invalid) = (resource(5), resource("many"));
        assert_eq!(cluster.step(&mut refused, 1), "False FieldFixed 1");
        assert_eq!(cluster.step(&mut invalid, 1), "False InvalidSpec 1");
        assert!([former, refused, invalid].iter().all(|resource| cluster.finalizes(resource)));
        assert_eq!(cluster.writes.get(), 1);
    }
}
