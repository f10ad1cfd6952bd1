#!/usr/bin/env bash
# Lints the libraries for the systems that CI leaves out: FreeBSD, and WebAssembly for the metrics and their history.
# Then links the program for macOS.
#
#     xtask/verify/other-systems.sh [--probe]
#
# Needs rustup, and `pip install ziglang cargo-zigbuild`. Features that need a C compiler for FreeBSD are left out.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

rustup --version
cargo-zigbuild --version
[[ ${1:-} != --probe ]] || exit 0
rustup target add aarch64-apple-darwin x86_64-unknown-freebsd wasm32-unknown-unknown

cargo clippy --locked -p tripod-metrics -p tripod-history --features tripod-metrics/history \
    --target wasm32-unknown-unknown -- -D warnings
cargo clippy --locked -p tripod --features process,protected --target x86_64-unknown-freebsd -- -D warnings
cargo clippy --locked -p tripod-os --all-features --target aarch64-apple-darwin -- -D warnings
cargo zigbuild --locked -p tripod-cli --target aarch64-apple-darwin
