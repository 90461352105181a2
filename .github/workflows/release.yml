# A tag vVERSION builds and checks the release files, publishes the crates, and drafts a release. Started by hand, it publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  files:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: rustup update stable
      - name: The tag is the version
        if: github.event_name == 'push'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # The container fixes the glibc that the files need, whatever the runner has.
      - run: docker build -f deploy/release/Dockerfile --output "$RUNNER_TEMP/release" .
      - name: Free the build's disk space
        run: docker builder prune --all --force
      - run: deploy/release/check.sh "$RUNNER_TEMP/release"
      # Cargo orders the crates by their dependencies, and builds each from its archive.
      - run: cargo publish --workspace --locked --dry-run
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: ${{ runner.temp }}/release

  publish:
    if: github.event_name == 'push'
    needs: files
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: ${{ runner.temp }}/release
      - run: rustup update stable
      # Both steps can be run again, as they must be if rate limits outlast the job's six hours.
      - run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1 || gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file CHANGELOG.md
          gh release upload --clobber "$GITHUB_REF_NAME" "$RUNNER_TEMP"/release/*
        env:
          GH_TOKEN: ${{ github.token }}
      - run: deploy/release/publish.py --locked --no-verify
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
