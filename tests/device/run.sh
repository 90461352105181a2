#!/usr/bin/env bash
# Runs the demos, tests and benchmarks that need a GPU, the most important first.
#   run.sh [OPTIONS] [STEP...]          builds here and runs here
#   run.sh build DIR [STEP...]          builds stripped programs into DIR, to be carried to a machine with a GPU
#   DIR/run.sh run [OPTIONS] [STEP...]  runs the carried programs there
#   run.sh list                         names the steps
# A STEP may be a pattern, such as 'demo*'. Steps run in the order given; the default is all.
#   --budget SECONDS   no step runs past this time; the steps that do not fit are listed as not run
#   --out DIR          where each step's output and summary.txt are saved as soon as the step ends
# Exit code: 0 if every selected step that this machine can run has passed, 1 if one failed, 3 if the time ran out first.
set -uo pipefail

here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"

# Name, estimated seconds on an H200 with a cold kernel cache, limit in seconds, program, what else it needs.
table='
demo             45  180  ringfleet       -
python-actor     30  240  ringfleet       python
features        120  480  ringfleet       python
bench-features   90  300  ringfleet       -
bench-heavy-model 180 560 ringfleet       -
scale-workers    90  300  ringfleet       -
scale-1-node     60  240  ringfleet       -
scale-4-nodes    45  240  ringfleet       -
test-recovery    30  120  gpus            -
test-migration   60  400  gpus            -
test-conformance 55  300  on_gpu          -
test-process     30  300  on_gpu          -
test-kernel     175  400  on_gpu          -
test-apps        60  300  on_gpu          -
report          120  610  ringfleet       -
self-test       140  480  ringfleet       -
bench           180  420  ringfleet       -
bench-score      75  240  ringfleet       -
doctor            2   30  ringfleet       -
demo-graph       25  120  ringfleet       -
demo-txmon       25  120  ringfleet       -
demo-nexmark     25  120  ringfleet       -
bench-untimed   180  420  ringfleet       -
test-profile     20  120  on_gpu          -
bench-start      60  240  ringfleet       -
test-start       15  120  on_gpu          -
nvshmem-alone     5   60  on_gpu          library
bench-ingest     40  150  ringfleet       -
bench-ingest-copy 40 150  ringfleet       -
test-transfer    10  300  on_gpu          -
test-wide-block  60  300  on_gpu          -
test-wide        30  300  on_gpu          -
test-wide-cluster 60 300  on_gpu          -
test-wide-apps  120  400  gpus            -
bench-wavesim    90  400  ringfleet       -
bench-audio      60  240  ringfleet       -
bench-montecarlo 60  240  ringfleet       -
bench-graph     120  400  ringfleet       -
bench-clusters  180  420  ringfleet       -
alone-flights    30  120  ringfleet       -
alone-graph      20  120  ringfleet       -
alone-txmon      20  120  ringfleet       -
alone-nexmark    20  120  ringfleet       -
bench-durability 60  180  ringfleet       -
bench-cluster   150  500  ringfleet       -
bench-99k       180  420  ringfleet       -
bench-163k      180  420  ringfleet       -
bench-sizes     220  500  ringfleet       -
kernel-alone    120  600  cuda_bench      -
group-self-test  60  300  ringfleet       gpus
group-tests     120  500  on_gpu          gpus
group-node      120  500  gpus            gpus
group-demo       45  180  ringfleet       gpus
group-bench     220  500  ringfleet       gpus
nvshmem-library   5   60  ringfleet_cuda  nvshmem
nvshmem-tests    60  300  on_gpu          nvshmem
nvshmem-bench   200  500  ringfleet       nvshmem
'

