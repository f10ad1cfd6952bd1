#!/usr/bin/env bash
# A cluster of the first release that had one is upgraded member by member, under load.
#
#   xtask/verify/upgrade.sh
#
# Builds that release from the history of this repository, and needs network namespaces.
set -euo pipefail
release=bb1ed0f
cd "$(dirname "$0")/../.."
folder="$PWD/target/$release"
mkdir -p "$folder"
[[ -f "$folder/Cargo.toml" ]] || git archive "$release" | tar -x -C "$folder"
(cd "$folder" && cargo build --locked --package=tripod-cli --target-dir=target)
TRIPOD_CLUSTER_FROM="$folder/target/debug/tripod" \
    cargo test --workspace --all-features --locked --test=it a_rolling_upgrade -- --nocapture
