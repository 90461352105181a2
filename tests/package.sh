#!/usr/bin/env bash
# Checks Ringfleet as users get it: tests/package.sh [STEP...]. Without arguments it runs every step.
#
#   unpack     runs `cargo package`, and unpacks the archives
#   build      builds the binary from them alone
#   demo       runs the demo with that binary
#   tutorial   follows docs/tutorial.md with that binary; this builds and runs the crate of `ringfleet new`
#   templates  builds, tests and runs the crate of each `ringfleet new --template`, as its README says
#   git        installs the last commit from a git URL, and runs its demo
#   features   compiles the binary and the released API (tests/api) without the default features, and with each one alone;
#              also the SDK as a client and as a node
#
# Every build shares the target folder, the dev profile and the lock file, so third-party crates are reused.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
repository=$PWD
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
# A fixed path, so that a second run rebuilds only what changed.
workspace=$CARGO_TARGET_DIR/packaged
installed=$workspace/bin/ringfleet

scratch=$(mktemp -d)
export XDG_CONFIG_HOME=$scratch/config XDG_DATA_HOME=$scratch/data XDG_STATE_HOME=$scratch/state
unset RINGFLEET_CONFIG RINGFLEET_CONTEXT
clean_up() {
    [[ ! -d "$XDG_DATA_HOME/ringfleet/dev" ]] || "$installed" dev down
    rm -rf "$scratch"
}
trap clean_up EXIT

# members published|private: "NAME-VERSION FOLDER" of each such crate.
members() {
    cargo metadata --no-deps --format-version 1 | python3 -c '
import json, os, sys
for crate in json.load(sys.stdin)["packages"]:
    if (crate["publish"] == []) == (sys.argv[1] == "private"):
        print(crate["name"] + "-" + crate["version"], os.path.relpath(os.path.dirname(crate["manifest_path"])))' "$1"
}

unpack() {
    local crate folder private excluded=() patches=()
    mapfile -t private < <(members private | cut -d ' ' -f 2)
    while read -r crate _; do
        excluded+=(--exclude "${crate%-*}")
    done < <(members private)
    cargo package --workspace "${excluded[@]}" --no-verify --allow-dirty --locked

    # The archives take the place of their crates in a copy of the workspace, which keeps its profile and dependency features.
    # They lie side by side, so a file that is embedded from outside its crate is not found.
    rm -rf "$workspace"
    mkdir -p "$workspace/crates" "$workspace/bin"
    git ls-files -z --cached --others --exclude-standard Cargo.toml Cargo.lock "${private[@]}" | xargs -0 cp --parents -t "$workspace"
    while read -r crate folder; do
        # crates.io refuses archives over 10 MiB.
        (($(stat -c %s "$CARGO_TARGET_DIR/package/$crate.crate") <= 10 << 20)) || { echo "$crate is too large" >&2; return 1; }
        tar -xmf "$CARGO_TARGET_DIR/package/$crate.crate" -C "$workspace/crates"
        sed -i "s|\"$folder\"|\"crates/$crate\"|" "$workspace/Cargo.toml"
        sed -i "s|\"../../$folder\"|\"../../crates/$crate\"|" "$workspace"/tests/{api,sdk}/Cargo.toml
        patches+=("${crate%-*} = { path = \"crates/$crate\" }")
    done < <(members published)
    printf '%s\n' '[patch.crates-io]' "${patches[@]}" >>"$workspace/Cargo.toml"
}

build() {
    # The default members, whose third-party crates the workspace has compiled already.
    (cd "$workspace" && cargo build)
    cp "$CARGO_TARGET_DIR/debug/ringfleet" "$installed"
}

demo() {
    (cd "$scratch" && "$installed" demo)
}

tutorial() {
    # The new crate joins the copied workspace to reuse its build. Source locations then start at that workspace's root.
    python3 tests/tutorial.py docs/tutorial.md | sed 's| at src/| at bank/src/|' >"$scratch/tutorial.sh"
    rm -rf "$workspace/bank"
    grep -q '"bank"' "$workspace/Cargo.toml" || sed -i 's|^members = \[|&"bank",|' "$workspace/Cargo.toml"
    (cd "$workspace" && PATH="$workspace/bin:$CARGO_TARGET_DIR/debug:$PATH" bash "$scratch/tutorial.sh")
}

templates() {
    local kind crate
    for kind in counter package scoring simulation kafka; do
        crate=$workspace/my-$kind
        rm -rf "$crate"
        "$installed" new "$crate" --template "$kind"
        grep -q "\"my-$kind\"" "$workspace/Cargo.toml" || sed -i "s|^members = \[|&\"my-$kind\",|" "$workspace/Cargo.toml"
        awk '/^```/ { is_script = $0 == "```sh"; next } is_script' "$crate/README.md" >"$scratch/readme.sh"
        (cd "$crate" && PATH="$workspace/bin:$PATH" bash -ex "$scratch/readme.sh")
    done
    (cd "$crate" && cargo run -- connector check -f connectors.yaml)
}

git_url() {
    cargo install --locked --debug --root "$scratch/git" --git "file://$repository" --rev "$(git rev-parse HEAD)" ringfleet
    (cd "$scratch" && git/bin/ringfleet demo && git/bin/ringfleet new from-git)
    grep -F "git = \"file://$repository\"" "$scratch/from-git/Cargo.toml"
}

features() {
    local feature
    for feature in "" actix avro demo grpc jit otlp parquet protobuf s3 top webhook; do
        cargo clippy -p ringfleet -p ringfleet-api-tests --no-default-features --features "$feature" -- -D warnings
    done
    for feature in "" node parquet; do
        cargo clippy -p ringfleet-sdk -p ringfleet-sdk-tests --features "$feature" -- -D warnings
    done
    if cargo tree -p ringfleet --no-default-features --edges normal --prefix none |
        grep -E '^(ringfleet-demo-data|parquet|arrow-array|ratatui|reqwest) '; then
        echo "a build without features still depends on these" >&2
        return 1
    fi
}

(($#)) || set -- unpack build demo tutorial templates git features
for step in "$@"; do
    echo "-- $step"
    case "$step" in
    unpack | build | demo | tutorial | templates | features) "$step" ;;
    git) git_url ;;
    *) echo "unknown step '$step'" >&2 && exit 2 ;;
    esac
done
