//! Ringfleet's Kubernetes components. The Helm chart runs each subcommand under a service account of its own.

mod certificates;
mod controller;
mod issuer;
mod namespaces;
mod reconcile;
mod resource;

use clap::Parser;
use ringfleet_env::Env;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

/// Kubernetes components of Ringfleet. Each works in the namespace of its service account or kubeconfig context, and in those of --tenants.
#[derive(Parser)]
#[command(version)]
enum Command {
    /// Keep the cluster's actor sets in line with the ActorSet resources.
    Controller(controller::Args),
    /// Issue and renew the certificates of the chart's pods.
    Issuer(issuer::Args),
    /// Remove the finalizer from every ActorSet, after the cluster has been uninstalled.
    Cleanup(namespaces::Namespaces),
}

fn main() -> anyhow::Result<()> {
    let command = Command::parse();
    let filter = EnvFilter::try_from_env("RINGFLEET_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr);
    if std::env::var_os("RINGFLEET_LOG_FORMAT").is_some_and(|format| format == "json") {
        log.json().init();
    } else {
        log.init();
    }
    Env::run_tokio(2, |env| async move {
        // Process 1 of a container ignores SIGTERM unless it handles it.
        let mut terminate = signal(SignalKind::terminate())?;
        let kube = kube::Client::try_default().await?;
        tokio::select! {
            result = run(env.clone(), kube.clone(), &command) => return result,
            _ = terminate.recv() => {}
        }
        if let Command::Controller(args) = &command {
            controller::stop(&env, kube, args).await?;
        }
        Ok(())
    })?
}

async fn run(env: Env, kube: kube::Client, command: &Command) -> anyhow::Result<()> {
    match command {
        Command::Controller(args) => controller::run(env, kube, args.clone()).await,
        Command::Issuer(args) => issuer::run(env, kube, args.clone()).await,
        Command::Cleanup(namespaces) => controller::remove_finalizers(&env, kube, namespaces).await?,
    }
    Ok(())
}
