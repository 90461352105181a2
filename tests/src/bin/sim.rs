//! The simulator's command; see `docs/internals/testing.md`.

fn main() -> std::process::ExitCode {
    ringfleet_sim::cli::main()
}
