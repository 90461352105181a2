//! The stock build: every actor type that ships with Ringfleet.

fn main() -> std::process::ExitCode {
    let types = [
        ringfleet_actors::types(),
        ringfleet_actors::wide::types(),
        ringfleet_actors::scorer::types(),
        ringfleet_bench::score::types(),
        #[cfg(feature = "demo")]
        ringfleet_apps::types(),
    ];
    ringfleet::run(types.concat())
}
