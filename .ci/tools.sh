# shellcheck shell=bash
# Installs what the checks need, beside Cargo's output. Each function does nothing where its tool is there already.

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"

has() {
    command -v "$1" >/dev/null
}

# runs PROGRAM: whether it starts. pyenv's shim of a version that is not selected is on the PATH, but exits with 127.
runs() {
    "$1" --version >/dev/null 2>&1 || (($? != 127))
}

# has_or_installs PROGRAM...: whether they are all there, or Debian packages can be installed.
has_or_installs() {
    type -P "$@" >/dev/null || { has apt-get && { ((EUID == 0)) || sudo -n true 2>/dev/null; }; }
}

can_build_kafka() {
    has make && pkg-config --exists openssl zlib 2>/dev/null
}

packages() {
    echo "installing $*"
    local sudo=()
    if ((EUID != 0)); then
        sudo=(sudo -n)
    fi
    "${sudo[@]}" apt-get update -q
    "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "$@"
}

# Installs what is missing; on a machine that has everything it does nothing.
tools() {
    if ! command -v cargo >/dev/null && [[ -f "$HOME/.cargo/env" ]]; then
        # shellcheck disable=SC1091
        source "$HOME/.cargo/env"
    fi
    if ! command -v cc >/dev/null || ! command -v c++ >/dev/null; then
        packages gcc g++ libc6-dev
    fi
    if ! command -v cargo >/dev/null; then
        command -v curl >/dev/null || packages curl ca-certificates
        curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal
        # shellcheck disable=SC1091
        source "$HOME/.cargo/env"
    fi
    command -v shellcheck >/dev/null || packages shellcheck
    python3 -m pip --version >/dev/null 2>&1 || packages python3 python3-pip
    cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
    cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
    rustc --version
    cargo --version
}

# nvidia_wheels FOLDER WHEEL...: unpacks the wheels there, once.
nvidia_wheels() {
    [[ ! -f "$1/complete" ]] || return 0
    rm -rf "$1"
    python3 -m pip install --quiet --disable-pip-version-check --root-user-action=ignore --no-deps --target "$1" "${@:2}"
    rm -f "$1"/nvidia/*/lib/*.alt.*
    touch "$1/complete"
}

# NVIDIA's run-time compiler and linker, so that all device code is built here for every architecture; no GPU and no driver are needed for that.
nvrtc() {
    local version=13.0.88 folder
    folder="$target/cuda-$version"
    nvidia_wheels "$folder" "nvidia-cuda-nvrtc==$version" "nvidia-nvjitlink==$version"
    export LD_LIBRARY_PATH="$folder/nvidia/cu13/lib${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
    export RINGFLEET_REQUIRE_NVRTC=1
    ls -l "$folder"/nvidia/cu13/lib/lib{nvrtc,nvJitLink}.so.13
}

# Replaces them by the compiler and linker for drivers before 580.
nvrtc_12() {
    local version=12.9.86 folder
    folder="$target/cuda-$version"
    nvidia_wheels "$folder" "nvidia-cuda-nvrtc-cu12==$version" "nvidia-nvjitlink-cu12==$version"
    export RINGFLEET_NVRTC="$folder/nvidia/cuda_nvrtc/lib/libnvrtc.so.12"
}

# Puts NVIDIA's disassembler on the PATH, for the budget of the kernel's plain path.
disassembler() {
    local version=13.2.86 folder
    folder="$target/nvdisasm-$version"
    [[ -x "$folder/nvidia/cu13/bin/nvdisasm" ]] ||
        python3 -m pip install --quiet --disable-pip-version-check --root-user-action=ignore --no-deps --upgrade --target "$folder" \
            "nvidia-cuda-nvdisasm==$version"
    export PATH="$folder/nvidia/cu13/bin:$PATH"
}

# Puts a virtual environment with the linters and the packages of deploy/ on the PATH.
python_tools() {
    local folder="$target/python"
    python3 -c 'import ensurepip' 2>/dev/null || packages python3-venv
    [[ -x "$folder/bin/pip" ]] || python3 -m venv "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check --no-compile ruff==0.17.9 mypy==2.5.0 numpy==2.6.0 matplotlib==3.11.2 \
        -r deploy/requirements.txt
    export PATH="$folder/bin:$PATH"
}

# Puts a virtual environment for the Python tests of the fast tier on the PATH. It is separate, so that mypy does not see its packages.
python_test_tools() {
    local folder="$target/python-tests"
    python3 -c 'import ensurepip' 2>/dev/null || packages python3-venv
    [[ -x "$folder/bin/pip" ]] || python3 -m venv "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check --no-compile -r ctl/python/tests/requirements-fast.txt
    export PATH="$folder/bin:$PATH"
}

# conda_program PROGRAM PACKAGE: puts a program on the PATH, from conda-forge if it is not there yet.
conda_program() {
    local folder="$target/conda-$2"
    runs "$1" && return
    if [[ ! -x "$folder/bin/$1" ]]; then
        if ! command -v micromamba >/dev/null; then
            echo "this part needs $1 on the PATH, or micromamba to install $2 from conda-forge" >&2
            return 1
        fi
        micromamba create --yes --quiet --prefix "$folder" --channel conda-forge "$2"
    fi
    # Only this program may hide one of the machine's. The package has others, such as python3.
    mkdir -p "$folder/first"
    ln -sf "../bin/$1" "$folder/first"
    export PATH="$folder/first:$PATH:$folder/bin"
}

# Apache Kafka and Apicurio's registry from Maven Central, and Confluent's Python client on the PATH.
kafka() {
    export RINGFLEET_TEST_KAFKA_JARS="$target/kafka-jars"
    conda_program java openjdk=25
    conda_program mvn maven
    rm -rf "$RINGFLEET_TEST_KAFKA_JARS"
    mvn --quiet --batch-mode --file tests/kafka/pom.xml dependency:copy-dependencies -DoutputDirectory="$RINGFLEET_TEST_KAFKA_JARS"
    local registry="$RINGFLEET_TEST_KAFKA_JARS/apicurio"
    mvn --quiet --batch-mode --file tests/kafka/pom.xml dependency:copy -DoutputDirectory="$registry" \
        -Dartifact=io.apicurio:apicurio-registry-app:3.3.3:tar.gz:all
    tar -xzf "$registry"/*.tar.gz -C "$registry"
    python3 -m venv "$target/kafka-python"
    "$target/kafka-python/bin/pip" install --quiet --disable-pip-version-check --no-compile -r tests/kafka/requirements.txt
    export PATH="$target/kafka-python/bin:$PATH"
}

# Everything that Kafka's C library needs to build.
kafka_build_tools() {
    can_build_kafka || packages make pkg-config libssl-dev zlib1g-dev
}

# Adds the tools that build a wheel to those of python_tools.
wheel_tools() {
    python_tools
    pip install --quiet --disable-pip-version-check 'maturin>=1.9,<2' wheel
}
