#!/usr/bin/env bash
# A cluster of the last release is upgraded member by member, under load.
#
#   xtask/verify/upgrade.sh
#
# Builds that release from the history of this repository, and needs network namespaces.
set -euo pipefail
cd "$(dirname "$0")/../.."
program=$(xtask/verify/build-release.sh bc951f5)
TRIPOD_CLUSTER_FROM="$program" \
    cargo test --workspace --all-features --locked --test=it a_rolling_upgrade -- --include-ignored --nocapture