# command_of NAME LIMIT: sets `command` to the command line of a step.
command_of() {
    local ringfleet="$here/ringfleet" device=("$here/ringfleet" bench device --devices gpu:0)
    local on_gpu=("$here/on_gpu" --include-ignored --nocapture --test-threads 1 --skip emulated --skip as_a_started_process --skip ::full_)
    local ingest=("$ringfleet" bench cluster --devices gpu:0 --rows "columns,batched-asks,latency" --clients 5 --duration 2s)
    local features=("$ringfleet" bench features --devices gpu:0 --against cpu:12)
    local node=(env "RINGFLEET_UNDER_TEST=$here/ringfleet-under-test" "$here/gpus" --ignored --nocapture --test-threads 1)
    case "$1" in
    doctor) command=("$ringfleet" doctor --devices gpu:0) ;;
    self-test) command=("$ringfleet" doctor --self-test --devices gpu:0 -o json) ;;
    demo) command=("$ringfleet" demo) ;;
    python-actor) command=(python3 "$here/first_answer.py" "$ringfleet" --devices gpu:0) ;;
    features) command=(python3 "$here/features.py" "$ringfleet" --devices gpu:0+cpu:4 --devices cpu:12 --devices cpu:3) ;;
    bench-features) command=("${features[@]}") ;;
    # Half the events that 16 cores get by default, because the CPU threads and the check walk 13 times as many nodes for each.
    bench-heavy-model) command=("${features[@]}" --trees 1000 --depth 8 --events 12000000) ;;
    scale-workers) command=("$ringfleet" bench features --devices cpu:12 --against cpu:3) ;;
    # Four clients, for the cores that four nodes leave of 16.
    scale-*) command=("$ringfleet" bench features --nodes "${1//[^0-9]/}" --devices cpu:3 --clients 4 --executable "$here/three-cores.sh") ;;
    # The report keeps its limit by itself, and then still says what it has.
    report) command=("$ringfleet" bench report --devices gpu:0 --out "$out/report.json" --time-limit $(($2 - 10))) ;;
    demo-*) command=("$ringfleet" demo --app "${1#demo-}") ;;
    # Every shard on the GPU.
    alone-*) command=("$ringfleet" demo --app "${1#alone-}" --nodes 1 --devices gpu:0) ;;
    bench-score) command=(python3 "$here/score.py" "$ringfleet" --devices gpu:0 --against cpu:12 --against cpu:1) ;;
    bench) command=("${device[@]}" --actors 1048576) ;;
    # Against `bench`, what the profile costs.
    bench-untimed) command=(env RINGFLEET_GPU_TIMING=off "${device[@]}" --actors 1048576) ;;
    test-profile) command=("${on_gpu[@]}" conformance::profile) ;;
    bench-wavesim | bench-audio | bench-montecarlo) command=(python3 "$here/${1#bench-}.py" "$ringfleet") ;;
    bench-graph) command=(python3 "$here/graph.py" "$ringfleet" --scale 24 --degree 6) ;;
    bench-clusters) command=(env RINGFLEET_GPU_CLUSTERS=on "${device[@]}" --actors 1048576) ;;
    bench-start) command=("$ringfleet" bench start --devices gpu:0) ;;
    bench-ingest) command=("${ingest[@]}") ;;
    bench-ingest-copy) command=(env RINGFLEET_GPU_RUN_READS=copy "${ingest[@]}") ;;
    test-recovery) command=("${node[@]}" a_killed_device_process a_full_shard_executes) ;;
    test-conformance) command=("${on_gpu[@]}" conformance:: failures:: --skip conformance::wide --skip conformance::profile) ;;
    test-wide-block) command=(env RINGFLEET_GPU_STEALING=block "${on_gpu[@]}" conformance::wide) ;;
    test-wide) command=("${on_gpu[@]}" conformance::wide) ;;
    test-wide-cluster) command=(env RINGFLEET_GPU_CLUSTERS=on RINGFLEET_GPU_STEALING=cluster "${on_gpu[@]}" conformance::wide) ;;
    test-wide-apps) command=("${node[@]}" apps:: reductions:: --skip ::full_) ;;
    test-transfer) command=("${on_gpu[@]}" transfer:: --skip a_peer_copy --skip nvshmem) ;;
    test-process) command=("${on_gpu[@]}" cuda_process::) ;;
    test-start) command=("${on_gpu[@]}" cuda_start::) ;;
    nvshmem-alone) command=("${on_gpu[@]}" one_process_puts) ;;
    test-apps) command=("${on_gpu[@]}" cuda_flights:: cuda_graph:: cuda_txmon::) ;;
    # Whatever no other step runs.
    test-kernel) command=("${on_gpu[@]}" --skip={conformance,failures,transfer,cuda_{process,start,nvshmem,flights,graph,txmon,group}}::) ;;
    test-migration) command=("${node[@]}" a_gpu_node) ;;
    bench-durability) command=("$ringfleet" bench durability --nodes 1 --devices gpu:0 --duration 4s --interval 2s) ;;
    bench-cluster)
        command=("$ringfleet" bench cluster --devices gpu:0 --against cpu:12 --clients 6 --actors 1000000 --in-flight 65536)
        ;;
    bench-99k | bench-163k) command=(env "RINGFLEET_GPU_SHARED_KIB=${1//[^0-9]/}" "${device[@]}" --actors 1048576) ;;
    bench-sizes) command=("${device[@]}" --actors "1024,16384,131072,1048576,4194304,16777216,67108864") ;;
    kernel-alone) command=(sh "$here/cuda_bench.sh" "$here/cuda_bench") ;;
    group-self-test) command=("$ringfleet" doctor --self-test --devices "$all" --only "start,group" -o json) ;;
    group-tests) command=(env RINGFLEET_REQUIRE_GPUS=2 "${on_gpu[@]}" cuda_group:: a_peer_copy --skip nvshmem) ;;
    group-node) command=(env RINGFLEET_REQUIRE_GPUS=2 "${node[@]}" a_killed_gpu within_a_group) ;;
    group-demo) command=("$ringfleet" demo --nodes 1 --devices "$all") ;;
    group-bench) command=("$ringfleet" bench device --devices "$all" --actors "131072,1048576,2097152,4194304,16777216") ;;
    nvshmem-library) command=("$here/ringfleet_cuda" --ignored nvshmem) ;;
    nvshmem-tests) command=("${on_gpu[@]}" nvshmem) ;;
    nvshmem-bench) command=("$ringfleet" bench device --devices "$all" --fabric nvshmem --actors "131072,2097152") ;;
    esac
}

