#!/usr/bin/env bash
# Lints what CI leaves out: the program, the libraries and their tests for macOS and FreeBSD, the library for Windows, and
# the metrics and their history for WebAssembly. The check `packages` links for macOS.
#
#     xtask/verify/other-systems.sh [--probe]
#
# Needs rustup, and `pip install -r xtask/requirements.txt`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

rustup --version
cargo-zigbuild --version
[[ ${1:-} != --probe ]] || exit 0
rustup target add aarch64-apple-darwin x86_64-unknown-freebsd wasm32-unknown-unknown x86_64-pc-windows-gnu

cargo clippy --locked -p tripod --features protected,remote --target x86_64-pc-windows-gnu -- -D warnings
cargo clippy --locked -p tripod-metrics -p tripod-history --features tripod-metrics/history \
    --target wasm32-unknown-unknown -- -D warnings
for target in aarch64-apple-darwin x86_64-unknown-freebsd; do
    cargo-zigbuild clippy --locked --package=tripod-{cli,machine,runner,share} --bins --tests \
        --target $target --keep-going -- -D warnings
    cargo-zigbuild clippy --locked --package=tripod{,-os,-history,-metrics,-memory,-model,-scheduler,-queue} --all-features --tests \
        --target $target --keep-going -- -D warnings
done

# What `process/freebsd.rs` assumes, by the headers of FreeBSD that come with zig.
cargo-zigbuild zig cc -- -target x86_64-freebsd -x c -S -o "$(mktemp -d)/layout.s" - <<'END'
#include <stddef.h>
#include <sys/param.h>
#include <sys/user.h>
#include <sys/selinfo.h>
#include <sys/pipe.h>
#define AT(field, offset) _Static_assert(offsetof(struct kinfo_file, field) == offset, #field)
AT(kf_type, 4); AT(kf_fd, 8); AT(kf_flags, 16);
AT(kf_un.kf_file.kf_file_type, 32); AT(kf_un.kf_file.kf_file_fsid, 288); AT(kf_un.kf_file.kf_file_fileid, 304);
AT(kf_un.kf_pipe.kf_pipe_addr, 304); AT(kf_un.kf_pipe.kf_pipe_peer, 312); AT(kf_un.kf_pipe.kf_pipe_buffer_cnt, 320);
_Static_assert(offsetof(struct pipepair, pp_rpipe) == 0, "the reading end comes first");
END
