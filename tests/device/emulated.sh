#!/usr/bin/env bash
# Runs a command that finds an emulated GPU: docs/internals/testing.md.
#   bash tests/device/emulated.sh COMMAND...
# RINGFLEET_EMULATED_GPUS=2 makes it two.
set -euo pipefail

sources="$(cd "$(dirname "${BASH_SOURCE[0]}")/../../node/gpu/tests/emulator" && pwd)"
# Device code that was compiled by another emulator is not found there.
folder="$(cd "$sources/../../../.." && pwd)/target/emulator/$(cat "$sources"/* | cksum | cut -d' ' -f1)"
mkdir -p "$folder/tmp"
[[ -e "$folder/built" ]] || cp "$sources"/* "$folder/"
bash "$folder/build.sh"
export RINGFLEET_EMULATED_GPUS="${RINGFLEET_EMULATED_GPUS:-1}"
LD_LIBRARY_PATH="$folder" TMPDIR="$folder/tmp" RINGFLEET_REQUIRE_GPU=1 "$@"
