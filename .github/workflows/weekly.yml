# These checks can find something new while the code stays the same.
name: Weekly

on:
  schedule:
    - cron: "23 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  weekly:
    strategy:
      fail-fast: false
      matrix:
        command: [make vuln, make fuzz FUZZTIME=60s]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable # the oldest supported Go lacks later security fixes, which make vuln would report
          cache-dependency-path: "**/go.sum"
      - run: ${{ matrix.command }}
      - name: Keep the input that failed
        if: failure() && contains(matrix.command, 'fuzz')
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz"

  fault-matrix:
    strategy:
      fail-fast: false
      matrix:
        server: [redis-8.8, valkey-9.1, redis-8.8+threads]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.work
          cache-dependency-path: "**/go.sum"
      - uses: mamba-org/setup-micromamba@v3
      - run: sudo make servers
      - run: make fault-matrix ARGS=${{ matrix.server }}
        shell: bash -el {0} # the login shell has micromamba in its PATH
