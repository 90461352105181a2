#!/usr/bin/env bash
# Everything that needs a GPU, in one go; a short table last.
#   bash tests/device/run.sh            builds here and runs here: on a machine with a GPU
#   bash tests/device/run.sh build DIR  builds stripped programs into DIR, to be carried to a machine with a GPU
#   bash DIR/run.sh run [OUT]           runs the carried programs there; raw results go to OUT
# It runs the tests that `cargo test` ignores for want of a GPU. What needs two GPUs or NVSHMEM is listed as not run where those are missing.
set -uo pipefail

here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"

tests=(on_gpu ringfleet_cuda)

build() {
    local to="$1" repository profile=()
    repository="$(cd "$here/../.." && pwd)"
    mkdir -p "$to"
    to="$(cd "$to" && pwd)"
    cd "$repository" || exit 1
    [[ -n "${RINGFLEET_DEV_BUILD:-}" ]] || profile=(--release)
    cargo build "${profile[@]}" -p ringfleet --bin ringfleet --message-format=json |
        python3 "$here/artifacts.py" ringfleet "$to" || exit 1
    cargo test "${profile[@]}" -p ringfleet-gpu -p ringfleet-cuda --lib --test on_gpu --no-run --message-format=json |
        python3 "$here/artifacts.py" "$(IFS=, && echo "${tests[*]}")" "$to" || exit 1
    cargo build "${profile[@]}" -p ringfleet-gpu --example cuda_bench --message-format=json |
        python3 "$here/artifacts.py" cuda_bench "$to" || exit 1
    cp node/gpu/examples/cuda_bench/run.sh "$to/cuda_bench.sh"
    strip "$to"/{ringfleet,cuda_bench} "${tests[@]/#/$to/}"
    cp "$here/run.sh" "$to/"
    git rev-parse HEAD >"$to/commit"
    ls -l "$to"
}

rows=()
failed=0
# step NAME COMMAND...: its output goes to the results and its outcome to the table.
step() {
    local name="$1" begun=$SECONDS
    shift
    echo "== $name"
    if "$@" >"$out/$name.txt" 2>&1; then
        rows+=("$(printf '%-28s ok     %4d s' "$name" $((SECONDS - begun)))")
    else
        rows+=("$(printf '%-28s FAILED %4d s' "$name" $((SECONDS - begun)))")
        failed=1
    fi
    tail -n 12 "$out/$name.txt"
}

# NVRTC comes with the toolkit, or with wheels for Python.
libraries() {
    python3 - 2>/dev/null <<'PYTHON'
import glob, sys
print(":".join(d for p in sys.path for part in ("cu13", "cuda_nvrtc", "nvshmem") for d in glob.glob(f"{p}/nvidia/{part}/lib")))
PYTHON
}

