#!/usr/bin/env bash
# Runs README's test command with only the programs of a minimal Debian, and those that README names. A test that needs
# another program has to report a skip instead of failing.
#
#     xtask/verify/bare-system.sh [--probe]
#
# Needs dpkg. Run it as an ordinary user to check as well that no test needs root.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

. xtask/verify/machine.sh

command -v dpkg-query >/dev/null || fail "dpkg is missing"
[[ ${1:-} != --probe ]] || exit 0

# A test hides /tmp, so the links cannot be there.
programs=$(target_folder)/bare-system
rm -rf "$programs"
mkdir -p "$programs"
dpkg-query --show --showformat='${binary:Package} ${db:Status-Status} ${Priority}\n' | sed -n 's/ installed required$//p' |
    xargs dpkg --listfiles | grep -E '^(/usr)?/bin/.' | xargs ln -sf -t "$programs"
for program in ar as awk cargo cc ld rustc rustdoc which xz; do
    ln -sf "$(command -v $program)" "$programs"
done

# Skips are the right result here.
env -u CI -u TRIPOD_SKIPS PATH="$programs" cargo test --workspace --all-features --locked --no-fail-fast
