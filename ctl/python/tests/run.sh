#!/usr/bin/env bash
# Builds the wheel, installs it into a fresh virtual environment, and tests it against a cluster of real processes.
#
# Usage: run.sh BINARY [MATURIN_ARGUMENT...], where BINARY is ringfleet-under-test. Needs maturin on the PATH.
# With RINGFLEET_TEST_KAFKA_JARS it runs only the tests that need Kafka.
# RINGFLEET_TEST_PYTHONS names further interpreters, on which it runs the tests of the compiler.
# RINGFLEET_TEST_OLDEST_PYTHON names one for the lowest versions that the extras allow.
# RINGFLEET_TEST_NEWEST_PYTHON names one that has the newest scikit-learn, XGBoost and LightGBM, for the tests of models.
set -euo pipefail
RINGFLEET_BINARY=$(realpath "$1")
export RINGFLEET_BINARY PYTHONDONTWRITEBYTECODE=1
cd "$(dirname "${BASH_SOURCE[0]}")/.."
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

maturin build --profile dev --locked --out "$scratch" "${@:2}"
python3 -m venv "$scratch/venv"
install=("$scratch/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile)
"${install[@]}" --no-index "$scratch"/*.whl
# It must work without any optional package.
"$scratch/venv/bin/python" -c 'import ringfleet; print("ringfleet", ringfleet.__version__)'
"${install[@]}" -r tests/requirements.txt
if [[ -n "${RINGFLEET_TEST_KAFKA_JARS:-}" ]]; then
    "$scratch/venv/bin/python" -m pytest -p no:cacheprovider tests/test_key_paths.py tests/test_takeover.py tests/test_sources.py tests/test_source_mistakes.py tests/test_values.py tests/test_event_time_model.py
    "$scratch/venv/bin/python" -m pytest -p no:cacheprovider tests/test_{bad_records,deletions,sink_values,source_inputs,warnings}.py -k "pipeline or test_deletions"
    "$scratch/venv/bin/python" -m pytest -p no:cacheprovider tests/test_features_live.py -k kafka
    exit
fi
"$scratch/venv/bin/python" -m pytest -p no:cacheprovider tests
# The compiler must agree with each version of CPython. These tests need no cluster.
for python in ${RINGFLEET_TEST_PYTHONS:-}; do
    rm -rf "$scratch/other"
    "$python" -m venv "$scratch/other"
    "$scratch/other/bin/pip" install --quiet --disable-pip-version-check --no-compile "$scratch"/*.whl mpmath numpy pytest
    RINGFLEET_PROGRAMS=600 "$scratch/other/bin/python" -m pytest -p no:cacheprovider --noconftest \
        tests/test_{advice,arrays,caught,containers,everyday,handler_keys,identities,library_code,limits,none,refusals,semantics,standard,text_and_times}.py -k "not a_cluster"
done
if [[ -n "${RINGFLEET_TEST_OLDEST_PYTHON:-}" ]]; then
    mapfile -t lowest < <(grep -E '^(pandas|polars|sql) = ' pyproject.toml | grep -oE '[a-z]+>=[0-9.]+' | sed 's/>=/==/' | sort -u)
    "$RINGFLEET_TEST_OLDEST_PYTHON" -m venv "$scratch/lowest"
    # DataSketches has no build for Python 3.14, so the comparison with it runs here.
    "$scratch/lowest/bin/pip" install --quiet --disable-pip-version-check --no-compile "$scratch"/*.whl "${lowest[@]}" \
        datasketches lightgbm ml_dtypes mpmath pytest scikit-learn xgboost-cpu
    "$scratch/lowest/bin/python" -m pytest -p no:cacheprovider \
        tests/test_{ask_table,client,exact_values,features,frames,history,jobs,key_paths,keys,producers,tables,values,whole}.py \
        tests/test_summaries.py::test_errors_are_like_those_of_apache_datasketches
fi
if [[ -n "${RINGFLEET_TEST_NEWEST_PYTHON:-}" ]]; then
    "$RINGFLEET_TEST_NEWEST_PYTHON" -m venv "$scratch/newest"
    "$scratch/newest/bin/pip" install --quiet --disable-pip-version-check --no-compile "$scratch"/*.whl \
        'lightgbm>=4.7' 'scikit-learn>=1.10' 'xgboost-cpu>=3.4' pandas polars pyarrow pytest
    OMP_NUM_THREADS=1 RINGFLEET_MODEL_CASES=100 "$scratch/newest/bin/python" -m pytest -p no:cacheprovider --noconftest tests/test_models.py
fi
if [[ "$(uname -m)" == x86_64 ]]; then
    bash ../../tests/device/emulated.sh "$scratch/venv/bin/python" -m pytest -p no:cacheprovider tests -k on_a_gpu
fi
