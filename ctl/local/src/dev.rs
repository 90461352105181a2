//! `ringfleet dev up|down|status`: a local cluster of real processes that stays.

mod nodes;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use ringfleet_commands::app::App;
use ringfleet_commands::cmd::boxed::Running;
use ringfleet_commands::devices::{announce_devices, devices_of_nodes};
use ringfleet_commands::http;
use ringfleet_commands::out::{self, Table};
use ringfleet_commands::settings::asked_to_stop;
use ringfleet_config::config::ConfigFile;
use ringfleet_config::error::{CtlError, CtlResult, Exit};
use ringfleet_coordinator_core::limits::LEASE_MS_DEFAULT;
use ringfleet_link::Role;
use serde::Serialize;

pub use self::nodes::{AddArgs, StopArgs};
use crate::cluster::{Kind, LocalCluster, LocalConfig};

/// The cluster's and the context's name.
const NAME: &str = "dev";
/// The roles that get a context; the operator's is the current one.
const ROLES: [Role; 3] = [Role::Client, Role::Viewer, Role::Operator];
/// How long processes may take to stop before they are killed.
const STOP_PATIENCE: Duration = Duration::from_secs(5);
/// The least time that starting is given, whatever `--deadline` says.
const UP_PATIENCE: Duration = Duration::from_secs(30);

/// The verbs of `dev`.
#[derive(Debug, Subcommand)]
pub enum DevVerb {
    /// Start the cluster, wait until it is ready, and switch to its context.
    Up(UpArgs),
    /// Stop the cluster and delete its files.
    Down(DownArgs),
    /// Show the cluster's processes.
    Status(WhereArgs),
    /// Start one more node.
    AddNode(AddArgs),
    /// Drain a node and restart it with this executable.
    RestartNode(StopArgs),
    /// Drain a node, stop it and delete its files.
    RemoveNode(StopArgs),
}

/// Where it is.
#[derive(Clone, Debug, Args)]
pub struct WhereArgs {
    /// The cluster's folder [default: ~/.local/share/ringfleet/dev].
    #[arg(long, value_name = "FOLDER")]
    pub dir: Option<PathBuf>,
}

/// Arguments of `dev up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Where it is.
    #[command(flatten)]
    pub place: WhereArgs,
    /// Number of coordinators [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=7))]
    pub coordinators: Option<u16>,
    /// Number of nodes [default: 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=16))]
    pub nodes: Option<u16>,
    /// Workers of each node's CPU device [default: 2].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub workers: Option<u16>,
    /// Devices of each node, as in `node --devices`. `auto` gives each node its own GPU, and CPU threads once the GPUs
    /// are taken [default: auto].
    #[arg(long, value_name = "LIST")]
    pub devices: Option<String>,
    /// Duration of node leases [default: 3000].
    #[arg(long, value_name = "MS")]
    pub lease_ms: Option<u32>,
    /// Store for durable sets, as in `node --store`. `dev down` leaves it alone [default: `store` in the cluster's folder].
    #[arg(long, value_name = "URL", value_parser = |text: &str| ringfleet_commands::node_store::location(text).map(|store| store.to_string()))]
    pub store: Option<String>,
}

/// Arguments of `dev down`.
#[derive(Debug, Args)]
pub struct DownArgs {
    /// Where it is.
    #[command(flatten)]
    pub place: WhereArgs,
    /// Keep the coordinators' data, the store, certificates and logs for the next `dev up`.
    #[arg(long)]
    pub keep_data: bool,
}

/// [`run`], compiled in this crate.
pub fn start(app: &App, verb: DevVerb) -> Running<'_> {
    Box::pin(async move { run(app, &verb).await })
}

/// Carries the verb out.
pub async fn run(app: &App, verb: &DevVerb) -> CtlResult {
    match verb {
        DevVerb::Up(args) => up(app, args).await,
        DevVerb::Down(args) => down(app, args).await,
        DevVerb::Status(args) => status(app, args).await,
        DevVerb::AddNode(args) => nodes::add(app, args).await,
        DevVerb::RestartNode(args) => nodes::stop(app, args, true).await,
        DevVerb::RemoveNode(args) => nodes::stop(app, args, false).await,
    }
}

