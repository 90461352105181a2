#!/usr/bin/env bash
# Tests the gateway's gRPC and Arrow Flight with Python's clients, against a cluster of real processes.
#
# Usage: run.sh BINARY [PYTEST_ARGUMENT...], where BINARY is ringfleet-under-test with the feature `pipeline`. Needs openssl.
set -euo pipefail
RINGFLEET_BINARY=$(realpath "$1")
export RINGFLEET_BINARY PYTHONDONTWRITEBYTECODE=1
cd "$(dirname "${BASH_SOURCE[0]}")"
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

python3 -m venv "$scratch/venv"
"$scratch/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile -r requirements.txt
"$scratch/venv/bin/python" -m pytest -p no:cacheprovider . "${@:2}"
