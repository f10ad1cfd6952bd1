# The tests of the command on macOS and FreeBSD. A release does not wait for them.
name: Other systems

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The shells and make remain Apple's.
      - run: brew install coreutils flock parallel
      - run: .ci/other-systems

  freebsd:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: vmactions/freebsd-vm@v1
        with:
          usesh: true
          copyback: false
          prepare: |
            set -e
            pkg install -y bash curl flock git gmake jq parallel perl5 python3
            curl --proto '=https' -sSf https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          run: |
            set -e
            mount -t fdescfs fdescfs /dev/fd
            . "$HOME/.cargo/env"
            rustup toolchain install
            .ci/other-systems
