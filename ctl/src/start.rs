//! From the command line to an exit code.

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches, Subcommand};
use ringfleet_actor::{TypeDescriptor, TypeRegistry};
#[cfg(feature = "demo")]
use ringfleet_bench::app::AppArgs;
use ringfleet_bench::score::{self, ScoreArgs};
use ringfleet_bench::start::{self, StartArgs};
use ringfleet_bench::tenants::{self, TenantsArgs};
use ringfleet_bench::topics::{self, TopicsArgs};
use ringfleet_commands::app::{App, with_connection_error};
use ringfleet_commands::cmd::checkpoint::{self, PruneArgs};
use ringfleet_commands::cmd::connector::{self, ConnectorVerb};
use ringfleet_commands::cmd::{
    audit, check, codegen, compile, console, credential, producer, status, store, table, topic, trace, watch,
};
use ringfleet_env::Env;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::{Cli, ClusterVerb, CompilerVerb, ConsoleVerb, GlobalArgs, ServiceVerb, Switches, Verb};
use crate::cmd;
use crate::cmd::device::DeviceVerb;
use crate::error::{CtlError, CtlResult};
use crate::{help, logging};

/// Threads of the runtime, most.
const THREADS_MAX: usize = 8;
/// The same for a node, whose connections and sockets run on them. Its devices and its membership have threads of their own.
const NODE_THREADS_MAX: usize = 32;

/// The whole `main` of a build with these actor types. Parses the command line, runs the command, and returns its exit code.
///
/// Do not call it inside an async runtime.
pub fn run(types: Vec<&'static TypeDescriptor>) -> ExitCode {
    ringfleet_commands::out::terminal::enable();
    let done = match help::command().try_get_matches().and_then(|matches| start(&matches, types)) {
        Ok(done) => done,
        Err(error) => match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => crate::out::write_text(&error.to_string()),
            _ => Err(help::usage_error(&error)),
        },
    };
    if let Err(error) = &done {
        logging::write_line(&format!("error: {error}"));
    }
    logging::flush();
    done.map_or_else(|error| ExitCode::from(error.exit as u8), |()| ExitCode::SUCCESS)
}

/// Runs a future on a new Tokio runtime, for a client whose only dependency is this crate.
///
/// # Panics
/// Inside another async runtime, or if the system refuses the runtime's threads.
pub fn block_on<F: Future>(future: F) -> F::Output {
    Env::run_tokio(2, |_| future).unwrap_or_else(|error| panic!("starting the Tokio runtime: {error}"))
}

