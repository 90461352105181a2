#!/usr/bin/env bash
# Runs a command that finds an emulated GPU: docs/internals/testing.md.
#   bash tests/device/emulated.sh COMMAND...
# RINGFLEET_EMULATED_GPUS=2 makes it two.
set -euo pipefail

sources="$(cd "$(dirname "${BASH_SOURCE[0]}")/../../node/gpu/tests/emulator" && pwd)"
folder="$(cd "$sources/../../../.." && pwd)/target/emulator"
mkdir -p "$folder"
cp "$sources"/{gpu.h,memory.cuh} "$folder/"
c++ -std=gnu++17 -O1 -fPIC -shared -pthread -o "$folder/libcuda.so" "$sources/library.cpp"
cp "$folder/libcuda.so" "$folder/libnvrtc.so.13"
cp "$folder/libcuda.so" "$folder/libnvshmem_host.so.3"
# What was compiled by another emulator is not found there.
rm -rf "$folder/tmp"
mkdir "$folder/tmp"
export RINGFLEET_EMULATED_GPUS="${RINGFLEET_EMULATED_GPUS:-1}"
LD_LIBRARY_PATH="$folder" TMPDIR="$folder/tmp" RINGFLEET_REQUIRE_GPU=1 "$@"
