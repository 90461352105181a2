#!/usr/bin/env bash
# Builds the simulator with a profile of its own runs: for long campaigns, 1.6 to 2 times as fast as a release build.
#   bash tests/sim/profiled.sh      ends with the path of the program
# Needs llvm-profdata for the LLVM of the compiler: `rustup component add llvm-tools`, or one in PATH.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
host="$(rustc -vV | sed -n 's/^host: //p')"
work="${CARGO_TARGET_DIR:-target}/profiled"
mkdir -p "$work"
work="$(cd "$work" && pwd)"
profdata="$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata"
[[ -x "$profdata" ]] || profdata="$(command -v llvm-profdata)" || {
    echo "llvm-profdata is missing: rustup component add llvm-tools" >&2
    exit 1
}

# build NAME FLAGS: into a folder of its own, so that neither build undoes the other.
build() {
    CARGO_PROFILE_RELEASE_LTO=thin CARGO_PROFILE_RELEASE_CODEGEN_UNITS=4 RUSTFLAGS="$2" CARGO_TARGET_DIR="$work/$1" \
        cargo build --release -p ringfleet-tests --bin sim --target "$host"
}

rm -rf "$work/raw"
build measured "-Cprofile-generate=$work/raw"
sim="$work/measured/$host/release/sim"
"$sim" --list | awk '!/ mutant, / { print $1 }' | while read -r scenario; do
    "$sim" --seed 9001 --scenario "$scenario" --depth t1 >/dev/null
    "$sim" --seed 9001 --scenario "$scenario" --depth t2 --seconds 5 >/dev/null
done
"$profdata" merge -o "$work/profile" "$work"/raw/*.profraw
build used "-Cprofile-use=$work/profile"
echo "$work/used/$host/release/sim"
