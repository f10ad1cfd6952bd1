#!/usr/bin/env bash
# Compares the public API of the libraries with that of a release. Both are built without a lock file, as users build them.
#
#     xtask/verify/released-library.sh COMMIT
#
# Needs cargo-semver-checks.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

release=$(mktemp -d)
trap 'rm -rf "$release"' EXIT
git archive "$1" | tar -x -C "$release"

# bb1ed0f pins `openraft` but not its runtime, and does not compile with later versions of that.
if [[ $1 == bb1ed0f* ]]; then
    printf '[dependencies.%s]\nversion = "=0.10.0-alpha.37"\n' openraft-rt openraft-rt-tokio \
        >>"$release/crates/tripod-queue/Cargo.toml"
fi

cargo semver-checks --baseline-root "$release" --release-type minor --package=tripod{,-memory,-metrics,-queue,-scheduler}