run() {
    out="${1:-results}"
    mkdir -p "$out"
    out="$(cd "$out" && pwd)"
    export RINGFLEET_REQUIRE_GPU=1
    LD_LIBRARY_PATH="$(libraries):/usr/local/cuda/lib64:${LD_LIBRARY_PATH:-}"
    export LD_LIBRARY_PATH
    export XDG_CACHE_HOME="${XDG_CACHE_HOME:-$out/../cache}"
    { date -u; cat "$here/commit" 2>/dev/null; nvidia-smi -L; nvidia-smi --query-gpu=driver_version --format=csv,noheader; } >"$out/machine.txt" 2>&1
    step doctor timeout 30 "$here/ringfleet" doctor --devices gpu:0
    local gpus all=gpu:0
    local on_gpu=(timeout 500 "$here/on_gpu" --include-ignored --test-threads 1 --skip emulated --skip as_a_started_process --skip ::full_)
    step tests "${on_gpu[@]}" --skip cuda_group:: --skip a_peer_copy
    step bench timeout 180 "$here/ringfleet" bench device --devices gpu:0
    gpus=$(nvidia-smi -L | wc -l)
    if ((gpus > 1)); then
        all="gpu:$(seq -s, 0 $((gpus - 1)))"
        step tests-group env RINGFLEET_REQUIRE_GPUS=2 "${on_gpu[@]}" cuda_group:: a_peer_copy --skip nvshmem
        step bench-group timeout 180 "$here/ringfleet" bench device --devices "$all" --actors 131072,1048576,2097152,4194304,16777216
        # It starts the binary where it was built, so it is not carried.
        if [[ -n "${manifest:-}" ]]; then
            step node-group env RINGFLEET_REQUIRE_GPUS=2 cargo test --manifest-path "$manifest" -p ringfleet-tests --test gpus -- --ignored --test-threads 1 a_killed_gpu within_a_group
        else
            rows+=("$(printf '%-28s not run: it needs the repository' node-group)")
        fi
        if [[ -n "${RINGFLEET_REQUIRE_NVSHMEM:-}" ]] || "$here/ringfleet" doctor --devices "$all" --fabric nvshmem >"$out/doctor-nvshmem.txt" 2>&1; then
            step bench-nvshmem timeout 180 "$here/ringfleet" bench device --devices "$all" --fabric nvshmem --actors 131072,2097152
            step tests-nvshmem "${on_gpu[@]}" nvshmem
            step library-nvshmem "$here/ringfleet_cuda" --ignored nvshmem
        else
            rows+=("$(printf '%-28s not run: NVSHMEM is not usable' tests-nvshmem)")
        fi
    else
        rows+=("$(printf '%-28s not run: it needs two GPUs' tests-group)")
    fi
    if [[ -n "${manifest:-}" ]]; then
        step migration cargo test --manifest-path "$manifest" -p ringfleet-tests --test gpus -- --ignored a_gpu_node
        step recovery cargo test --manifest-path "$manifest" -p ringfleet-tests --test gpus -- --ignored a_killed_device_process
    else
        rows+=("$(printf '%-28s not run: it needs the repository' migration)")
    fi
    local kib
    for kib in 99 163; do
        step "bench-shared-$kib" env RINGFLEET_GPU_SHARED_KIB=$kib timeout 120 "$here/ringfleet" bench device --devices gpu:0 --actors 1048576
    done
    step bench-64m timeout 180 "$here/ringfleet" bench device --devices gpu:0 --actors 67108864
    # What order, HLC and counters cost; memcheck and racecheck.
    step kernel-alone timeout 600 sh "$here/cuda_bench.sh" "$here/cuda_bench"
    command -v compute-sanitizer >/dev/null || rows+=("$(printf '%-28s not run: it is not on the PATH' compute-sanitizer)")
    step bench-json timeout 120 "$here/ringfleet" bench device --devices gpu:0 --actors 131072,1048576 -o json
    step bench-cluster timeout 500 "$here/ringfleet" bench cluster --devices gpu:0 --against cpu:12 --clients 6 --actors 1000000 --in-flight 65536
    step demo-default timeout 180 "$here/ringfleet" demo
    step demo timeout 120 "$here/ringfleet" demo --nodes 1 --devices "$all"
    step demo-graph timeout 120 "$here/ringfleet" demo --app graph --nodes 1 --devices "$all"
    step demo-txmon timeout 120 "$here/ringfleet" demo --app txmon --nodes 1 --devices "$all"
    step demo-nexmark timeout 120 "$here/ringfleet" demo --app nexmark --nodes 1 --devices "$all"
    echo
    echo "== $(tr '\n' ' ' <"$out/machine.txt")"
    printf '%s\n' "${rows[@]}"
    return "$failed"
}

case "${1:-all}" in
build) build "${2:?a folder}" ;;
run) run "${2:-}" ;;
all)
    to="$here/../../target/device" manifest="$here/../../Cargo.toml"
    build "$to"
    here="$(cd "$to" && pwd)"
    run "$to/results"
    ;;
*)
    sed -n '2,6p' "${BASH_SOURCE[0]}" >&2
    exit 2
    ;;
esac