fn folder(args: &WhereArgs) -> CtlResult<PathBuf> {
    if let Some(dir) = &args.dir {
        return Ok(dir.clone());
    }
    let data = ringfleet_config::user_dirs::data()
        .ok_or_else(|| CtlError::usage("choosing a folder", "HOME is not set; use --dir"))?;
    Ok(data.join(NAME))
}

/// Keeps every other `dev up` and `dev down` out of the folder until the file is dropped. The folder itself is locked:
/// a file for it would stay where nothing is made.
fn lock(attempt: &str, folder: &Path) -> CtlResult<File> {
    let locked = || -> io::Result<File> {
        let file = File::open(folder)?;
        file.try_lock()?;
        Ok(file)
    };
    locked().map_err(|error| {
        let place = folder.display();
        let cause = match error.kind() {
            io::ErrorKind::WouldBlock => format!("another `ringfleet dev` is running in {place}"),
            _ => format!("locking {place}: {error}"),
        };
        CtlError::failed(attempt, cause)
    })
}

/// Refuses flags that say something else than the cluster was made with: it goes on as it is.
fn refuse_changes(args: &UpArgs, cluster: &LocalCluster) -> CtlResult {
    let of = |kind| cluster.processes().iter().filter(move |process| process.kind == kind);
    // The first speaks for all of its kind: they were told the same, but for the numbers of their GPUs.
    let told = |kind, flag| of(kind).next().and_then(|process| process.setting(flag)).unwrap_or_default();
    let devices = args.devices.as_deref().map(|list| devices_of_nodes(list, 1)).transpose()?;
    let devices = devices.map(|list| list.first().map_or_else(|| "cpu".to_owned(), String::clone));
    let same = [
        ("--coordinators", args.coordinators.is_none_or(|count| usize::from(count) == of(Kind::Coordinator).count())),
        ("--nodes", args.nodes.is_none_or(|count| usize::from(count) == of(Kind::Node).count())),
        ("--workers", args.workers.is_none_or(|count| count.to_string() == told(Kind::Node, "--workers"))),
        ("--devices", devices.is_none_or(|list| list == told(Kind::Node, "--devices"))),
        ("--store", args.store.as_ref().is_none_or(|store| store == told(Kind::Node, "--store"))),
        ("--lease-ms", args.lease_ms.is_none_or(|ms| ms.to_string() == told(Kind::Coordinator, "--lease-ms"))),
    ];
    match same.iter().find(|(_, same)| !same) {
        Some((flag, _)) => {
            let made = format!("the cluster in {} was created with a different {flag}", cluster.folder().display());
            Err(CtlError::usage("starting the local cluster", format!("{made}; `ringfleet dev down` removes it")))
        }
        None => Ok(()),
    }
}

async fn up(app: &App, args: &UpArgs) -> CtlResult {
    let attempt = "starting the local cluster";
    let folder = folder(&args.place)?;
    app.env.disk().create_dir_all(&folder).map_err(|error| CtlError::failed(attempt, error))?;
    let _lock = lock(attempt, &folder)?;
    let mut cluster = match LocalCluster::open(&app.env, &folder)? {
        Some(mut cluster) => {
            let names: Vec<String> = cluster.processes().iter().map(|process| process.name.clone()).collect();
            for name in &names {
                if cluster.is_running(name)? {
                    let cause =
                        format!("a cluster is already running in {}; see `ringfleet dev status`", folder.display());
                    return Err(CtlError::failed(attempt, cause));
                }
            }
            refuse_changes(args, &cluster)?;
            if let Some(log) = &app.global.log {
                cluster.set_log(log);
            }
            cluster
        }
        None => {
            let mut config = LocalConfig::new(folder.clone(), NAME);
            config.die_with_parent = false;
            config.coordinators = args.coordinators.unwrap_or(config.coordinators);
            config.nodes = args.nodes.unwrap_or(config.nodes);
            config.workers = args.workers.unwrap_or(config.workers);
            config.devices = announce_devices(args.devices.as_deref().unwrap_or("auto"), config.nodes, config.workers)?;
            config.lease_ms = Some(args.lease_ms.unwrap_or(LEASE_MS_DEFAULT));
            config.node_args.extend(args.store.iter().flat_map(|store| ["--store".to_owned(), store.clone()]));
            config.log = app.global.log.clone().unwrap_or(config.log);
            LocalCluster::create(&app.env, &config)?
        }
    };
    let deadline = app.env.now() + app.global.deadline.max(UP_PATIENCE);
    let starting = async {
        cluster.start_all()?;
        cluster.wait_ready(deadline).await
    };
    let started = tokio::select! {
        // First, so that a signal is heard from before the first process starts: it would not reach those.
        biased;
        () = asked_to_stop() => Err(CtlError::new(Exit::Failed, "interrupted")),
        started = starting => started,
    };
    if let Err(error) = started {
        // The logs stay: they are what explains it.
        cluster.stop_all(STOP_PATIENCE).await?;
        let logs = format!("logs are in {}; `ringfleet dev down` removes them", folder.display());
        return Err(CtlError::new(error.exit, format!("{attempt}: {error} ({logs})")));
    }
    let path = app.config_path()?;
    let mut file = ConfigFile::load(&path)?;
    // The last one becomes the current one.
    for role in ROLES {
        file.put(cluster.context(role));
    }
    file.save(&path)?;
    cluster.detach();
    out::say(format_args!("the cluster is ready; context {NAME} is current in {}", path.display()));
    print_rows(app, &mut cluster).await
}

