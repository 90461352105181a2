# Runs the full tier every night, one job per part, also the parts that have passed: seeds and outside packages change.
# The parts that need Kubernetes or a GPU are reported as not run.
name: Full tier

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: full-tier-${{ github.ref }}

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - id: list
        run: |
          sudo env "PATH=$PATH" .ci/run --list | tee parts.txt
          echo "parts=$(grep -v : parts.txt | jq -Rsc 'split("\n")[:-1]')" >>"$GITHUB_OUTPUT"
          sed -n 's/^\(.*: needs .*\)/- Not run: \1/p' parts.txt >>"$GITHUB_STEP_SUMMARY"

  run:
    name: ${{ matrix.part }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    env:
      PART: ${{ matrix.part }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds a released commit.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version-file: ctl/console/package.json
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: "25"
      # The runner's default compiler does not know C23.
      - run: sudo ln -sf /usr/bin/gcc-14 /usr/local/bin/cc && sudo ln -sf /usr/bin/g++-14 /usr/local/bin/c++
      - run: rustup update stable
      # The binaries of the old releases.
      - if: matrix.part == 'upgrade'
        uses: actions/cache@v4
        with:
          path: target/releases
          key: releases-${{ hashFiles('.ci/parts.sh') }}
          restore-keys: releases-
      - if: matrix.part != 'faults'
        run: .ci/run --again "$PART"
      - if: matrix.part == 'faults'
        run: sudo --preserve-env env "PATH=$PATH" .ci/run --again "$PART"
