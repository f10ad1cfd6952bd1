#!/usr/bin/env bash
# Builds the program of an earlier release from the history of this repository, and prints its path.
#
#   xtask/verify/build-release.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/../.."
releases="$PWD/target/releases"
program="$releases/$1/tripod"
if [[ ! -x "$program" ]]; then
    # The releases share one build folder, so their dependencies are built once. New times make cargo build the rest anew.
    rm -rf "$releases/source"
    mkdir -p "$releases/source" "$releases/$1"
    git archive "$1" | tar --extract --touch --directory "$releases/source"
    (cd "$releases/source" && cargo build --locked --package=tripod-cli --bin=tripod --target-dir=../build >&2)
    cp "$releases/build/debug/tripod" "$program"
fi
echo "$program"
