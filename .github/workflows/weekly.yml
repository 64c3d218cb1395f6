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
