# shellcheck shell=bash disable=SC2154 # tools.sh sets `target`.
# The linters and the fast tier.

scripts() {
    find deploy -name '*.sh' -exec shellcheck --external-sources {} +
    shellcheck --external-sources .ci/run .ci/*.sh tests/*.sh tests/fixtures/record.sh
    shellcheck .cargo/run.sh tests/device/{run,three-cores}.sh ctl/python/tests/run.sh tests/rpc/run.sh tests/device/emulated.sh node/gpu/tests/emulator/build.sh
}

python_lint() {
    python_tools
    ruff check --no-cache deploy ctl/python tests/{tutorial,memory_limit}.py tests/api tests/peers tests/oracles docs kernels/actor/tests/floats \
        ctl/tables/fixtures kernels/actors/data tests/rpc tests/device tests/kafka node/selftest
    mypy --strict --cache-dir "$target/mypy" deploy/monitoring deploy/release/{publish,hatch_hooks,notices}.py tests/tutorial.py docs/plots docs/site tests/device
    mypy --strict --cache-dir "$target/mypy" tests/api
    mypy --strict --cache-dir "$target/mypy" tests/peers kernels/actors/data
    mypy --config-file ctl/python/pyproject.toml --cache-dir "$target/mypy" ctl/python/python
    MYPYPATH=ctl/python/python mypy --config-file ctl/python/pyproject.toml --cache-dir "$target/mypy" ctl/python/examples/first_answer.py \
        node/selftest/src/card/card.py tests/memory_limit.py deploy/tests/cards.py
}

# Types, lints and formatting of the console, and that its checked-in bundle is what the source gives.
console_lint() {
    conda_program node nodejs=26
    npm --prefix ctl/console ci --ignore-scripts --no-audit --no-fund
    npm --prefix ctl/console run check
}

# Runs the tests, and repeats the output of the failed ones at the end, where a shortened log keeps it.
fast_tests() {
    local log="$target/tests.log"
    with_clippy cargo test --workspace --no-fail-fast 2>&1 | tee "$log" && return
    echo "== the failed tests"
    sed -n '/^---- .* stdout ----$/,/^failures:$/p' "$log" | grep -E -A 6 '^---- |panicked at|^Error' | cut -c 1-1000 | tail -n 60
    return 1
}

# Tests the Python package on the workspace's build: the compiler against CPython, what the releases stored, and one job of features.
python_tests() (
    python_package
    cd ctl/python/tests || return
    local pytest=(python -m pytest -p no:cacheprovider --quiet --numprocesses auto --maxprocesses 8)
    "${pytest[@]}" --noconftest -k "not a_cluster" \
        test_{semantics,everyday,arrays,caught,containers,handler_keys,identities,layers,library_code,mutants,none,refusals,standard,text_and_times}.py \
        test_features_windows.py::test_a_{training_set_has_exactly_each_windows_rows,distinct_count_is_exact_up_to_200_values_however_many_rows_repeat_them}
    "${pytest[@]}" test_released.py test_features_live.py::test_a_warmed_deployment_serves_and_logs_the_training_set
)

fast_tier() {
    step "rustfmt" cargo fmt --all --check
    step "shellcheck" scripts
    step "ruff, mypy" python_lint
    step "tsc, eslint, bundle" console_lint
    step "clippy, build" with_clippy cargo build --workspace --lib --bins --examples --tests --bench '*'
    step "tests" fast_tests
    step "Python tests" python_tests
}
