#!/usr/bin/env bash
# Checks Tripod on aarch64: under an emulated processor, and on an emulated machine whose pages have 16 KiB.
#
# Memory that goes back to the system takes along whatever shares its pages, so a program that assumes pages of 4 KiB
# returns zeroes on a Raspberry Pi 5 or an Apple machine. `cargo test` plays such kernels with a library; this is a real
# one. `cargo xtask verify` runs it.
#
#     xtask/verify/arm.sh
#
# Needs: cargo with the target aarch64-unknown-linux-gnu, gzip, and on Debian the packages gcc-aarch64-linux-gnu,
# qemu-user, qemu-system-arm and busybox-static. The kernel and the busybox of the machine are Debian packages for arm64,
# which are downloaded but not installed, from the mirror that this machine uses. $ARM_PACKAGES may name a folder that
# has them already. No privileges.
#
# With --probe it only says what is missing.
#
# Prints a line for each check, as arm-guest.sh finds it; exit code 1 if one failed. Takes some ten minutes after the
# build; the machine gets at most $DEADLINE_SECONDS (1800).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

DEADLINE_SECONDS="${DEADLINE_SECONDS:-1800}"
. xtask/verify/machine.sh

# What `tripod map` learns is nobody's.
export XDG_DATA_HOME="$folder" XDG_STATE_HOME="$folder"
target=aarch64-unknown-linux-gnu
libraries=/usr/aarch64-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc

# An apt of its own, which knows arm64 and backports, where Debian 12 has a kernel with such pages.
apt_for_arm() {
    local command="$1" state="$folder/apt"
    shift
    "$command" -o Dir::Etc::sourcelist="$state/sources.list" -o Dir::Etc::sourceparts=/dev/null \
        -o Dir::State::lists="$state/lists" -o Dir::Cache="$state/cache" \
        -o APT::Architecture=arm64 -o APT::Architectures=arm64 "$@"
}

download_packages() {
    local release mirror suite
    release="$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)"
    mirror="$(apt-get indextargets --format '$(SITE) $(RELEASE)' | sed -n "s/ $release\$//p" | head -n 1)"
    [[ -n "$mirror" ]] || fail "found no mirror of Debian; name a folder of packages in ARM_PACKAGES"
    mkdir -p "$folder"/apt/{lists,cache/archives}/partial "$folder/packages"
    for suite in "$release" "$release-backports"; do
        echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main"
    done >"$folder/apt/sources.list"
    apt_for_arm apt-get update -q
    kernel="$(apt_for_arm apt-cache depends linux-image-arm64-16k | sed -n 's/.*Depends: \(linux-image-\)/\1/p')"
    (cd "$folder/packages" && apt_for_arm apt-get download -q "$kernel" busybox-static)
}

# build ARGUMENT...: builds programs for the processor and prints their paths.
build() {
    cargo "$@" --target "$target" --locked --message-format=json-render-diagnostics |
        sed -n 's/.*"executable":"\([^"]*\)".*/\1/p'
}

make_image() {
    local image="$folder/image" package library
    mkdir -p "$image"/{dev,proc,sys,tmp,bin,lib}
    for package in "${ARM_PACKAGES:-$folder/packages}"/*.deb; do dpkg -x "$package" "$folder/unpacked"; done
    install -D "$(find "$folder/unpacked" -path '*/bin/busybox')" "$image/bin/busybox"
    busybox --list | while read -r name; do
        [[ "$name" == busybox ]] || ln -s busybox "$image/bin/$name"
    done
    for library in ld-linux-aarch64.so.1 libc.so.6 libm.so.6 libgcc_s.so.1; do
        install "$libraries/lib/$library" "$image/lib/$library"
    done
    aarch64-linux-gnu-strip -g -o "$image/bin/tripod" "$tripod"
    aarch64-linux-gnu-strip -g -o "$image/bin/memory-units" "$units"
    aarch64-linux-gnu-strip -g -o "$image/bin/memory-tests" "$tests"
    install xtask/verify/arm-guest.sh "$image/init"
    pack_image "$image"
}

for program in aarch64-linux-gnu-gcc qemu-aarch64 qemu-system-aarch64 busybox; do
    command -v "$program" >/dev/null || fail "$program is missing"
done
rustc --print target-libdir --target "$target" | xargs test -d || fail "run: rustup target add $target"
[[ "${1:-}" != --probe ]] || exit 0
[[ -n "${ARM_PACKAGES:-}" ]] || download_packages >&2
tripod="$(build build -p tripod-cli --bin tripod)"
units="$(build test --no-run -p tripod-memory --all-features --lib)"
tests="$(build test --no-run -p tripod-memory --all-features --test it | grep '/it-')"

echo "==> under an emulated processor"
# Not what asks the kernel about its process: that would hear of the emulator.
emulate() { (cd crates/tripod-memory && qemu-aarch64 -L "$libraries" "$@"); }
# emulate_tests PROGRAM FILTER...: runs the tests that the filters select. A filter that selects none is an error.
emulate_tests() {
    local names filter
    names="$(emulate "$1" --list)"
    for filter in "${@:2}"; do
        [[ "$names" == *"$filter"* ]] || fail "the filter $filter selects no test"
    done
    emulate "$@"
}
emulate_tests "$units" buffer:: heap:: protected:: sealed::cipher::tests::known sys::
emulate_tests "$tests" page_sizes::protected reserve:: spill:: zeroed::
seq 200 | emulate "$tripod" map -k --mem 200M 'seq {} 2000 | md5sum' >"$folder/map"
cmp "$folder/map" <(for first in $(seq 200); do seq "$first" 2000 | md5sum; done)
echo "ok memory and \`tripod map\`"

make_image
boot "$(find "$folder/unpacked/boot" -name 'vmlinuz-*')" ttyAMA0 qemu-system-aarch64 -machine virt
