# Builds the manual with the Python reference, and publishes that of `main` on GitHub Pages. A pull request only builds it.
name: Site

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: site-${{ github.ref }}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: pip install -r docs/site/requirements.txt
      - run: docs/site/build.py "$RUNNER_TEMP/site" --revision "$GITHUB_SHA"
      - uses: actions/upload-pages-artifact@v3
        with:
          path: ${{ runner.temp }}/site/html

  publish:
    if: github.ref == 'refs/heads/main'
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@v4
