//! The watch loop for ActorSet resources, and their finalizer.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, Patch, PatchParams};
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::watcher;
use kube::{Api, ResourceExt};
use ringfleet_client::{CallError, Client, ClientConfig};
use ringfleet_env::Env;
use ringfleet_link::Identity;
use ringfleet_proto::control::document::{API_VERSION, TENANT_DEFAULT};
use ringfleet_proto::control::{AdminAnswer, AdminVerb, Manifest, RefusalCode, SetInfo};
use serde_json::json;

use crate::namespaces::Namespaces;
use crate::reconcile::{self, Cluster};
use crate::resource::{ActorSet, Status};

const FINALIZER: &str = "ringfleet.io/actor-set";
/// How often a ready set is checked for drift.
const RESYNC: Duration = Duration::from_secs(30);
/// How often any other set is checked.
const RETRY: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(20);
/// Delay before a changed resource is reconciled. It bounds the rate at which status updates retrigger the loop.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// Resources reconciled at once; the others wait.
const CONCURRENCY: u16 = 8;

#[derive(Clone, clap::Args)]
pub struct Args {
    /// Coordinator addresses as HOST:PORT, separated by commas.
    #[arg(long, required = true, value_delimiter = ',', value_name = "LIST")]
    coordinators: Vec<String>,
    /// Folder with tls.crt, tls.key and ca.crt of the role `operator`.
    #[arg(long, value_name = "FOLDER")]
    identity: PathBuf,
    #[command(flatten)]
    namespaces: Namespaces,
}

/// One namespace.
struct Context {
    env: Env,
    tenant: String,
    api: Api<ActorSet>,
    args: Args,
}

/// Reconciles until the process is stopped.
pub async fn run(env: Env, kube: kube::Client, args: Args) {
    let contexts = apis(&kube, &args.namespaces).into_iter();
    join_all(contexts.map(|(tenant, api)| watch(Context { env: env.clone(), tenant, api, args: args.clone() }))).await;
}

/// The ActorSets of each namespace, with its tenant.
fn apis(kube: &kube::Client, namespaces: &Namespaces) -> Vec<(String, Api<ActorSet>)> {
    let others = namespaces.tenants.iter().map(|tenant| (tenant.clone(), Api::namespaced(kube.clone(), tenant)));
    others.chain([(TENANT_DEFAULT.to_owned(), Api::default_namespaced(kube.clone()))]).collect()
}

async fn watch(context: Context) {
    Controller::new(context.api.clone(), watcher::Config::default())
        .with_config(controller::Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE))
        .run(reconcile_one, |_, _, _| Action::requeue(RETRY), Arc::new(context))
        .for_each(|result| async {
            match result {
                Ok(_) | Err(controller::Error::ObjectNotFound(_)) => {}
                Err(error) => tracing::warn!("{:#}", anyhow::Error::new(error)),
            }
        })
        .await;
}

async fn reconcile_one(resource: Arc<ActorSet>, context: Arc<Context>) -> kube::Result<Action> {
    let (api, now_ms) = (&context.api, context.env.wall_ms());
    let status = match (resource.metadata.deletion_timestamp.is_some(), has_finalizer(&resource)) {
        (false, false) => return set_finalizer(api, &resource, true).await,
        (false, true) => reconcile::apply(&*context, &resource, now_ms).await,
        // Deleting the CRD deletes every ActorSet, which is rarely meant. The sets stay, and new resources adopt them.
        (true, true) if is_crd_being_deleted(api).await? => return set_finalizer(api, &resource, false).await,
        (true, true) => match reconcile::delete(&*context, &resource, now_ms).await {
            Some(status) => status,
            None => return set_finalizer(api, &resource, false).await,
        },
        (true, false) => return Ok(Action::await_change()),
    };
    if resource.status.as_ref() != Some(&status) {
        write_status(api, &resource, &status).await?;
    }
    Ok(Action::requeue(if status.is_ready() { RESYNC } else { RETRY }))
}

/// Runs after the last reconciliation. If the cluster's namespace is being deleted, no controller will come back, and the finalizers
/// would keep that namespace for ever. From version 1.33, Kubernetes deletes a namespace's pods first, so this pod still has its rights.
pub async fn stop(env: &Env, kube: kube::Client, args: &Args) -> kube::Result<()> {
    let namespace = Api::<Namespace>::all(kube.clone()).get(kube.default_namespace()).await?;
    if namespace.metadata.deletion_timestamp.is_some() {
        remove_finalizers(env, kube, &args.namespaces).await?;
    }
    Ok(())
}

