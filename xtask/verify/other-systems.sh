#!/usr/bin/env bash
# Lints the libraries for the systems that CI leaves out: FreeBSD, and WebAssembly for the metrics and their history.
#
#     xtask/verify/other-systems.sh [--probe]
#
# Needs rustup. Features that need a C compiler for those systems are left out.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

rustup --version
[[ ${1:-} != --probe ]] || exit 0
rustup target add x86_64-unknown-freebsd wasm32-unknown-unknown

cargo clippy --locked -p tripod-metrics -p tripod-history --features tripod-metrics/history \
    --target wasm32-unknown-unknown -- -D warnings
cargo clippy --locked -p tripod --features process,protected --target x86_64-unknown-freebsd -- -D warnings
