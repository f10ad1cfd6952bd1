# The long checks that need only Linux. They run every night, and a release waits for them.
name: Long checks

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  slow-tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:bookworm
      # Tests make namespaces, and need a first process that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run verify slow-tests

  checks:
    strategy:
      fail-fast: false
      matrix:
        # The models include the tests with loom.
        checks:
          - models
          - miri
          - sanitizer
          - proofs
          - simulated-clusters
          # No other job compiles the workspaces beside the main one.
          - bench-lints heap-bench scaling-bench datafusion
    # Its Python is the one that the proofs need.
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - if: matrix.checks == 'miri' || matrix.checks == 'sanitizer'
        run: rustup toolchain install nightly --profile minimal --component miri,rust-src
      - run: cargo xtask verify ${{ matrix.checks }}
