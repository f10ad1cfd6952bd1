#!/usr/bin/env bash
# Builds the tests of the libraries for Windows, and runs them under Wine.
#
#     xtask/verify/wine.sh [--probe] [ARGUMENT OF THE TESTS...]
#
# Needs cargo with the target x86_64-pc-windows-gnu, and the Debian packages wine, wine64 and gcc-mingw-w64-x86-64-win32.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

. xtask/verify/machine.sh

for program in wine x86_64-w64-mingw32-gcc; do
    command -v $program >/dev/null || fail "$program is missing"
done
[[ ${1:-} != --probe ]] || exit 0

WINEPREFIX=$(target_folder)/wine
export WINEPREFIX WINEDEBUG=-all WINEDLLOVERRIDES=mscoree,mshtml= CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine
mkdir -p "$WINEPREFIX"
wine cmd /c exit

# Wine 8 lacks the source of random numbers that Rust's standard library uses.
library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
[[ -e $library ]] || x86_64-w64-mingw32-gcc -shared -x c - -ladvapi32 -o "$library" <<'END'
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(BYTE *out, SIZE_T count) {
    return count <= MAXDWORD && RtlGenRandom(out, count);
}
END

cargo xtask libraries --target x86_64-pc-windows-gnu -- "$@"
xtask/verify/slow-tests.sh --locked --all-features --tests --target x86_64-pc-windows-gnu \
    --package=tripod-{history,frames,metrics,memory,scheduler,queue} -- "$@"

# Each start of Wine's server is a boot.
boot() {
    wineserver --kill || true
    wineserver --wait
    cargo test --locked -p tripod-os --target x86_64-pc-windows-gnu -- --nocapture the_boot_keeps | grep -oE 'boot [0-9a-f]{32}'
}
first=$(boot)
second=$(boot)
[[ $first != "$second" ]] || fail "two boots have the same ID"
