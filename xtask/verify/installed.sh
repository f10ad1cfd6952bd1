#!/usr/bin/env bash
# Installs each package for this machine in a temporary folder, and runs the main job with it. Prints how long each
# installation takes.
#
#     xtask/verify/installed.sh FOLDER [--emulate]
#
# FOLDER is what `cargo xtask dist` has made. With --emulate, the Linux archive for the other processor runs under qemu.
# Needs uv, pipx and xz, but no Rust and no privileges. It also runs with the bash 3.2 of macOS.
set -euo pipefail

packages=$(cd "$1" && pwd)
# The path is short, because a socket is made below it.
folder=$(mktemp -d /tmp/tripod.XXXXXX)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
export XDG_DATA_HOME=$folder/data XDG_STATE_HOME=$folder/state TRIPOD_SHARE_DIR=$folder/share
processor=$(uname -m | sed s/arm64/aarch64/)
system=$(uname -s | sed 's/Darwin/macos/; s/Linux/linux/')
version=$(sed -n "s/.* tripod-\(.*\)-$processor-$system.tar.gz/\1/p" "$packages/SHA256SUMS")

for number in {10..39}; do
    seq "${number}000" >"$number.log"
    xz -9 -c "$number.log" | cksum
done >expected

# install_as NAME COMMAND...: runs the command that fills the new folder NAME.
install_as() {
    local TIMEFORMAT="$1: installed in %1R s"
    mkdir "$1"
    time "${@:2}"
}

# main_job COMMAND...: runs it with the program that this command starts.
main_job() {
    printf '%s\n' ./*.log | "$@" map -k -j 8 --mem 250M 'xz -9 -c {} | cksum' | diff - expected
}

# try FOLDER: tries the programs in it.
try() {
    main_job "$1/tripod"
    test "$("$1/tripod-share" echo ran)" = ran
}

install_as archive tar -C archive --strip-components=1 -xf "$packages/tripod-$version-$processor-$system.tar.gz"
try archive/bin

# A build that measures no memory would pass all of the above.
if archive/bin/tripod map --mem 50M "python3 -c 'import time; held = b\"x\" * 200000000; time.sleep(30)'" ::: once 2>said ||
    ! grep -q 'running alone' said; then
    cat said
    echo "a command has exceeded the budget unnoticed" >&2
    exit 1
fi

export UV_TOOL_DIR=$folder/uv/tools UV_TOOL_BIN_DIR=$folder/uv/bin UV_NO_CACHE=1
install_as uv uv tool install --quiet --no-index --find-links "$packages" "tripod-cli==$version"
try uv/bin

uv venv --quiet python
uv pip install --quiet --python python --no-index --find-links "$packages" "tripod-cli==$version" "tripod-tasks==$version"
python/bin/tripod work --help >/dev/null
python/bin/python -c 'import tripod.testing
app = tripod.App()
with tripod.testing.Queue(app):
    assert app.task(lambda number: number + 1).add(1).result() == 2'

export PIPX_HOME=$folder/pipx PIPX_BIN_DIR=$folder/pipx/bin PIPX_MAN_DIR=$folder/pipx/man
install_as pipx pipx install --quiet "$packages/tripod_cli-$version"-*"$system"*"$(uname -m)".whl
try pipx/bin

if [[ $system == linux ]] && command -v dpkg >/dev/null; then
    install_as deb dpkg --root="$folder/deb" --log=/dev/null --force-not-root --force-bad-path \
        --install "$packages/tripod_${version}_$(dpkg --print-architecture).deb"
    try deb/usr/bin
fi

if [[ ${2:-} == --emulate ]]; then
    other=$([[ $processor == x86_64 ]] && echo aarch64 || echo x86_64)
    install_as "$other" tar -C "$other" --strip-components=1 -xf "$packages/tripod-$version-$other-linux.tar.gz"
    main_job "qemu-$other" "$other/bin/tripod"
fi
