use std::fmt::Debug;

use clap::{CommandFactory, Parser};

use super::*;
use crate::app::App;
use crate::args::{Cli, Verb};
use crate::cmd;

/// Fails unless `released` converts into what the private type reads from the same words.
fn same_args<Private: Args + Debug>(released: &impl Convert<Private>, words: &str) {
    let expected: Private = parse(Private::augment_args(Command::new("")), words);
    assert_eq!(format!("{:?}", released.convert()), format!("{expected:?}"));
}

fn same_verb<Private: Subcommand + Debug>(released: &impl Convert<Private>, words: &str) {
    assert_eq!(format!("{:?}", released.convert()), format!("{:?}", verb::<Private>(words)));
}

/// One line for each released subcommand that converts, with values that are not the defaults.
const LINES: &str = "\
    actor list --linked; actor show a --ir; apply -f a -f b --no-wait; ask a b c d --key-u64; broadcast a b c; \
    bench device --workers 3 --actors 1,2; ca create a --dir b --days 3; ca issue node a --identity b; checkpoint create a; \
    checkpoint list; checkpoint verify; checkpoint restore 1 --store a; completions zsh; config get-contexts; config use-context a; config view; \
    coordinator -f a --peers b,c --lease-ms 9; coordinators add a b:2; coordinators rm a; delete a --no-wait; describe set a; \
    describe node a; describe actor a b --key-form text; describe type a; describe migration 7; dev up --nodes 2 --dir a; \
    dev down --keep-data; dev status --dir a; dev add-node --workers 3; dev restart-node a; dev remove-node a --force; \
    device run --kind gpu --gpu 1; device suspects --state a; device clear a --state b; doctor --devices cpu:1; drain node a --no-wait; \
    drain device a/1 --timeout 1s; gateway --max-requests 3 --allow-origin a; get nodes; get devices; get deadletters a; \
    get coordinators; get sets; get manifests a b; get shards a; get actors a; get failed a --limit 3; get migrations; \
    move shard a/1 --to b/2 --no-wait; new a --from b; node -f a --batch 3 --drain-timeout 0 --dead-letter-payloads; \
    rebalance a --dry-run; restart actor a b; restart failed a; scale a --workers 3 --no-wait; subscribe a --count 3; tell a b c";

#[test]
fn released_arguments_convert_into_what_the_command_line_gives() {
    use ringfleet_commands::cmd as private;
    for line in LINES.split("; ") {
        let words = line.split_once(' ').unwrap().1;
        match Cli::try_parse_from(format!("ringfleet {line}").split(' ')).unwrap().verb {
            Verb::Actor(verb) => same_verb::<private::actor::ActorVerb>(&verb, words),
            Verb::Apply(args) => same_args::<private::apply::ApplyArgs>(&args, words),
            Verb::Ask(args) | Verb::Tell(args) => same_args::<private::tell::TellArgs>(&args, words),
            Verb::Bench(cmd::bench::BenchVerb::Device(args)) => {
                same_args::<ringfleet_bench::command::DeviceArgs>(&args, words.trim_start_matches("device"));
            }
            Verb::Broadcast(args) => same_args::<private::broadcast::BroadcastArgs>(&args, words),
            Verb::Ca(verb) => same_verb::<private::ca::CaVerb>(&verb, words),
            Verb::Checkpoint(verb) => same_verb::<private::checkpoint::CheckpointVerb>(&verb, words),
            Verb::Completions(args) => same_args::<ringfleet_cli::completions::CompletionsArgs>(&args, words),
            Verb::Config(verb) => same_verb::<private::config::ConfigVerb>(&verb, words),
            Verb::Coordinator(args) => same_args::<private::coordinator::CoordinatorArgs>(&args, words),
            Verb::Coordinators(verb) => same_verb::<private::coordinators::CoordinatorsVerb>(&verb, words),
            Verb::Delete(args) => same_args::<private::delete::DeleteArgs>(&args, words),
            Verb::Describe(verb) => same_verb::<private::describe::DescribeVerb>(&verb, words),
            Verb::Dev(verb) => same_verb::<ringfleet_local::dev::DevVerb>(&verb, words),
            Verb::Device(verb) => same_verb::<private::device::DeviceVerb>(&verb, words),
            Verb::Doctor(args) => same_args::<private::doctor::DoctorArgs>(&args, words),
            Verb::Drain(verb) => same_verb::<private::migrate::drain::DrainVerb>(&verb, words),
            Verb::Gateway(args) => same_args::<private::gateway::GatewayArgs>(&args, words),
            Verb::Get(verb) => same_verb::<private::get::GetVerb>(&verb, words),
            Verb::Move(verb) => same_verb::<private::migrate::move_shard::MoveVerb>(&verb, words),
            Verb::New(args) => same_args::<private::new::NewArgs>(&args, words),
            Verb::Node(args) => same_args::<private::node::NodeArgs>(&args, words),
            Verb::Rebalance(args) => same_args::<private::migrate::rebalance::RebalanceArgs>(&args, words),
            Verb::Restart(verb) => same_verb::<private::failed::RestartVerb>(&verb, words),
            Verb::Scale(args) => same_args::<private::scale::ScaleArgs>(&args, words),
            Verb::Subscribe(args) => same_args::<private::subscribe::SubscribeArgs>(&args, words),
            other => panic!("{other:?} has no conversion"),
        }
    }
    args::<private::get::GetArgs>("nodes");
    args::<private::status::StatusArgs>("");
}