usage() {
    echo "error: $1" >&2
    sed -n '3,10s/^# //p' "${BASH_SOURCE[0]}" >&2
    exit 2
}

# Sets `steps` to the rows of the table that the patterns select.
select_steps() {
    local pattern name rest is_known
    steps=()
    for pattern in "${@:-*}"; do
        is_known=0
        while read -r name rest; do
            # shellcheck disable=SC2053 # It is a pattern.
            [[ -n "$name" && "$name" == $pattern ]] || continue
            is_known=1
            [[ " ${steps[*]} " == *" $name $rest "* ]] || steps+=("$name $rest")
        done <<<"$table"
        ((is_known)) || usage "no step is named '$pattern'"
    done
}

# copy NAMES CARGO_ARGS...: builds these programs and copies them to $to, if a selected step needs the first of them.
copy() {
    [[ "${steps[*]}" == *" ${1%%,*} "* ]] || return 0
    cargo "${@:2}" --message-format=json-render-diagnostics | python3 "$here/artifacts.py" "$1" "$to" || exit 1
    (cd "$to" && tr , '\n' <<<"$1" | xargs strip)
}

# Figures come from release builds. Tests keep their debug assertions, and reuse the build of `cargo test --workspace`.
build() (
    mkdir -p "$1" && to="$(cd "$1" && pwd)" && cd "$here/../.." || exit 1
    copy ringfleet build --release -p ringfleet
    copy cuda_bench build --release -p ringfleet-gpu --example cuda_bench
    copy on_gpu test --workspace --no-run --test on_gpu
    copy gpus,ringfleet-under-test test --workspace --no-run --test gpus
    copy ringfleet_cuda test --workspace --no-run --lib
    if [[ "${steps[*]} " == *" python "* ]]; then
        cargo build --release -p ringfleet-python || exit 1
        rm -rf "$to/python" && mkdir "$to/python" && cp -R ctl/python/python/ringfleet "$to/python/"
        strip -o "$to/python/ringfleet/_native.abi3.so" "${CARGO_TARGET_DIR:-target}/release/libringfleet_python.so" || exit 1
    fi
    cp node/gpu/examples/cuda_bench/run.sh "$to/cuda_bench.sh"
    cp "$here"/{run.sh,three-cores.sh,features.py} ctl/python/examples/first_answer.py tests/peers/{score,wavesim,montecarlo}.{py,cu} tests/peers/{audio,graph}.py "$to/"
    git describe --always --dirty >"$to/commit"
    ls -l "$to"
)

# NVRTC and NVSHMEM come with the toolkit, or with wheels for Python.
libraries() {
    python3 - 2>/dev/null <<'PYTHON'
import glob, sys
print(":".join(d for p in sys.path for part in ("cu13", "cuda_nvrtc", "nvshmem") for d in glob.glob(f"{p}/nvidia/{part}/lib")))
PYTHON
}

