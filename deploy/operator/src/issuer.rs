//! Fills and renews the chart's certificate Secrets.
//!
//! Helm cannot do this: it cannot put a URI in a certificate, and it does not run on `kubectl scale` or before an expiry.
//! The chart creates the Secrets empty, so the issuer needs no right to create or list any.

use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::PostParams;
use ringfleet_env::Env;
use ringfleet_link::{Role, Tenancy};

use crate::certificates::{self, Authority};
use crate::namespaces::Namespaces;

const POLL: Duration = Duration::from_secs(5);
const PASS_TIMEOUT: Duration = Duration::from_secs(60);
/// Certificates issued ahead of scaling. A pod beyond them waits until the kubelet refreshes its volume.
const SPARE: usize = 8;
/// Pods per StatefulSet whose certificates fit in a Secret's 1 MiB. Further pods get none.
const PODS_MAX: usize = 768;
/// Each has a Secret `NAME-tls`; the roles that listen also have a StatefulSet `NAME`.
const HOLDERS: [(Role, &str); 4] = [
    (Role::Coordinator, "ringfleet-coordinator"),
    (Role::Node, "ringfleet-node"),
    (Role::Operator, "ringfleet-admin"),
    (Role::Client, CLIENT),
];
/// Each tenant's namespace has such a Secret too.
const CLIENT: &str = "ringfleet-client";
/// The gateway's, once there are tenants.
const ALL_TENANTS: &str = "ringfleet-all-tenants";

#[derive(Clone, clap::Args)]
pub struct Args {
    /// Name of the Ringfleet cluster.
    #[arg(long, value_name = "NAME")]
    cluster: String,
    /// Secret with ca.crt and ca.key. If it is empty, a new CA is stored in it.
    #[arg(long, value_name = "NAME")]
    ca_secret: String,
    /// Lifetime of certificates in days.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=3650))]
    days: u64,
    /// Further CA certificates to trust, while a CA is replaced.
    #[arg(long, env = "RINGFLEET_TRUSTED_CA", value_name = "PEM", default_value = "")]
    trusted_ca: String,
    #[command(flatten)]
    namespaces: Namespaces,
}

struct Issuer {
    env: Env,
    kube: kube::Client,
    secrets: Api<Secret>,
    stateful_sets: Api<StatefulSet>,
    args: Args,
}

/// Keeps the Secrets current until the process is stopped.
pub async fn run(env: Env, kube: kube::Client, args: Args) {
    let (secrets, stateful_sets) = (Api::default_namespaced(kube.clone()), Api::default_namespaced(kube.clone()));
    let issuer = Issuer { env: env.clone(), kube, secrets, stateful_sets, args };
    loop {
        match env.timeout(PASS_TIMEOUT, issuer.update_all()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!("{error:#}"),
            Err(_) => tracing::error!("the Kubernetes API did not answer within {PASS_TIMEOUT:?}"),
        }
        env.sleep(POLL).await;
    }
}

impl Issuer {
    async fn update_all(&self) -> Result<()> {
        let authority = self.authority().await.with_context(|| format!("loading Secret {}", self.args.ca_secret))?;
        let tenants = &self.args.namespaces.tenants;
        let own = HOLDERS.map(|(role, name)| (role, name, Tenancy::default()));
        let shared =
            tenants.first().map(|_| (Role::Client, ALL_TENANTS, Tenancy { is_for_all: true, ..Tenancy::default() }));
        let others = tenants.iter().map(|tenant| (Role::Client, CLIENT, Tenancy::of(tenant)));
        for (role, name, tenancy) in own.into_iter().chain(shared).chain(others) {
            if let Err(error) = self.update(&authority, role, name, &tenancy).await {
                tracing::error!(tenant = tenancy.tenant, "updating Secret {name}-tls: {error:#}");
            }
        }
        Ok(())
    }

    async fn authority(&self) -> Result<Authority> {
        let Args { cluster, ca_secret, days, trusted_ca, .. } = &self.args;
        let mut secret = self.secrets.get(ca_secret).await?;
        if secret.data.is_none() {
            secret.data = Some(certificates::create_ca(cluster, self.env.wall_ms())?);
            // Otherwise a forced upgrade would empty it, and running pods would not trust the next CA.
            secret.immutable = Some(true);
            // `replace` checks the resource version, so two issuers cannot both store a CA.
            secret = self.secrets.replace(ca_secret, &PostParams::default(), &secret).await?;
            tracing::info!(secret = ca_secret, "created the CA");
        }
        Authority::load(&secret.data.unwrap_or_default(), cluster, trusted_ca, Duration::from_hours(days * 24))
    }

    async fn update(&self, authority: &Authority, role: Role, name: &str, tenancy: &Tenancy) -> Result<()> {
        let secret_name = format!("{name}-tls");
        let of_tenant = tenancy.tenant.as_ref().map(|tenant| Api::namespaced(self.kube.clone(), tenant));
        let secrets = of_tenant.as_ref().unwrap_or(&self.secrets);
        let mut secret = secrets.get(&secret_name).await?;
        let files = secret.data.clone().unwrap_or_default();
        let holders = if role.listens() {
            let scale = self.stateful_sets.get_scale(name).await?;
            let replicas = usize::try_from(scale.spec.and_then(|spec| spec.replicas).unwrap_or(0))?;
            if replicas > PODS_MAX {
                tracing::error!(
                    "{name} has {replicas} replicas and only {PODS_MAX} get a certificate; use cert-manager"
                );
            }
            certificates::pods(name, PODS_MAX.min(replicas + SPARE), &files)
        } else {
            vec![("tls".to_owned(), name.to_owned())]
        };
        let renewed = Some(authority.renew(files, (role, tenancy), &holders, self.env.wall_ms())?);
        if secret.data != renewed {
            secret.data = renewed;
            secrets.replace(&secret_name, &PostParams::default(), &secret).await?;
            tracing::info!(tenant = tenancy.tenant, secret = secret_name, "updated certificates");
        }
        Ok(())
    }
}
