#!/usr/bin/env bash
# Runs a command that finds an emulated GPU: docs/internals/testing.md.
#   bash tests/device/emulated.sh COMMAND...
# RINGFLEET_EMULATED_GPUS=2 makes it two.
set -euo pipefail

sources="$(cd "$(dirname "${BASH_SOURCE[0]}")/../../node/gpu/tests/emulator" && pwd)"
# Device code that was compiled by another emulator is not found there.
folder="$(cd "$sources/../../../.." && pwd)/target/emulator/$(cat "$sources"/* | cksum | cut -d' ' -f1)"
if [[ ! -d "$folder" ]]; then
    # Renamed when it is whole, since another command may do the same.
    mkdir -p "$folder-$$/tmp"
    cp "$sources"/* "$folder-$$/"
    mv -T "$folder-$$" "$folder" 2>/dev/null || rm -r "$folder-$$"
fi
bash "$folder/build.sh"
export RINGFLEET_EMULATED_GPUS="${RINGFLEET_EMULATED_GPUS:-1}"
LD_LIBRARY_PATH="$folder" TMPDIR="$folder/tmp" RINGFLEET_REQUIRE_GPU=1 "$@"
