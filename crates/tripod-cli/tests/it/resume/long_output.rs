//! Output that is too long for memory goes through a file, which the log takes over or copies.

use super::shell;
use crate::harness::{can_mount, lacks_linux};

/// `long` has 2.7 MB, and the temporary files are on the file system of the log.
const SETUP: &str = r#"seq 400000 >long; mkdir tmp; export TMPDIR=$PWD/tmp
    run() { map "$@" 'echo ran >>ran; cat {}; cat {} >&2' ::: long; }
    check() { run "$@" >out 2>err; cmp out long; tail -n 400000 err | cmp - long; }
"#;

#[test]
fn the_log_takes_over_the_temporary_file() {
    if lacks_linux() {
        return;
    }
    // The command ends after its output has gone to a file, because a pipe holds less than half of
    // that output.
    let script = r#"map --resume 'cat {} {}; for file in /proc/$PPID/fd/*; do
            case $(readlink $file) in $TMPDIR/*) stat -Lc %i $file >inode; esac; done' ::: long >/dev/null 2>&1
        saved=.tripod/runs/1/output/1.stdout; cat long long | cmp - $saved
        [ $(stat -c %i $saved) = "$(cat inode)" ] && stat -c '%a %h' $saved; ls -A tmp"#;
    assert_eq!(shell(&format!("{SETUP}{script}")), "600 1\n");
}

#[test]
fn it_reaches_pipes_and_files_in_order() {
    let script = r#"twice() { echo before; map "$@" cat ::: long long; echo after; }
        { echo before; cat long long; echo after; } >expected
        twice | cmp - expected; twice --log log >/dev/null; twice --log log --resume 2>/dev/null | cmp - expected; twice --no-log | cmp - expected
        twice >out; cmp out expected; twice >>out; cat expected expected | cmp - out
        map --tag cat ::: long | cut -f2 | cmp - long
        map cat ::: long long | head -n 1; echo ${PIPESTATUS[0]}"#;
    assert_eq!(shell(&format!("{SETUP}{script}")), "1\n141\n");
}

#[test]
fn a_resumed_run_prints_it_without_running_the_command() {
    let script = "check --resume; check --resume; cat ran";
    assert_eq!(shell(&format!("{SETUP}{script}")), "ran\n");
}

#[test]
fn a_log_on_another_file_system_gets_a_copy() {
    if !can_mount("mount -t tmpfs none /tmp") {
        return;
    }
    let script = "export -f map tripod run check
        unshare -rm bash -c 'mount -t tmpfs none tmp; check --resume; check --resume'; cat ran";
    assert_eq!(shell(&format!("{SETUP}{script}")), "ran\n");
}

#[test]
fn a_retry_replaces_the_output_of_the_failed_attempt() {
    let script = "map --log log --retries 1 '[ -e tried ] && exec cat {}; : >tried; cat {} {}; cat {} >&2; false' ::: long |
            cmp - long
        cmp log/output/1.stdout long; ls log/output";
    assert_eq!(shell(&format!("{SETUP}{script}")), "1.stdout\n");
}

#[test]
fn a_killed_run_leaves_no_file() {
    let script = "map 'cat {} {}; kill -9 $PPID' ::: long 2>/dev/null; find tmp .tripod/runs/1/output -type f";
    assert_eq!(shell(&format!("{SETUP}{script}")), "");
}
