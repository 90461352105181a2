//! `ringfleet ca create|issue`: who belongs to a cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use ringfleet_link::{ClusterCa, IdentityError, Role, Tenancy, Validity, file};
use ringfleet_proto::control::document::TENANT_DEFAULT;

use crate::app::App;
use crate::error::{CtlError, CtlResult, chain};
use crate::out;
use crate::overwrite::refuse_existing;

/// The verbs of `ca`.
#[derive(Debug, Subcommand)]
pub enum CaVerb {
    /// Create the CA of a new cluster. Protect its key: it can impersonate any member.
    Create(CreateArgs),
    /// Issue a key and a certificate for a process or a user.
    Issue(IssueArgs),
}

/// Where the CA is.
#[derive(Debug, Args)]
pub struct WhereArgs {
    /// The CA's folder, with ca.crt and ca.key.
    #[arg(long, value_name = "FOLDER", default_value = "ca")]
    pub dir: PathBuf,
}

/// Arguments of `ca create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The cluster's name.
    pub cluster: String,
    /// Where it is put.
    #[command(flatten)]
    pub place: WhereArgs,
    /// Validity in days.
    #[arg(long, value_name = "N", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub days: u32,
}

/// Arguments of `ca issue`.
#[derive(Debug, Args)]
pub struct IssueArgs {
    /// Role that the certificate grants.
    #[arg(value_parser = PossibleValuesParser::new(Role::ALL.map(Role::as_str))
          .try_map(|word| Role::parse(&word).ok_or("no such role")))]
    pub role: Role,
    /// Name of the holder; unique for each coordinator and node.
    pub name: String,
    /// Who issues it.
    #[command(flatten)]
    pub place: WhereArgs,
    /// Output folder for tls.crt, tls.key and ca.crt; pass it to `coordinator` or `node` as --identity [default: NAME].
    #[arg(long, value_name = "FOLDER")]
    pub identity: Option<PathBuf>,
    /// Validity in days.
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub days: u32,
    /// The holder's tenant [default: default].
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Limit a client to these sets, and to the topics of --topics.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    sets: Vec<String>,
    /// Limit a client to these topics, and to the sets of --sets.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    topics: Vec<String>,
    /// Let a client act for every tenant, as a shared gateway must.
    #[arg(long, conflicts_with_all = ["tenant", "sets", "topics"])]
    all_tenants: bool,
}

/// Carries the verb out.
pub fn run(app: &App, verb: &CaVerb) -> CtlResult {
    match verb {
        CaVerb::Create(args) => create(app, args),
        CaVerb::Issue(args) => issue(app, args),
    }
}

fn create(app: &App, args: &CreateArgs) -> CtlResult {
    let (cluster, folder) = (&args.cluster, &args.place.dir);
    let attempt = format!("creating the CA of cluster {cluster}");
    let ca = ClusterCa::create(cluster, validity(app, args.days)).map_err(|error| failure(&attempt, &error))?;
    refuse_existing(&attempt, [file::CA_KEY, file::CA_CERTIFICATE].map(|name| folder.join(name)))?;
    ca.save(&*app.env.disk(), folder).map_err(|error| failure(&attempt, &error))?;
    out::say(format_args!("the CA of cluster {cluster} is in {}, valid for {} days", folder.display(), args.days));
    Ok(())
}

fn issue(app: &App, args: &IssueArgs) -> CtlResult {
    let (role, name) = (args.role, &args.name);
    let attempt = format!("issuing a certificate for {role} {name}");
    let tenancy = Tenancy {
        sets: args.sets.clone(),
        topics: args.topics.clone(),
        is_for_all: args.all_tenants,
        ..Tenancy::of(args.tenant.as_deref().unwrap_or(TENANT_DEFAULT))
    };
    tenancy.check(role).map_err(|cause| CtlError::usage(&attempt, cause))?;
    let disk = app.env.disk();
    let ca = ClusterCa::load(&*disk, &args.place.dir).map_err(|error| failure(&attempt, &error))?;
    let identity =
        ca.issue_in(tenancy, role, name, validity(app, args.days)).map_err(|error| failure(&attempt, &error))?;
    let folder = args.identity.clone().unwrap_or_else(|| name.into());
    refuse_existing(&attempt, [file::KEY, file::CERTIFICATE, file::CA_CERTIFICATE].map(|name| folder.join(name)))?;
    identity.save(&*disk, &folder).map_err(|error| failure(&attempt, &error))?;
    out::say(format_args!("{} is in {}, valid for {} days", identity.peer(), folder.display(), args.days));
    Ok(())
}

fn validity(app: &App, days: u32) -> Validity {
    Validity::from_now(app.env.wall_ms(), Duration::from_secs(u64::from(days) * 24 * 3600))
}

fn failure(attempt: &str, error: &IdentityError) -> CtlError {
    match error {
        IdentityError::BadName(_) => CtlError::usage(attempt, error),
        _ => CtlError::failed(attempt, chain(error)),
    }
}
