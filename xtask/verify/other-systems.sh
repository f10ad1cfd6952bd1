#!/usr/bin/env bash
# Lints the libraries for the systems that CI leaves out: FreeBSD, and WebAssembly for the metrics and their history.
# Then lints the program and the tests of the libraries for macOS. The check `packages` links for it.
#
#     xtask/verify/other-systems.sh [--probe]
#
# Needs rustup, and `pip install -r xtask/requirements.txt`. Features that need a C compiler for FreeBSD are left out.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

rustup --version
cargo-zigbuild --version
[[ ${1:-} != --probe ]] || exit 0
rustup target add aarch64-apple-darwin x86_64-unknown-freebsd wasm32-unknown-unknown

cargo clippy --locked -p tripod-metrics -p tripod-history --features tripod-metrics/history \
    --target wasm32-unknown-unknown -- -D warnings
cargo clippy --locked -p tripod --features process,protected --target x86_64-unknown-freebsd -- -D warnings
cargo-zigbuild clippy --locked -p tripod-cli --target aarch64-apple-darwin -- -D warnings
cargo-zigbuild clippy --locked --package=tripod{,-os,-history,-metrics,-memory,-model,-scheduler,-queue} --all-features --tests \
    --target aarch64-apple-darwin -- -D warnings