async fn down(app: &App, args: &DownArgs) -> CtlResult {
    let attempt = "stopping the local cluster";
    let folder = folder(&args.place)?;
    let _lock = folder.is_dir().then(|| lock(attempt, &folder)).transpose()?;
    let Some(mut cluster) = LocalCluster::open(&app.env, &folder)? else {
        return Err(CtlError::failed(attempt, format!("no cluster in {}", folder.display())));
    };
    let killed = cluster.stop_all(STOP_PATIENCE.max(app.global.deadline)).await?;
    for name in killed {
        out::say(format_args!("{name} did not stop in time and was killed"));
    }
    if args.keep_data {
        out::say(format_args!("stopped; everything is kept in {}", folder.display()));
        return Ok(());
    }
    cluster.remove_files()?;
    let path = app.config_path()?;
    let mut file = ConfigFile::load(&path)?;
    let removed = ROLES.map(|role| file.remove(&cluster.context(role)));
    if removed.contains(&true) {
        file.save(&path)?;
    }
    out::say("stopped and removed");
    if file.current_context.is_none() && !file.contexts.is_empty() {
        out::say("no context is current; `ringfleet config use-context NAME` chooses one");
    }
    Ok(())
}

async fn status(app: &App, args: &WhereArgs) -> CtlResult {
    let folder = folder(args)?;
    match LocalCluster::open(&app.env, &folder)? {
        Some(mut cluster) => print_rows(app, &mut cluster).await,
        None => {
            let cause = format!("no cluster in {}; create one with `ringfleet dev up`", folder.display());
            Err(CtlError::failed("inspecting the local cluster", cause))
        }
    }
}

#[derive(Debug, Serialize)]
struct ProcessRow {
    name: String,
    kind: Kind,
    state: String,
    pid: Option<i32>,
    listen: String,
    http: String,
    log: String,
}

