//! Only complete data replace a file, and only a verified file reaches a pipe.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use super::{command, names, shell};
use crate::harness::{TestDir, assert_shell_session, can_mount, kill, stderr, stdout, wait};

/// A directory with keys, and a `backup` that holds `good`.
fn with_backup() -> TestDir {
    let dir = TestDir::new();
    let made = shell(&dir, "tripod key generate && echo good | tripod seal -o backup");
    assert!(made.status.success(), "{}", stderr(&made));
    dir
}

/// Runs a script beside the backup, and returns both its streams.
fn session(script: &str) -> String {
    stdout(&shell(&with_backup(), &format!("exec 2>&1\n{script}")))
}

#[test]
fn a_command_replaces_a_backup_only_if_it_succeeds() {
    assert_shell_session!(session, @r"
    $ tripod seal -o backup -- sh -c 'seq 90000; echo lost >&2; exit 3'; echo $?
    lost
    tripod: sh has failed (exit status: 3), so its output is not sealed
    1
    $ tripod seal -o backup --force -- sh -c 'seq 9; kill -KILL $$'; echo $?
    tripod: sh has failed (signal: 9 (SIGKILL)), so its output is not sealed
    1
    $ tripod seal -o backup -- sh -c 'seq 9; exec >&-; sleep 0.1; exit 1'; echo $?
    tripod: sh has failed (exit status: 1), so its output is not sealed
    1
    $ tripod seal -o backup -- ./missing; echo $?
    tripod: cannot run ./missing: No such file or directory (os error 2)
    2
    $ tripod seal -o new -- false 2> /dev/null; ls -A; tripod open backup
    backup
    good

    # A pipe replaces no file through the command either.
    $ false | tripod seal -o backup -- gzip
    tripod: gzip reads from a pipe, which does not tell whether its data is complete, so no file is replaced; run the whole pipeline, as in `-- bash -o pipefail -c 'dump | gzip'`, or add --force
    $ bash -c 'tripod seal -o backup -- tar cz -T <(false)' 2> /dev/null; echo $?
    2
    $ ls | tripod seal -o backup -- tar cz -T /dev/stdin 2> /dev/null; echo $?; tripod open backup
    2
    good
    $ echo unread | tripod seal -o backup -- echo fine; tripod open backup
    fine
    $ echo better | tripod seal -o backup --force -- cat; ls -A; tripod open backup
    backup
    better
    ");
}

#[test]
fn a_command_does_not_start_without_a_place_for_its_output() {
    assert_shell_session!(session, @r"
    $ tripod seal -o nowhere/backup -- touch ran; ls
    tripod: cannot write nowhere/backup: No such file or directory (os error 2)
    backup
    $ tripod seal backup -- touch ran 2>&1 | head -n 1; ls
    error: the argument '[FILE]' cannot be used with '[COMMAND]...'
    backup
    ");
}

#[test]
fn what_a_failed_command_has_sent_to_a_pipe_does_not_open() {
    assert_shell_session!(session, @r"
    $ tripod seal -- sh -c 'seq 90000; exit 1' > sent 2> /dev/null; tripod open sent; echo $?
    tripod: sent: the sealed file is cut short
    1
    ");
}

#[test]
fn a_command_is_judged_although_the_caller_ignores_its_children() {
    if tripod_testing::is_installed("bash") {
        let line = "bash -c \"trap '' CHLD; exec tripod seal -o backup -- echo better\"";
        assert_eq!(session(&format!("{line}; tripod open backup")), "better\n");
    }
}

#[test]
fn ctrl_c_leaves_the_backup_although_the_command_exits_with_0() {
    let dir = with_backup();
    let dump = "trap 'exit 0' INT; echo half; echo begun >&2; while :; do sleep 0.01; done";
    let mut seal = command(&dir, &["seal", "-o", "backup", "--", "sh", "-c", dump]);
    let mut child = seal.process_group(0).stderr(Stdio::piped()).spawn().unwrap();
    BufReader::new(child.stderr.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    assert!(kill("-INT", -i64::from(child.id())));
    // This also waits for the command, which holds standard error.
    assert!(!wait(child).status.success());
    assert_eq!(names(&dir), ["backup"]);
    assert_eq!(stdout(&shell(&dir, "tripod open backup")), "good\n");
}

#[test]
fn a_full_disk_leaves_the_backup_and_ends_the_command() {
    if !can_mount("mount -t tmpfs none /tmp") {
        return;
    }
    let script = "mount -t tmpfs -o size=256k none disk; cp backup disk; cd disk
        tripod seal -o backup -- head -c 9000000 /dev/zero 2> ../said; echo $?; ls -A; tripod open backup";
    assert_eq!(
        session(&format!("mkdir disk; unshare -rm sh -c '{script}'; cat said")),
        "2\nbackup\ngood\ntripod: cannot write backup: No space left on device (os error 28)\n"
    );
}

#[test]
fn a_stream_replaces_no_file_and_stays_unread() {
    assert_shell_session!(session, @r"
    $ echo unread | { tripod seal -o backup; echo $?; cat; }
    tripod: backup exists, and a pipe does not tell whether its data is complete; write `tripod seal -o backup -- COMMAND`, or add --force
    2
    unread
    $ mkfifo pipe; echo text > plain; : > empty
    $ for input in - /dev/stdin /dev/fd/3 /dev/null pipe; do echo x | tripod seal $input -o backup 3<&0 2>&1 | grep -c exists; done | xargs
    1 1 1 1 1
    $ for output in plain empty; do echo x | tripod seal -o $output 2>&1 | grep -c exists; done | xargs
    1 1
    $ tripod open backup; cat plain empty
    good
    text

    # A file that appears meanwhile stays as well. The data fill the pipe, so Tripod has begun.
    $ { seq 90000; echo first > new; } | tripod seal -o new; cat new
    tripod: cannot write new: File exists (os error 17)
    first
    $ echo forced | tripod seal --force -o backup; tripod open backup
    forced
    ");
}

#[test]
fn a_regular_file_replaces_a_file_under_any_name() {
    assert_shell_session!(session, @r"
    $ echo 1 > data; tripod seal data -o backup; tripod open backup
    1
    $ echo 2 > data; tripod seal -o backup < data; tripod open backup
    2
    $ echo 3 > data; tripod seal /dev/fd/3 -o backup 3< data; tripod open backup
    3
    ");
}

#[test]
fn an_empty_input_replaces_no_file() {
    assert_shell_session!(session, @r"
    $ tripod seal -o backup -- true; echo $?
    tripod: the input is empty, so backup stays as it is; to replace it all the same, add --force
    2
    $ : > empty; tripod seal empty -o backup; tripod open backup
    tripod: the input is empty, so backup stays as it is; to replace it all the same, add --force
    good
    $ tripod seal -o backup --force -- true && tripod open backup
    tripod: the input is empty, so backup holds no data
    $ false | tripod seal -o new && tripod open new
    tripod: the input is empty, so new holds no data
    ");
}

#[test]
fn no_byte_of_a_file_reaches_a_pipe_unless_all_of_it_is_verified() {
    let dir = with_backup();
    shell(&dir, "tripod key show > me.pub; tripod seal --sign -o signed -- seq 90000");
    let signed = fs::read(dir.path().join("signed")).unwrap();
    let mut forged = signed.clone();
    forged[signed.len() - 1000] ^= 1;
    for damaged in [forged, signed[..signed.len() / 2].to_vec(), [&signed[..], b"more"].concat()] {
        fs::write(dir.path().join("damaged"), damaged).unwrap();
        for words in ["damaged", "< damaged", "damaged -o /dev/stdout"] {
            let opened = shell(&dir, &format!("tripod open --from me.pub {words}"));
            assert_eq!((opened.status.code(), opened.stdout.len()), (Some(1), 0), "{words}");
        }
    }
    // Standard input need not be at the start of its file.
    let line = "{ echo label; cat signed; } > both; { read label; tripod open | wc -l; } < both";
    assert_eq!(stdout(&shell(&dir, line)).trim(), "90000");
}