/// The outcome of the command, or why it cannot be read.
fn start(matches: &ArgMatches, types: Vec<&'static TypeDescriptor>) -> Result<CtlResult, clap::Error> {
    #[cfg(feature = "demo")]
    if let Some(flags) = matches.subcommand_matches("bench").and_then(|it| it.subcommand_matches("app")) {
        let (global, args) = (GlobalArgs::from_arg_matches(matches)?, AppArgs::from_arg_matches(flags)?);
        return Ok(bench(global, types, async move |app| ringfleet_bench::app::run(app, &args).await));
    }
    #[cfg(feature = "grpc")]
    if let Some(flags) = matches.subcommand_matches("bench").and_then(|it| it.subcommand_matches("flight")) {
        use ringfleet_bench::flight::{self, FlightArgs};
        let (global, args) = (GlobalArgs::from_arg_matches(matches)?, FlightArgs::from_arg_matches(flags)?);
        return Ok(bench(global, types, async move |app| flight::run(app, &args).await));
    }
    Ok(if matches.subcommand_name().is_some_and(CompilerVerb::has_subcommand) {
        run_compiler(&GlobalArgs::from_arg_matches(matches)?, &CompilerVerb::from_arg_matches(matches)?, &types)
    } else if let Some(flags) = matches.subcommand_matches("checkpoint").and_then(|it| it.subcommand_matches("prune")) {
        let args = PruneArgs::from_arg_matches(flags)?;
        call(GlobalArgs::from_arg_matches(matches)?, async move |app| checkpoint::prune(app, &args).await)
    } else if matches.subcommand_name().is_some_and(ConsoleVerb::has_subcommand) {
        let ConsoleVerb::Console(args) = ConsoleVerb::from_arg_matches(matches)?;
        serve(GlobalArgs::from_arg_matches(matches)?, async move |app| console::run(app, args).await)
    } else if matches.subcommand_name().is_some_and(ServiceVerb::has_subcommand) {
        let global = GlobalArgs::from_arg_matches(matches)?;
        match ServiceVerb::from_arg_matches(matches)? {
            ServiceVerb::Connector(verb) => run_connector(global, &verb),
            ServiceVerb::Trace(verb) if verb.stays() => serve(global, async move |app| trace::run(app, &verb).await),
            ServiceVerb::Trace(verb) => call(global, async move |app| trace::run(app, &verb).await),
        }
    } else if matches.subcommand_name().is_some_and(ClusterVerb::has_subcommand) {
        let verb = ClusterVerb::from_arg_matches(matches)?;
        call(GlobalArgs::from_arg_matches(matches)?, async move |app| match &verb {
            ClusterVerb::Table(verb) => table::run(app, verb).await,
            ClusterVerb::Profile(args) => ringfleet_commands::cmd::profile::run(app, args).await,
            ClusterVerb::Watch(args) => ringfleet_commands::cmd::watch_actor::run(app, args).await,
            ClusterVerb::Explain(args) => ringfleet_commands::cmd::explain::run(app, args).await,
            ClusterVerb::Store(verb) => store::run(app, verb).await,
            ClusterVerb::Tenant(verb) => ringfleet_commands::cmd::tenant::run(app, verb).await,
            ClusterVerb::Credential(verb) => credential::run(app, verb).await,
            ClusterVerb::Audit(verb) => audit::run(app, verb).await,
            ClusterVerb::Producer(verb) => producer::run(app, verb).await,
            ClusterVerb::Topic(verb) => topic::run(app, verb).await,
        })
    } else if let Some(flags) = matches.subcommand_matches("bench").and_then(|it| it.subcommand_matches("score")) {
        let args = ScoreArgs::from_arg_matches(flags)?;
        bench(GlobalArgs::from_arg_matches(matches)?, types, async move |app| score::run(app, &args).await)
    } else if let Some(flags) = matches.subcommand_matches("bench").and_then(|it| it.subcommand_matches("topics")) {
        let args = TopicsArgs::from_arg_matches(flags)?;
        bench(GlobalArgs::from_arg_matches(matches)?, types, async move |app| topics::run(app, &args).await)
    } else if let Some(flags) = matches.subcommand_matches("bench").and_then(|it| it.subcommand_matches("tenants")) {
        let args = TenantsArgs::from_arg_matches(flags)?;
        bench(GlobalArgs::from_arg_matches(matches)?, types, async move |app| tenants::run(app, &args).await)
    } else if let Some(flags) = matches.subcommand_matches("bench").and_then(|it| it.subcommand_matches("start")) {
        let args = StartArgs::from_arg_matches(flags)?;
        bench(GlobalArgs::from_arg_matches(matches)?, types, async move |app| start::run(app, &args).await)
    } else {
        execute(Cli::from_arg_matches(matches)?, Switches::of(matches), types)
    })
}