# lacks PROGRAM NEED: prints why this machine cannot run such a step, if it cannot.
lacks() {
    if [[ ! -x "$here/$1" ]]; then
        echo "$1 was not built"
    elif [[ "$2" == python ]]; then
        python3 -c 'from ringfleet import LocalCluster' 2>/dev/null || echo "the Python package was not built"
    elif [[ "$2" != - && "$2" != library ]] && ((gpus < 2)); then
        echo "it needs two GPUs"
    elif [[ ("$2" == nvshmem || "$2" == library) && -z "${RINGFLEET_REQUIRE_NVSHMEM:-}" ]] &&
        ! timeout 30 "$here/ringfleet" doctor --devices "$all" --fabric nvshmem >"$out/nvshmem-doctor.txt" 2>&1; then
        echo "NVSHMEM is not usable"
    fi
}

note() {
    printf '%-18s %s\n' "$1" "$2" | tee -a "$out/summary.txt"
}

# step NAME USUAL LIMIT PROGRAM NEED
step() {
    local name="$1" limit="$3" left=$((deadline - SECONDS)) begun=$SECONDS missing code=0 command
    missing="$(lacks "$4" "$5")"
    if [[ -n "$missing" ]]; then
        note "$name" "not run: $missing"
        return
    elif ((left < $2)); then
        note "$name" "not run: it takes about $2 s, and the budget has $((left > 0 ? left : 0)) s left"
        is_incomplete=1
        return
    fi
    limit=$((left < limit ? left : limit))
    command_of "$name" "$limit"
    # timeout signals its whole process group, so no node keeps the GPU from the next step.
    timeout --kill-after 5 "$limit" "${command[@]}" </dev/null >"$out/$name.txt" 2>&1 || code=$?
    if ((code == 0)) && ! grep -q '^running 0 tests' "$out/$name.txt"; then
        note "$name" "ok, $((SECONDS - begun)) s"
    elif [[ "$name" == report ]] && ((code == 4)); then
        note "$name" "not finished: report.json has what it measured in $((SECONDS - begun)) s"
        is_incomplete=1
    elif ((code != 0 && SECONDS >= deadline)); then
        note "$name" "not finished: the budget ran out after $((SECONDS - begun)) s"
        is_incomplete=1
    else
        note "$name" "FAILED with exit code $code, $((SECONDS - begun)) s"
        tail -n 20 "$out/$name.txt"
        has_failed=1
    fi
}

run() {
    local line row has_failed=0 is_incomplete=0 deadline=$((SECONDS + budget))
    mkdir -p "$out" && out="$(cd "$out" && pwd)" || exit 1
    gpus=$(nvidia-smi -L 2>/dev/null | grep -c '^GPU')
    if ((gpus == 0)); then
        echo "error: nvidia-smi lists no GPU" >&2
        exit 1
    fi
    all="gpu:$(seq -s, 0 $((gpus - 1)))"
    LD_LIBRARY_PATH="$(libraries):/usr/local/cuda/lib64:${LD_LIBRARY_PATH:-}"
    export PYTHONPATH="$here/python${PYTHONPATH:+:$PYTHONPATH}"
    export LD_LIBRARY_PATH RINGFLEET_REQUIRE_GPU=1 XDG_CACHE_HOME="${XDG_CACHE_HOME:-$here/cache}"
    {
        echo "commit $(cat "$here/commit"), $(date -u +%F), $(nproc) cores"
        nvidia-smi --query-gpu=name,driver_version --format=csv,noheader
    } | tee "$out/summary.txt"
    for line in "${steps[@]}"; do
        read -ra row <<<"$line"
        step "${row[@]}"
    done
    ((has_failed == 0)) || return 1
    ((is_incomplete == 0)) || return 3
}

mode=all budget=86400 out=""
case "${1:-}" in
list)
    awk 'NF { printf "%-18s about %3d s%s\n", $1, $2, $5 == "-" || $5 == "python" ? "" : ", two GPUs" }' <<<"$table"
    exit
    ;;
build)
    (($# >= 2)) || usage "build needs a folder"
    select_steps "${@:3}"
    build "$2"
    exit
    ;;
run) mode=run && shift ;;
esac
while [[ "${1:-}" == -* ]]; do
    case "$1=${2:-}" in
    --budget=*)
        [[ "${2:-}" =~ ^[1-9][0-9]*$ ]] || usage "--budget needs a number of seconds"
        budget="$2"
        ;;
    --out=?*) out="$2" ;;
    *) usage "cannot read '$1'" ;;
    esac
    shift 2
done
select_steps "$@"
if [[ "$mode" == all ]]; then
    build "$here/../../target/device" || exit
    here="$(cd "$here/../../target/device" && pwd)"
fi
out="${out:-$here/results}"
run
