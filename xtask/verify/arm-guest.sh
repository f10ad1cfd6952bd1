#!/bin/sh
# The checks of arm.sh: the first process of the emulated machine, which it switches off.

main() {
    export PATH=/bin NO_COLOR=1 TMPDIR=/tmp HOME=/tmp LD_LIBRARY_PATH=/lib
    mount -t proc none /proc
    mount -t sysfs none /sys
    mount -t devtmpfs none /dev
    mount -t tmpfs none /tmp
    ip link set lo up
    echo "note kernel: $(uname -r)"
    cd /tmp || exit
    check "pages have 16 KiB" grep -q '^KernelPageSize: *16 kB' /proc/self/smaps
    # Those that hold for pages of any size; others count pages of 4 KiB.
    check "tests of memory" tests_pass memory-tests \
        page_sizes::buffers page_sizes::protected zeroed:: residency::managers \
        residency::a_burst
    check "unit tests of memory" tests_pass memory-units \
        engine::housekeeping:: protected::store sealed::secret:: sys::
    check "output of 200 commands" outputs_are_whole
    check "tasks outlive their server" tasks_outlive_their_server
    echo "end of checks"
    poweroff -f
}

# tests_pass PROGRAM FILTER...: runs the tests that the filters select. A filter that selects none is an error.
tests_pass() {
    program=$1
    shift
    "$program" --list >names || return
    for filter; do
        grep -qF "$filter" names || { echo "the filter $filter selects no test"; return 1; }
    done
    "$program" -q --test-threads=2 "$@"
}

# check NAME COMMAND...
check() {
    name=$1
    shift
    if "$@" >out 2>&1; then echo "ok $name"; else echo "FAIL $name"; tail -n 60 out; fi
}

# Outputs of all sizes are held in memory side by side, while others are given back.
outputs_are_whole() {
    seq 200 | tripod map -k --mem 200M -j 8 'seq {} 200 9999' >mapped || return
    for first in $(seq 200); do seq "$first" 200 9999; done | cmp - mapped
}

tasks_outlive_their_server() {
    export TRIPOD_URL=unix:/tmp/socket
    serve
    tripod add --wait 'seq 5000 >first; echo done' || return
    tripod add --json-payload '{"still": "here"}' || return
    kill -9 "$server" "$(cat "/proc/$server/task/$server/children")"
    serve
    tripod ls && tripod show 2 | grep -q here && seq 5000 | cmp - first && kill "$server"
}

serve() {
    tripod serve tasks --listen 127.0.0.1:0 --socket /tmp/socket >log 2>&1 &
    server=$!
    rounds=0
    until tripod queues >queues 2>&1; do
        rounds=$((rounds + 1))
        [ "$rounds" -lt 300 ] || { cat log queues; return 1; }
        sleep 0.2
    done
}

main