/// Lets every ActorSet be deleted without a controller.
pub async fn remove_finalizers(env: &Env, kube: kube::Client, namespaces: &Namespaces) -> kube::Result<()> {
    for (_, api) in apis(&kube, namespaces) {
        for resource in api.list(&ListParams::default()).await?.into_iter().filter(has_finalizer) {
            let status = reconcile::uninstall(&resource, env.wall_ms());
            set_finalizer(&api, &write_status(&api, &resource, &status).await?, false).await?;
        }
    }
    Ok(())
}

/// Reading the CRD would need rights beyond the namespace. But discovery, which anyone may read, drops the verb `create` meanwhile.
async fn is_crd_being_deleted(api: &Api<ActorSet>) -> kube::Result<bool> {
    let listed = api.clone().into_client().list_api_group_resources(API_VERSION).await?.resources;
    Ok(!listed.iter().any(|it| it.name == "actorsets" && it.verbs.iter().any(|verb| verb == "create")))
}

fn has_finalizer(resource: &ActorSet) -> bool {
    resource.finalizers().iter().any(|name| name == FINALIZER)
}

async fn set_finalizer(api: &Api<ActorSet>, resource: &ActorSet, present: bool) -> kube::Result<Action> {
    let others = resource.finalizers().iter().map(String::as_str).filter(|name| *name != FINALIZER);
    let finalizers: Vec<_> = others.chain(present.then_some(FINALIZER)).collect();
    // The version makes the patch fail if another controller has changed the list.
    let patch = json!({"metadata": {"resourceVersion": resource.resource_version(), "finalizers": finalizers}});
    api.patch(&resource.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?;
    Ok(Action::await_change())
}

async fn write_status(api: &Api<ActorSet>, resource: &ActorSet, status: &Status) -> kube::Result<ActorSet> {
    let name = resource.name_any();
    if let Some(ready) = status.conditions.last() {
        let namespace = resource.namespace();
        tracing::info!(namespace, set = name, reason = ready.reason, detail = ready.message, "status changed");
    }
    api.patch_status(&name, &PatchParams::default(), &Patch::Merge(json!({"status": status}))).await
}

impl Context {
    /// Calls are rare, so each has its own client and thereby the newest certificate.
    async fn with_client<F: Future<Output = Result<AdminAnswer, CallError>>>(
        &self,
        call: impl FnOnce(Client) -> F,
    ) -> Result<AdminAnswer, CallError> {
        let connect = || -> anyhow::Result<Client> {
            let identity = Identity::load(&*self.env.disk(), &self.args.identity)?;
            Ok(Client::new(&self.env, ClientConfig::new(self.args.coordinators.clone(), identity))?)
        };
        let client = connect().map_err(|error| CallError::Local(format!("{error:#}")))?;
        let answer = call(client.for_tenant(&self.tenant)).await;
        client.close(CLOSE_TIMEOUT).await;
        answer
    }

    async fn call(&self, verb: AdminVerb) -> Result<AdminAnswer, CallError> {
        self.with_client(|client| async move { client.call(verb, CALL_TIMEOUT).await }).await
    }
}

impl Cluster for Context {
    fn tenant(&self) -> &str {
        &self.tenant
    }

    async fn describe(&self, name: &str) -> Result<Option<SetInfo>, CallError> {
        match self.call(AdminVerb::DescribeSet { name: name.to_owned() }).await {
            Ok(AdminAnswer::SetDetail(detail)) => Ok(Some(detail.info)),
            Ok(_) => Err(unexpected_answer()),
            Err(CallError::Refused(refusal)) if refusal.code == RefusalCode::UnknownSet => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn group_problems(&self, name: &str) -> Result<Vec<String>, CallError> {
        let AdminAnswer::Groups(groups) = self.call(AdminVerb::Groups).await? else { return Err(unexpected_answer()) };
        let own = groups.into_iter().find(|group| group.sets.iter().any(|set| set == name));
        Ok(own.map(|group| group.problems).unwrap_or_default())
    }

    async fn apply(&self, manifest: Manifest) -> Result<u16, CallError> {
        let (document, policy) = manifest.split();
        match self.call(AdminVerb::apply(document, policy)).await? {
            AdminAnswer::Set { set, .. } => Ok(set),
            _ => Err(unexpected_answer()),
        }
    }

    async fn delete(&self, name: &str, force: bool) -> Result<(), CallError> {
        if force {
            let forced = |client: Client| async move { client.force_delete(name, CALL_TIMEOUT).await };
            return self.with_client(forced).await.map(drop);
        }
        self.call(AdminVerb::Delete { set: name.to_owned() }).await.map(drop)
    }
}

fn unexpected_answer() -> CallError {
    CallError::Local("the coordinator sent an answer of the wrong kind".into())
}