#[cfg(feature = "demo")]
#[test]
fn released_applications_keep_their_names() {
    for name in ["flights", "graph", "txmon", "nexmark"] {
        let released: cmd::demo::DemoArgs = args(&format!("--app {name} --nodes 5"));
        let private: ringfleet_apps::demo::DemoArgs = released.convert();
        assert_eq!((format!("{:?}", private.app).to_lowercase(), private.nodes), (name.to_owned(), 5));
    }
}

/// The subcommands, aliases and flags of `released` that `current` lacks, or has in another form.
fn lost(released: &Command, current: &Command) -> Vec<String> {
    let form = |flag: &Arg| {
        let spelling = (flag.get_id(), flag.get_long(), flag.get_short(), flag.get_index(), flag.get_env());
        format!("{spelling:?} {:?} {:?} {}", flag.get_action(), flag.get_default_values(), flag.is_required_set())
    };
    let kept = Vec::from_iter(current.get_arguments().map(form));
    let mut found = Vec::from_iter(released.get_arguments().map(form).filter(|flag| !kept.contains(flag)));
    for verb in released.get_subcommands() {
        for name in verb.get_all_aliases().chain([verb.get_name()]) {
            let below = current.find_subcommand(name).map_or_else(|| vec![String::new()], |now| lost(verb, now));
            found.extend(below.iter().map(|what| format!("{name} {what}")));
        }
    }
    found
}

#[test]
fn the_binary_has_every_released_subcommand_and_flag() {
    Cli::command().debug_assert();
    assert_eq!(lost(&Cli::command(), &ringfleet_cli::grammar()), Vec::<String>::new());

    let changed = |gateway: Command| gateway.mut_arg("max_requests", |flag| flag.default_value("1"));
    let changed =
        ringfleet_cli::grammar().mut_subcommand("gateway", changed).mut_subcommand("ask", |ask| ask.name("query"));
    assert_eq!(lost(&Cli::command(), &changed).len(), 2, "contrast");
}

#[test]
fn the_released_parser_accepts_the_flags_that_it_has_no_field_for() {
    for line in
        ["new a --template kafka", "node --key-memory-mib 1", "get sets -w", "subscribe a --to-end", "status --check"]
    {
        Cli::try_parse_from(format!("ringfleet {line}").split(' ')).unwrap();
    }
    assert!(Cli::try_parse_from("ringfleet ca issue client a --tenant b".split(' ')).is_err());
}

/// Passes by compiling. Programs may spawn these futures, so they must not be the boxed ones that the binary runs.
#[allow(dead_code, reason = "compiled, not run")]
fn futures_are_send(app: &App) {
    fn send(_: impl Future + Send) {}
    send(cmd::checkpoint::run(app, &verb("list")));
    send(cmd::coordinator::run(app, args("")));
    send(cmd::gateway::run(app, args("")));
    send(cmd::get::run(app, &verb("nodes")));
    send(cmd::node::run(app, args("")));
    send(cmd::status::run(app));
    send(cmd::subscribe::run(app, &args("topic")));
}
