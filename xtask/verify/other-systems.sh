#!/usr/bin/env bash
# Builds the libraries for the systems that cannot run here: it links the examples for macOS, lints for
# FreeBSD, and lints the metrics and their history for WebAssembly.
#
#     xtask/verify/other-systems.sh [--probe]
#
# Needs rustup, and `pip install cargo-zigbuild ziglang`. It needs no SDK of Apple.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

cargo-zigbuild --version
[[ ${1:-} != --probe ]] || exit 0
rustup target add aarch64-apple-darwin x86_64-unknown-freebsd wasm32-unknown-unknown wasm32-wasip1

cargo clippy --locked -p tripod-metrics -p tripod-history --features tripod-metrics/history \
    --target wasm32-unknown-unknown --target wasm32-wasip1 -- -D warnings
cargo clippy --locked -p tripod --features process,protected \
    --target x86_64-unknown-freebsd --target aarch64-apple-darwin -- -D warnings
# The features `process` and `promql` link frameworks of the SDK.
cargo zigbuild --locked -p tripod --features protected,sealed --examples --target aarch64-apple-darwin
