# shellcheck shell=bash disable=SC2034,SC2154 # tools.sh and builds.sh set variables for this file, which sets some for `run`.
# The parts of the full tier: what each needs, which files it depends on, and the function full_PART that runs it.

all_parts=(docs workflows macros programs archs emulator fuzz reseeded specs seeds mutants load migration durability soak faults upgrade package python
    release oracles pipeline console deploy kubernetes gpu)
cores="$(nproc)"

# lacks PART: prints what the part needs and this machine can neither offer nor install.
lacks() {
    case "$1" in
    workflows) has actionlint || has micromamba || echo "actionlint or micromamba" ;;
    emulator | migration) [[ "$(uname -m)" == x86_64 ]] || echo "x86-64, for the GPU emulator" ;;
    specs) has java || has micromamba || echo "Java 25, or micromamba" ;;
    python) { runs python3.10 && runs python3.15 && has initdb; } || has micromamba || echo "Python 3.10, 3.15 and PostgreSQL, or micromamba" ;;
    durability) has minio || has micromamba || echo "minio or micromamba" ;;
    fuzz | package | release) can_build_kafka || has_or_installs libssl-dev || echo "make, pkg-config and the headers of OpenSSL and zlib" ;;
    pipeline) { lacks package && lacks durability && { { has java && has mvn; } || has micromamba || echo "Java 25 and Maven, or micromamba"; }; } | paste -sd ';' ;;
    console) { has npm || has micromamba; } && { has chromium || { grep -qx ID=debian /etc/os-release && has_or_installs chromium; }; } || echo "npm and Chromium" ;;
    faults) ((EUID == 0)) && has_or_installs nft tc || echo "root, nft and tc" ;;
    upgrade) git cat-file -e d847c48 2>/dev/null || echo "the git history" ;;
    deploy) { has helm || has micromamba; } && has_or_installs promtool jq systemd-analyze || echo "helm, promtool, jq and systemd-analyze" ;;
    kubernetes) [[ -n "${RINGFLEET_IMAGE:-}" && -n "${RINGFLEET_PYTHON_IMAGE:-}" ]] && has kubectl || echo "kubectl, and RINGFLEET_IMAGE and RINGFLEET_PYTHON_IMAGE for its cluster to pull" ;;
    gpu) nvidia-smi -L >/dev/null 2>&1 || echo "an NVIDIA GPU" ;;
    esac
}

# inputs_of PART: sets `inputs` to the Git pathspecs of the files that can change the part's outcome. When in doubt, list more.
inputs_of() {
    local cargo=(Cargo.toml Cargo.lock clippy.toml .cargo)
    # The connectors' tests are a program of their own. Only `pipeline` runs it, and that part depends on every file.
    local rust=("${cargo[@]}" kernels node coordinator ctl tests ':!tests/peers' ':!tests/device/results' ':!tests/sim/results' ':!tests/tests/pipeline')
    local native=("${rust[@]}" ':!ctl/python' ':!ctl/console')
    # The simulator has CPU devices only, and starts no process.
    local not_simulated=(':!kernels/device' ':!node/gpu/tests' ':!ctl/apps' ':!ctl/bench' ':!tests/tests' ':!tests/src')
    local simulated=("${native[@]}" "${not_simulated[@]}")
    case "$1" in
    workflows) inputs=(.github) ;;
    macros) inputs=("${cargo[@]}" kernels) ;;
    programs) inputs=("${cargo[@]}" kernels node tests/programs docs/develop) ;;
    archs) inputs=("${native[@]}" docs/develop) ;;
    specs) inputs=("${simulated[@]}" specs) ;;
    seeds) inputs=("${simulated[@]}") ;;
    mutants) inputs=("${rust[@]}" ':!ctl/console' "${not_simulated[@]}") ;;
    emulator | fuzz | migration | durability | soak | oracles) inputs=("${native[@]}") ;;
    faults) inputs=("${rust[@]}" ':!ctl/console' deploy/tests/cards.py) ;;
    load) inputs=("${native[@]}" docs/samples) ;;
    console) inputs=("${rust[@]}" ':!ctl/python') ;;
    deploy) inputs=("${native[@]}" deploy docs/operate docs/reference) ;;
    kubernetes) inputs=("${rust[@]}" ':!ctl/console' deploy docs/operate/kubernetes.md docs/features-tutorial.md docs/develop/packages.md) ;;
    upgrade) inputs=("${rust[@]}") ;;
    gpu) inputs=("${cargo[@]}" kernels node coordinator ctl tests README.md ':!tests/device/results') ;;
    # The other parts run examples of the manual, or check the repository itself.
    *) inputs=(. ':!.ci') ;;
    esac
}

full_docs() {
    python3 -c 'import ensurepip' 2>/dev/null || packages python3-venv
    python3 -m venv "$target/site-tools"
    "$target/site-tools/bin/pip" install --quiet --disable-pip-version-check --no-compile -r docs/site/requirements.txt
    PATH="$target/site-tools/bin:$PATH" docs/site/build.py "$target/site"
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps
}

