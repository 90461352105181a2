#!/usr/bin/env bash
# Compiles and installs the product with pip into a clean place, and runs it there: check_source.sh [SOURCE]
# SOURCE is a checkout's full path or a git+ URL. By default it is a source distribution of this checkout, which needs deploy/requirements.txt.
set -euo pipefail
repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
export XDG_CONFIG_HOME=$scratch/config XDG_DATA_HOME=$scratch/data XDG_STATE_HOME=$scratch/state PYTHONDONTWRITEBYTECODE=1
unset RINGFLEET_CONFIG RINGFLEET_CONTEXT RINGFLEET_KERNELS PYTHONPATH
if (($# == 0)); then
    (cd "$repository" && python3 -m hatchling build --target sdist --directory "$scratch")
    set -- "$scratch"/*.tar.gz
fi
cd "$scratch"

python3 -m venv venv
time venv/bin/pip install --quiet --disable-pip-version-check --no-cache-dir --no-compile "$1"
[[ "$(venv/bin/ringfleet --version)" == "ringfleet $(venv/bin/python -c 'import ringfleet; print(ringfleet.__version__)')" ]]
venv/bin/ringfleet demo
# The README's actor, for which the package has to find its own command.
awk '/^```/ { is_code = $0 == "```python"; next } is_code' "$repository/README.md" >card.py
[[ "$(PATH=$scratch venv/bin/python card.py)" == 250 ]]
processes=$(ps -eww -o pid,args)
if grep -F "$scratch/venv/" <<<"$processes" >&2; then
    echo "these processes outlived the demo or the README's actor" >&2
    exit 1
fi
