#!/usr/bin/env bash
# Runs the tests that are marked `#[ignore = "slow"]`, and no other ignored test: those need Slurm or the like.
#
#     xtask/verify/slow-tests.sh --workspace --all-features --
#
# The arguments are those of `cargo test`, and must contain `--`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# The first function after each mark. Other attributes may stand between them.
names=$(find crates dashboard program support -name '*.rs' -exec sed -n '/^ *#\[ignore = "slow"\]/,/fn /s/.*fn \([a-z0-9_]*\).*/\1/p' {} +)
[[ -n $names ]] || { echo "found no slow tests" >&2; exit 1; }
# shellcheck disable=SC2086 # Each name is an argument.
exec cargo test "$@" --ignored $names