async fn print_rows(app: &App, cluster: &mut LocalCluster) -> CtlResult {
    let mut rows = Vec::new();
    for process in cluster.processes().to_vec() {
        let running = cluster.is_running(&process.name)?;
        let http = process.http.to_string();
        let state = if !running {
            "stopped"
        } else if http::get(&app.env, &http, "/readyz", Duration::from_secs(1)).await.is_ok() {
            "ready"
        } else {
            "not ready"
        };
        rows.push(ProcessRow {
            name: process.name,
            kind: process.kind,
            state: state.to_owned(),
            pid: process.pid.filter(|_| running),
            listen: process.listen.to_string(),
            http,
            log: process.log.display().to_string(),
        });
    }
    out::print(app.global.output, &rows, |rows| {
        let mut table = Table::new(&["NAME", "KIND", "STATE", "PID", "ADDRESS", "HTTP", "LOG"]);
        for row in rows {
            let kind = match row.kind {
                Kind::Coordinator => "coordinator",
                Kind::Node => "node",
            };
            table.row([
                row.name.clone(),
                kind.to_owned(),
                row.state.clone(),
                row.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string()),
                row.listen.clone(),
                row.http.clone(),
                row.log.clone(),
            ]);
        }
        table.render()
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use ringfleet_commands::args::GlobalArgs;
    use ringfleet_env::Env;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        global: GlobalArgs,
        #[command(subcommand)]
        verb: DevVerb,
    }

    /// What `dev up` makes in `folder`, on this machine's threads; nothing of it runs.
    fn made(env: &Env, folder: &Path) -> LocalCluster {
        let lease_ms = Some(LEASE_MS_DEFAULT);
        let devices = vec!["cpu".to_owned()];
        let config = LocalConfig { nodes: 1, lease_ms, devices, ..LocalConfig::new(folder.to_owned(), NAME) };
        LocalCluster::create(env, &config).expect("made")
    }

    fn parsed(arguments: &str, folder: &Path) -> Cli {
        let config = folder.with_file_name("config.yaml");
        let line = format!("dev --config {} {arguments} --dir {}", config.display(), folder.display());
        Cli::try_parse_from(line.split(' ')).expect("a command line")
    }

    async fn dev(env: &Env, arguments: &str, folder: &Path) -> CtlResult {
        let Cli { global, verb } = parsed(arguments, folder);
        run(&App::new(Vec::new(), global, env.clone()), &verb).await
    }

    #[test]
    fn a_removed_cluster_takes_its_own_contexts_along_and_no_other_becomes_current() {
        let home = tempfile::tempdir().expect("a folder");
        let (one, other) = (home.path().join("one"), home.path().join("other"));
        let path = home.path().join("config.yaml");
        let story = |env: Env| async move {
            let (cluster, _) = (made(&env, &one), made(&env, &other));
            let mut file = ConfigFile::default();
            let mut prod = cluster.context(Role::Viewer);
            (prod.name, prod.cluster.name, prod.credentials.name) = ("prod".into(), "prod".into(), "prod".into());
            file.put(prod);
            for role in ROLES {
                file.put(cluster.context(role));
            }
            file.save(&path).expect("written");

            dev(&env, "down", &other).await.expect("removed");
            assert_eq!(ConfigFile::load(&path).expect("read"), file);

            dev(&env, "down", &one).await.expect("removed");
            let left = ConfigFile::load(&path).expect("read");
            let names: Vec<&str> = left.contexts.iter().map(|context| context.name.as_str()).collect();
            assert_eq!((names, left.current_context), (vec!["prod"], None));
        };
        Env::run_tokio(1, story).expect("a runtime");
    }

    #[test]
    fn one_works_in_a_folder_at_a_time() {
        let home = tempfile::tempdir().expect("a folder");
        let folder = home.path().join("dev");
        let story = |env: Env| async move {
            made(&env, &folder);
            let held = lock("the test", &folder).expect("locked");
            for verb in ["up", "down"] {
                let error = dev(&env, verb, &folder).await.expect_err("refused").to_string();
                assert!(error.contains("another `ringfleet dev` is running in "), "{error}");
            }
            drop(held);
            dev(&env, "down", &folder).await.expect("removed");
            assert!(!folder.exists());
        };
        Env::run_tokio(1, story).expect("a runtime");
    }

    #[test]
    fn flags_that_say_something_else_than_the_cluster_was_made_with_are_refused() {
        let home = tempfile::tempdir().expect("a folder");
        let folder = home.path().join("dev");
        let story = |env: Env| async move {
            let cluster = made(&env, &folder);
            for other in
                ["--coordinators 1", "--nodes 5", "--workers 3", "--devices cpu:3", "--lease-ms 900", "--store /s"]
            {
                let error = dev(&env, &format!("up {other}"), &folder).await.expect_err("refused");
                let flag = other.split(' ').next().expect("the flag");
                assert!(error.exit == Exit::Usage && error.text.contains(&format!("a different {flag}; ")), "{error}");
            }
            let same = parsed("up --coordinators 3 --nodes 1 --workers 2 --devices cpu --lease-ms 3000", &folder);
            let DevVerb::Up(same) = same.verb else { unreachable!("it says dev up") };
            refuse_changes(&same, &cluster).expect("nothing differs");
        };
        Env::run_tokio(1, story).expect("a runtime");
    }
}
