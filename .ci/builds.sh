# shellcheck shell=bash disable=SC2034,SC2154 # tools.sh sets `target`, and parts.sh uses the arrays.
# The builds that the parts of the full tier share. Cargo compiles again for each other selection of packages, features, profile or
# compiler wrapper, so a part calls Cargo only through the functions of this file.
#
#   workspace   the fast tier's build. `connectors` adds features to it, which recompiles only the crates of ctl/ that have them.
#               The feature `mutants` recompiles all of ours, so only `pipeline` adds it, for one program
#   simulator   the optimised simulator, with its mutants compiled in and off
#   release     the command and the wheel as deploy/release/build.sh makes them, in the dev profile

connectors=(--features "ringfleet-tests/pipeline,ringfleet-api-tests/actix")

# with_clippy COMMAND...: compiles our crates with clippy's driver, as `cargo clippy` does, so that one build serves the lints and the tests.
with_clippy() {
    RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings "$@"
}

# workspace SUBCOMMAND CARGO_ARGS...: with PARTS_WITHOUT_CLIPPY=1, it uses the build of a plain `cargo test --workspace`.
workspace() {
    if [[ "${PARTS_WITHOUT_CLIPPY:-}" == 1 ]]; then
        cargo "$1" --workspace "${@:2}"
    else
        with_clippy cargo "$1" --workspace "${@:2}"
    fi
}

# simulator SUBCOMMAND CARGO_ARGS...
simulator() {
    cargo "$1" --config profile.dev.opt-level=2 -p ringfleet-sim --features mutants "${@:2}"
}

# Builds the workspace's programs, among them `ringfleet` and `ringfleet-under-test` in $target/debug.
programs() {
    workspace build --bins --test blackbox "$@"
}

# Lets `python` import the package of this checkout, with the native module of the workspace's build, so that no wheel is compiled.
python_package() {
    local folder="$target/python-package"
    python_test_tools
    rm -rf "$folder"
    mkdir "$folder"
    cp -R ctl/python/python/ringfleet "$folder"
    ln -sf "$target/debug/libringfleet_python.so" "$folder/ringfleet/_native.abi3.so"
    export PYTHONPATH="$folder" PYTHONPYCACHEPREFIX="$target/python-cache" RINGFLEET_BINARY="$target/debug/ringfleet-under-test"
    # The part `python` generates ten times as many programs.
    export RINGFLEET_PROGRAMS=300
}

# release_files FOLDER: builds the archive and the wheel. Another call of maturin in the dev profile reuses the wheel's build.
release_files() {
    kafka_build_tools
    wheel_tools
    rm -rf "$1"
    deploy/release/build.sh --profile dev --archs sm_90 "$1"
}

# ignored PART THREADS BUILD CARGO_ARGS...: runs the ignored tests that have full_PART in their path. Fails if there are none.
# THREADS is 1 for tests between real processes, which take all cores or depend on the scheduler.
ignored() {
    local run=("$3" test --tests --no-fail-fast "${@:4}" -- --ignored "full_$1") listed
    listed="$("${run[@]}" --list)"
    if [[ "$listed" != *": test"* ]]; then
        echo "no test is named full_$1" >&2
        return 1
    fi
    "${run[@]}" --test-threads "$2"
}

# old_releases COMMIT...: provides $target/releases/COMMIT, the `ringfleet` command of each. A release is built once, and only its binary is kept.
old_releases() {
    local commit build="$target/releases/build"
    for commit in "$@"; do
        [[ ! -x "$target/releases/$commit" ]] || continue
        rm -rf "$build/source"
        mkdir -p "$build/source"
        # The releases share their third-party crates. With the present time on each file, Cargo compiles all of ours again.
        git archive "$commit" | tar -xm -C "$build/source"
        CARGO_INCREMENTAL=0 cargo build --locked --manifest-path "$build/source/Cargo.toml" --target-dir "$build/target"
        mv "$build/target/debug/ringfleet" "$target/releases/$commit"
    done
    rm -rf "$build"
}
