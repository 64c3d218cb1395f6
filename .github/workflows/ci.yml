name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    strategy:
      fail-fast: false
      matrix:
        command: [.ci/run, make portability]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility checks build earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.work
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: ${{ matrix.command }}

  # The repetitions and full sizes that .ci/run leaves out.
  long:
    strategy:
      fail-fast: false
      matrix:
        target: [matrix, managed, volume, chaos, compat, test-bench, test-long RACE=all]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      FULLDUPLEX_REQUIRE_SERVERS: "1"
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.work
          cache-dependency-path: "**/go.sum"
      - uses: mamba-org/setup-micromamba@v3
      - run: sudo make servers
      - run: make ${{ matrix.target }}
        shell: bash -el {0} # the login shell has micromamba in its PATH