fn run_compiler(global: &GlobalArgs, verb: &CompilerVerb, types: &[&'static TypeDescriptor]) -> CtlResult {
    check_registry(types)?;
    match verb {
        CompilerVerb::Check(args) => check::run(types, global.output, args),
        CompilerVerb::Codegen(args) => codegen::run(types, global.output, args),
        CompilerVerb::Compile(args) => check_programs(types).and_then(|()| compile::run(types, global.output, args)),
    }
}

fn check_registry(types: &[&'static TypeDescriptor]) -> CtlResult {
    let registry = TypeRegistry::new(types.iter().copied());
    registry.map(drop).map_err(|error| CtlError::usage("reading the linked actor types", error))
}

/// Runs a command for which the released [`Verb`] has no variant, and which needs no actor types.
fn call(global: GlobalArgs, command: impl AsyncFnOnce(&App) -> CtlResult) -> CtlResult {
    logging::start(&global, false)?;
    let run = |env: Env| async move {
        let app = App::new(Vec::new(), global, env);
        let done = command(&app).await.map_err(|error| with_connection_error(&app, error));
        app.close().await;
        done
    };
    Env::run_tokio(2, run).map_err(|error| CtlError::failed("starting the runtime", error))?
}

fn run_connector(global: GlobalArgs, verb: &ConnectorVerb) -> CtlResult {
    if !matches!(verb, ConnectorVerb::Run(_)) {
        return call(global, async move |app| connector::run(app, verb).await);
    }
    serve(global, async move |app| connector::run(app, verb).await)
}

/// As [`call`], for a command that runs until it is stopped.
fn serve(global: GlobalArgs, command: impl AsyncFnOnce(&App) -> CtlResult) -> CtlResult {
    logging::start(&global, true)?;
    logging::start_queue()?;
    let run = |env: Env| async move {
        let _hangup = signal(SignalKind::hangup());
        let app = App::new(Vec::new(), global, env);
        let done = command(&app).await;
        app.close().await;
        done
    };
    let threads = std::thread::available_parallelism().map_or(2, usize::from).clamp(2, THREADS_MAX);
    Env::run_tokio(threads, run).map_err(|error| CtlError::failed("starting the runtime", error))?
}

/// Runs a benchmark for which the released [`Verb`] has no variant either.
fn bench(
    global: GlobalArgs,
    types: Vec<&'static TypeDescriptor>,
    command: impl AsyncFnOnce(&App) -> CtlResult,
) -> CtlResult {
    check_registry(&types)?;
    logging::start(&global, false)?;
    let run = |env: Env| async move { command(&App::new(types, global, env)).await };
    Env::run_tokio(2, run).map_err(|error| CtlError::failed("starting the runtime", error))?
}

fn execute(cli: Cli, switches: Switches, types: Vec<&'static TypeDescriptor>) -> CtlResult {
    check_registry(&types)?;
    if runs_actors(&cli.verb) {
        check_programs(&types)?;
    }
    let stays = matches!(cli.verb, Verb::Node(_) | Verb::Coordinator(_) | Verb::Gateway(_) | Verb::Device(_));
    logging::start(&cli.global, stays)?;
    if matches!(cli.verb, Verb::Node(_) | Verb::Coordinator(_) | Verb::Gateway(_)) {
        logging::start_queue()?;
    }
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    // The process of a device has no thread but this one until its device runs (`nvshmem_environment` in node/process/src/serve.rs).
    let threads = match cli.verb {
        Verb::Device(_) => 1,
        Verb::Node(_) => cores.clamp(2, NODE_THREADS_MAX),
        _ => cores.clamp(2, THREADS_MAX),
    };
    let run = |env: Env| async move {
        // Log rotation and closed terminals send SIGHUP. Certificates reload by themselves, so it is caught and ignored.
        let _hangup = stays.then(|| signal(SignalKind::hangup()));
        let app = App::new(types, cli.global, env);
        let done = dispatch(&app, cli.verb, switches).await.map_err(|error| with_connection_error(&app, error));
        app.close().await;
        done
    };
    let ran = Env::run_tokio(threads, run);
    ran.map_err(|error| CtlError::failed("starting the runtime", error))?
}

/// Whether a verb runs actors, in this process or in one that it starts.
fn runs_actors(verb: &Verb) -> bool {
    match verb {
        #[cfg(feature = "demo")]
        Verb::Demo(_) => true,
        Verb::Dev(_) | Verb::Node(_) | Verb::Bench(_) => true,
        Verb::Device(verb) => matches!(verb, DeviceVerb::Run(_)),
        _ => false,
    }
}

/// Every type has to run on every device, so one that only CPUs could run stops a process at its start. A type whose native functions were
/// written without macros has no text to make anything of; it is for CPUs.
fn check_programs(types: &[&'static TypeDescriptor]) -> CtlResult {
    for ty in types.iter().filter(|ty| !ty.code.tree.is_empty()) {
        let made = ty.program().and_then(|program| ringfleet_ir::cuda::device_code(&program));
        made.map_err(|error| {
            let cause = format!("{}:{}: {}", ty.code.file, error.line, error.text);
            CtlError::usage(format!("compiling actor type {}", ty.name), cause)
        })?;
    }
    Ok(())
}

async fn dispatch(app: &App, verb: Verb, switches: Switches) -> CtlResult {
    match verb {
        #[cfg(feature = "demo")]
        Verb::Demo(args) => ringfleet_apps::demo::run_with(app, &args, &switches.demo).await,
        Verb::New(args) => cmd::new::run_with(&args, switches.template),
        Verb::Dev(verb) => cmd::dev::run(app, &verb).await,
        Verb::Node(args) => ringfleet_commands::cmd::node::run_with(app, args, switches.node).await,
        Verb::Doctor(args) => cmd::doctor::run(app, &args),
        Verb::Bench(cmd::bench::BenchVerb::Bank(args)) => cmd::bench_bank::run(app, &args).await,
        Verb::Bench(cmd::bench::BenchVerb::Cluster(args)) => cmd::bench_cluster::run(app, &args).await,
        Verb::Bench(cmd::bench::BenchVerb::Files(args)) => cmd::bench_files::run(app, &args).await,
        Verb::Bench(cmd::bench::BenchVerb::Migrate(args)) => cmd::bench_migrate::run(app, &args).await,
        Verb::Bench(cmd::bench::BenchVerb::Durability(args)) => cmd::bench_durability::run(app, &args).await,
        #[cfg(feature = "demo")]
        Verb::Bench(cmd::bench::BenchVerb::Nexmark(args)) => cmd::bench_nexmark::run(app, &args).await,
        Verb::Bench(verb) => cmd::bench::run(app, &verb),
        Verb::Device(verb) => cmd::device::run(app, &verb),
        Verb::Ca(verb) => ringfleet_commands::cmd::ca::run_with(app, &verb, switches.tenancy),
        Verb::Coordinator(args) => cmd::coordinator::run(app, args).await,
        Verb::Gateway(args) => ringfleet_commands::cmd::gateway::run_with(app, args, switches.gateway).await,
        Verb::Coordinators(verb) => cmd::coordinators::run(app, &verb).await,
        Verb::Apply(args) => cmd::apply::run(app, &args).await,
        Verb::Get(verb) if switches.watch => watch::run(app, &verb).await,
        Verb::Get(verb) => cmd::get::run(app, &verb).await,
        Verb::Describe(verb) => cmd::describe::run(app, &verb).await,
        Verb::Tell(args) => cmd::tell::run(app, &args).await,
        Verb::Ask(args) => cmd::ask::run(app, &args).await,
        Verb::Load(args) => cmd::load::run(app, &args).await,
        Verb::Export(args) => cmd::export::run(app, &args).await,
        Verb::Broadcast(args) => cmd::broadcast::run(app, &args).await,
        Verb::Subscribe(args) if switches.history.is_given() => topic::follow(app, &args, &switches.history).await,
        Verb::Subscribe(args) => cmd::subscribe::run(app, &args).await,
        Verb::Restart(verb) => cmd::failed::restart(app, &verb).await,
        Verb::Scale(args) => cmd::scale::run(app, &args).await,
        Verb::Move(verb) => cmd::migrate::move_shard::run(app, &verb).await,
        Verb::Drain(verb) => cmd::migrate::drain::run(app, &verb).await,
        Verb::Cordon(args) => cmd::migrate::drain::run_cordon(app, &args, true).await,
        Verb::Uncordon(args) => cmd::migrate::drain::run_cordon(app, &args, false).await,
        Verb::Rebalance(args) => cmd::migrate::rebalance::run(app, &args).await,
        Verb::Checkpoint(verb) => cmd::checkpoint::run(app, &verb).await,
        Verb::Delete(args) => cmd::delete::run(app, &args).await,
        #[cfg(feature = "top")]
        Verb::Top(args) => cmd::top::run(app, &args).await,
        Verb::Status if switches.check => status::check(app).await,
        Verb::Status => status::run(app).await,
        Verb::Actor(verb) => cmd::actor::run(app, &verb).await,
        Verb::Config(verb) => cmd::config::run(app, &verb),
        Verb::Completions(args) => cmd::completions::run(&args),
        Verb::Version => cmd::version::run(app),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use ringfleet_actor::prelude::*;

    use super::*;

    #[message]
    pub(crate) struct Look {}

    /// Native code has the stack of its thread; a program has a bound for all that a handling holds.
    #[actor(name = "test.wide", init = zero)]
    pub(crate) struct Wide {
        sum: u64,
    }

    #[handlers]
    impl Wide {
        fn on_look(&mut self, _m: &Look, _ctx: &mut Ctx) {
            let before = [self.sum; 5000];
            let now = [self.sum + 1; 5000];
            self.sum = before[0] + now[4999];
        }
    }

    fn ends(arguments: &str, types: Vec<&'static TypeDescriptor>) -> String {
        let cli = Cli::try_parse_from(arguments.split(' ')).expect("a command line");
        execute(cli, Switches::default(), types).expect_err("it does not start").to_string()
    }

    #[test]
    fn a_type_without_a_program_is_named_with_file_and_line_before_anything_starts() {
        let text = include_str!("start.rs");
        let line = 1 + text.lines().position(|line| line.contains("fn on_look")).expect("the text");
        for verb in ["node --listen 127.0.0.1:0", "dev up", "demo", "bench device", "device run --kind cpu"] {
            let said = ends(&format!("ringfleet {verb}"), types![Wide]);
            let expected = format!("compiling actor type test.wide: ctl/src/start.rs:{line}: ");
            assert!(said.starts_with(&expected), "{verb}: {said}");
        }
    }

    #[test]
    fn the_shipped_types_have_programs_and_one_without_text_needs_none() {
        check_programs(&ringfleet_actors::types()).expect("they have programs");
        static NATIVE: std::sync::OnceLock<TypeDescriptor> = std::sync::OnceLock::new();
        let native = NATIVE.get_or_init(|| TypeDescriptor {
            code: ringfleet_actor::Code::NONE,
            ..*<Wide as ringfleet_actor::Behaviour>::DESCRIPTOR
        });
        check_programs(&[native]).expect("there is nothing to make");
    }
}
