#!/usr/bin/env bash
# Checks control groups as ordinary users meet them: in an emulated Debian with systemd, version 2 and swap.
#
#     xtask/verify/guest.sh [--probe] [TEST...]
#
# The tests are in guest/checks.py; a TEST is a part of a name. Variables:
#
#     SUITES   the releases of Debian (bookworm trixie)
#     ROUNDS   the rounds of commands that want three times the budget (100)
#     TRIPOD   the binary, with all features (a release build of this checkout)
#     IMAGES   where the machines are kept between runs (guests in cargo's build folder)
#
# Needs the Debian packages qemu-system-x86, mmdebstrap, genext2fs and e2fsprogs, and uidmap unless run as root. The
# machines have no network, and need no KVM. A release takes about 25 minutes on two processors.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
PATH=$PATH:/usr/sbin:/sbin

. xtask/verify/machine.sh

# What the checks run. An image with other tools is made anew.
tools=sudo,procps,python3,jq,zstd

# make_image SUITE FOLDER: a system with the users ann and ben, which runs the program on its second disk at boot.
make_image() {
    local packages=linux-image-cloud-amd64,systemd-sysv,udev,dbus,dbus-user-session,libpam-systemd,login,passwd,mount
    local mirror
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    mkdir -p "$2"
    mmdebstrap --quiet --variant=essential --architectures=amd64 --format=ext2 --include="$packages,$tools" \
        --essential-hook='mkdir -p "$1/etc/initramfs-tools/conf.d"' \
        --essential-hook='printf "MODULES=list\nRESUME=none\n" >"$1/etc/initramfs-tools/conf.d/small"' \
        --customize-hook='upload xtask/verify/guest/checks.service /etc/systemd/system/checks.service' \
        --customize-hook='upload xtask/verify/guest/prepare.sh /prepare.sh' --customize-hook='chroot "$1" sh /prepare.sh' \
        --customize-hook="download /kernel $2/kernel" --customize-hook="download /initrd $2/initrd" \
        "$1" "$2/new.img" "${mirror:?apt knows no mirror of Debian}"
    # The exit code 1 means that something was corrected.
    e2fsck -fy "$2/new.img" >/dev/null || (($? == 1))
    resize2fs "$2/new.img" 4G
    mv "$2/new.img" "$2/root.img"
    echo "$tools" >"$2/tools"
}

# run_checks FOLDER TEST...: boots the machine, and prints its results as they come. Its disks are not changed.
run_checks() {
    local image=$1
    shift
    echo "ROUNDS=${ROUNDS:-100} exec python3 -u /usr/local/bin/checks.py ${*/#/-k }" >"$folder/files/start"
    tar -C "$folder/files" -cf "$folder/files.tar" .
    timeout --foreground "${DEADLINE_SECONDS:-7200}" qemu-system-x86_64 -accel tcg,thread=multi -smp 2 -m 1536 \
        -nodefaults -nic none -display none -no-reboot -kernel "$image/kernel" -initrd "$image/initrd" \
        -append "root=/dev/vda rootfstype=ext4 rw console=ttyS0 quiet panic=-1 mitigations=off systemd.unit=checks.service" \
        -drive "file=$image/root.img,format=raw,if=virtio,snapshot=on" -drive "file=$folder/files.tar,format=raw,if=virtio" \
        -serial "file:$image/console.log" -serial stdio </dev/null | sed -u 's,\r,,' | tee "$folder/results"
    grep -q '^Ran [1-9]' "$folder/results" || fail "no check has run; the console is in $image/console.log"
    [[ $(tail -n 1 "$folder/results") == OK ]] || fail "checks have failed; the console is in $image/console.log"
}

for program in qemu-system-x86_64 mmdebstrap genext2fs resize2fs; do
    command -v $program >/dev/null || fail "$program is missing"
done
[[ ${1:-} != --probe ]] || exit 0
[[ -n ${TRIPOD:-} ]] || cargo build --release --locked
mkdir "$folder/files"
install -s "${TRIPOD:-$(target_folder)/release/tripod}" "$folder/files/tripod"
install xtask/verify/guest/{checks.py,allocate,desktop} docs/guide/tripod.service "$folder/files"
mkdir -p "$folder/files/xtask/verify"
cp -rL xtask/verify/real_programs "$folder/files/xtask/verify"
cp -rL bench/mixed "$folder/files"
for suite in ${SUITES:-bookworm trixie}; do
    image=${IMAGES:-$(target_folder)/guests}/$suite
    grep -qsx "$tools" "$image/tools" || make_image "$suite" "$image" >&2
    echo "Debian $suite"
    run_checks "$image" "$@"
done
