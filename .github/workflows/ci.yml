name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # As a new contributor runs it: not root, and with nothing installed.
  core:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        postgresql: [embedded, docker]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: make test PG=${{ matrix.postgresql }}

  all:
    runs-on: ubuntu-latest
    timeout-minutes: 150
    container:
      image: python:3.15-bookworm
      options: --init # the tests kill processes, and something must reap their children
    strategy:
      fail-fast: false
      matrix:
        postgresql: [15, 18]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades install earlier releases from the history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # make lint compares the revision with that of the upstream branch.
      - if: github.event_name == 'pull_request'
        run: git switch --create pull-request && git branch --set-upstream-to "origin/$GITHUB_BASE_REF"
      - uses: actions/setup-go@v5
        with:
          go-version-file: bench/contenders/go/go.mod
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          micromamba create --yes --prefix /opt/tools --channel conda-forge openjdk=25 maven rust
          echo /opt/tools/bin >>"$GITHUB_PATH"
      - run: bash .ci/run && make --keep-going test-thorough test-last-release
        env:
          PG: ${{ matrix.postgresql }}