full_workflows() {
    conda_program actionlint actionlint
    actionlint .github/workflows/*.yml
}

full_macros() {
    # The tests compile without clippy, whose warnings would join the errors that they expect.
    # This key replaces the runner of .cargo/config.toml; Cargo refuses a second one that matches.
    ignored macros "$cores" workspace --config "target.'cfg(target_os = \"linux\")'.runner='env -u RUSTC_WORKSPACE_WRAPPER'"
}

full_programs() {
    workspace test --features ringfleet-program-tests/all-programs --test programs
}

full_archs() {
    disassembler
    ignored archs "$cores" workspace
    # The budget of registers and spills is that of one compiler, and the emulator brings its own.
    nvrtc_12
    workspace test --test programs --test golden --test on_gpu -- --include-ignored --test-threads "$cores" nvrtc full_archs \
        --skip nvrtc_budget --skip cuda::hardware::emulated
}

full_emulator() {
    ignored emulator 1 workspace
}

full_fuzz() {
    kafka_build_tools
    BOLERO_RANDOM_ITERATIONS=1000000000 workspace test "${connectors[@]}" --test decoders -- --test-threads "$cores"
}

full_reseeded() {
    export RINGFLEET_SEED="${RINGFLEET_SEED:-$SRANDOM}"
    echo "RINGFLEET_SEED=$RINGFLEET_SEED"
    workspace test --tests --no-fail-fast
}

full_specs() {
    conda_program java openjdk=25
    timeout 1200 bash specs/check.sh
    ignored specs 1 workspace
}

full_seeds() {
    ignored seeds "$cores" simulator
    ignored seeds "$cores" workspace --exclude ringfleet-sim
}

full_mutants() {
    ignored mutants "$cores" simulator
    simulator test --test code_mutants -- --test-threads "$cores"
    programs --lib
    python_package
    python ctl/python/tests/mutants.py
}

full_load() {
    ignored load 1 workspace
}

full_migration() {
    ignored migration 1 workspace --exclude ringfleet-sim
    ignored migration "$cores" simulator
}

full_durability() {
    conda_program minio minio-server
    ignored durability 1 workspace
}

full_soak() {
    ignored soak 1 workspace
}

full_faults() {
    { command -v nft && command -v tc; } >/dev/null || packages nftables iproute2
    ignored faults 1 workspace
    programs --lib
    python_package
    python tests/memory_limit.py "$target/debug/ringfleet-under-test"
}

full_upgrade() {
    local old="$target/releases" new="$target/debug/ringfleet"
    old_releases d847c48 2b89472 5e14d803 3a53b0fc 0e6b4bd0
    programs
    bash tests/upgrade.sh "$old/d847c48" "$new"
    bash tests/upgrade-journal.sh "$old/2b89472" "$new"
    bash tests/upgrade-features.sh "$old/5e14d803" "$new"
    bash tests/upgrade-features.sh "$old/3a53b0fc" "$new"
    bash tests/upgrade-features.sh "$old/0e6b4bd0" "$new"
}

full_package() {
    kafka_build_tools
    python3 deploy/release/test_publish.py
    tests/package.sh
}

full_python() {
    wheel_tools
    programs
    conda_program python3.10 python=3.10
    conda_program python3.15 python=3.15
    # PostgreSQL refuses to run as root. The test then runs it as `nobody`, who may not reach the target folder.
    if ((EUID == 0)); then
        target=/opt/ringfleet-ci conda_program initdb postgresql
    else
        conda_program initdb postgresql
    fi
    RINGFLEET_TEST_PYTHONS='python3.10 python3.15' RINGFLEET_TEST_OLDEST_PYTHON=python3.10 RINGFLEET_TEST_NEWEST_PYTHON=python3.15 \
        RINGFLEET_TEST_KAFKA_JARS='' ctl/python/tests/run.sh "$target/debug/ringfleet-under-test"
}

full_release() {
    release_files "$target/release-files"
    deploy/release/check.sh "$target/release-files"
    python3 deploy/release/test_source.py
    CARGO_TARGET_DIR=$target RINGFLEET_BUILD_PROFILE=dev deploy/release/check_source.sh
}

full_oracles() {
    python3 -c 'import ensurepip' 2>/dev/null || packages python3-venv
    command -v hledger >/dev/null || packages hledger
    python3 -m venv "$target/oracles"
    "$target/oracles/bin/pip" install --quiet --disable-pip-version-check --no-compile -r tests/oracles/requirements.txt
    PATH="$target/oracles/bin:$PATH" ignored oracles "$cores" workspace
}

full_pipeline() {
    kafka_build_tools
    python3 -c 'import ensurepip' 2>/dev/null || packages python3-venv
    conda_program minio minio-server
    kafka
    workspace test "${connectors[@]}" --lib --test pipeline --test decoders
    workspace test "${connectors[@]}" --test bench-kafka -- 2000
    ignored pipeline 1 workspace "${connectors[@]}"
    programs "${connectors[@]}"
    tests/rpc/run.sh "$target/debug/ringfleet-under-test"
    # The model of event time must find the mutants, which are off in the other tests.
    workspace build --bin ringfleet-under-test "${connectors[@]}" --features ringfleet-tests/mutants
    wheel_tools
    ctl/python/tests/run.sh "$target/debug/ringfleet-under-test"
}

full_console() {
    has chromium || packages chromium fonts-liberation
    console_lint
    programs
    CHROMIUM="$(command -v chromium)" RINGFLEET="$target/debug/ringfleet-under-test" npm --prefix ctl/console test
}

full_deploy() {
    { command -v promtool && command -v jq && command -v systemd-analyze; } >/dev/null || packages prometheus jq systemd
    conda_program helm kubernetes-helm
    python_tools
    deploy/check.sh
    programs
    deploy/monitoring/test.sh "$target/debug/ringfleet"
}

full_kubernetes() {
    deploy/test.sh "$RINGFLEET_IMAGE"
}

full_gpu() {
    bash tests/device/run.sh
}
