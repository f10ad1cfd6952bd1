#!/usr/bin/env bash
# Compares the public API of the libraries with that of a release. Both are built without a lock file, as users build them.
#
#     xtask/verify/released-library.sh COMMIT
#
# Needs cargo-semver-checks.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

. xtask/verify/machine.sh

git archive "$1" | tar -x -C "$folder"

# bb1ed0f pins `openraft` but not its runtime, and does not compile with later versions of that.
if [[ $1 == bb1ed0f* ]]; then
    printf '[dependencies.%s]\nversion = "=0.10.0-alpha.37"\n' openraft-rt openraft-rt-tokio \
        >>"$folder/crates/tripod-queue/Cargo.toml"
fi

# Otherwise each crate of each release gets a build folder of its own, and builds all its dependencies again.
CARGO_BUILD_BUILD_DIR=$(target_folder)/semver-checks/build
export CARGO_BUILD_BUILD_DIR
cargo semver-checks --baseline-root "$folder" --release-type minor --package=tripod{,-memory,-metrics,-queue,-scheduler}
