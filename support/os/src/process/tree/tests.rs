//! Trees of real processes, measured through /proc.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Resource, Rlimit, WaitId, WaitIdOptions, getrlimit, setrlimit, waitid};
use tripod_testing::wait_until;

use super::*;
use crate::process::descriptor_table;

const MIB: u64 = 1 << 20;

/// A shell that waits for input, and its measured tree.
fn shell(now: Instant) -> (Child, Tree) {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", "echo up; read line"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut shell = command.process_group(0).spawn().unwrap();
    // During an exec, a process uses no memory.
    BufReader::new(shell.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let mut tree = Tree::new(None, now);
    tree.set_first(shell.id().cast_signed());
    tree.measure(now).unwrap();
    (shell, tree)
}

fn end(mut shell: Child, mut tree: Tree) {
    tree.kill();
    assert!(!shell.wait().unwrap().success());
}

#[test]
fn a_resumed_command_is_expected_to_grow_however_long_it_was_paused() {
    let now = Instant::now();
    let (shell, mut tree) = shell(now);
    tree.limit(tree.used_bytes() + 32 * MIB);
    let fresh = tree.time_to_limit();
    assert!(fresh.is_some());
    tree.suspend(now);
    wait_until(|| {
        if tree.has_busy_process() {
            assert!(tree.time_to_limit().is_some(), "it can grow until it has stopped");
            tree.measure(now).unwrap();
        }
        !tree.has_busy_process()
    });
    assert_eq!(tree.time_to_limit(), None);
    let later = now + Duration::from_secs(60);
    tree.resume(later);
    tree.measure(later + Duration::from_millis(1)).unwrap();
    assert!(tree.time_to_limit().is_some());
    end(shell, tree);
}

#[test]
fn a_command_has_no_memory_before_its_exec() {
    let (mut ours, mut theirs) = std::os::unix::net::UnixStream::pair().unwrap();
    let mut command = Command::new("true");
    let wait = move || {
        theirs.write_all(&std::process::id().to_ne_bytes())?;
        theirs.read_exact(&mut [0])
    };
    // SAFETY: `getpid`, `write` and `read` are async-signal-safe.
    #[allow(unsafe_code, reason = "only a hook runs between fork and exec")]
    unsafe {
        command.pre_exec(wait)
    };
    let child = std::thread::spawn(move || command.status());
    let mut pid = [0; 4];
    let mut tree = Tree::new(None, Instant::now());
    ours.read_exact(&mut pid).unwrap();
    tree.set_first(i32::from_ne_bytes(pid));
    tree.measure(Instant::now()).unwrap();
    ours.write_all(&[0]).unwrap();
    assert!(child.join().unwrap().unwrap().success());
    assert_eq!(tree.peak_bytes(0), 0);
}

#[test]
fn a_shell_with_job_control_does_not_see_a_suspension() {
    let mut command = Command::new("bash");
    command.args(["-c", "set -m; sh -c 'echo up; read line; exit 3'; exit $?"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    // SAFETY: `setsid` is async-signal-safe. In a session of its own, the shell cannot take the
    // terminal of the tests.
    #[allow(unsafe_code, reason = "the standard library cannot start a session yet")]
    unsafe {
        command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?))
    };
    let mut shell = command.spawn().unwrap();
    BufReader::new(shell.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let mut tree = Tree::new(None, Instant::now());
    tree.set_first(shell.id().cast_signed());
    for _ in 0..200 {
        tree.suspend(Instant::now());
        tree.measure(Instant::now()).unwrap();
        tree.resume(Instant::now());
        tree.measure(Instant::now()).unwrap();
    }
    drop(shell.stdin.take());
    assert_eq!(shell.wait().unwrap().code(), Some(3));
}

#[test]
fn a_command_whose_process_is_not_known_yet_is_expected_to_grow() {
    let now = Instant::now();
    let mut tree = Tree::new(None, now);
    tree.limit(64 * MIB);
    let fresh = tree.time_to_limit();
    tree.measure(now + Duration::from_secs(3)).unwrap();
    assert_eq!((tree.time_to_limit(), fresh.is_some()), (fresh, true));
}

#[test]
fn a_tree_is_not_empty_while_its_process_group_has_a_member() {
    let (mut shell, mut tree) = shell(Instant::now());
    tree.first_has_ended(Some(shell.id().cast_signed()));
    assert!(!tree.is_empty());
    tree.kill();
    shell.wait().unwrap();
    assert!(tree.is_empty());
}

/// Runs `work` on a thread whose file descriptors are exhausted.
fn without_descriptors<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    // Applies to all tests, which need far fewer; otherwise millions would have to be used up.
    let limit = getrlimit(Resource::Nofile);
    let current = limit.current.map(|number| number.min(4096));
    setrlimit(Resource::Nofile, Rlimit { current, ..limit }).unwrap();
    let in_thread = || {
        descriptor_table::own_table().unwrap();
        let null = std::fs::File::open("/dev/null").unwrap();
        let _copies: Vec<_> =
            std::iter::repeat_with(|| null.try_clone()).take_while(io::Result::is_ok).collect();
        work()
    };
    std::thread::scope(|scope| scope.spawn(in_thread).join().unwrap())
}

// Without descriptors, memory cannot be read and signals cannot be sent: neither may count as no
// memory, or as a signal that has arrived.
#[test]
fn without_descriptors_nothing_is_forgotten_and_a_paused_command_can_go_on() {
    let now = Instant::now();
    let (shell, mut tree) = shell(now);
    let used_bytes = tree.used_bytes();
    tree.suspend(now);
    // The process stops when it is scheduled.
    let stops = WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pid(Pid::from_child(&shell)), stops).unwrap();
    assert!(tree.read_processes().unwrap().has_stopped);
    let shortage = without_descriptors(|| tree.measure(now)).expect_err("it cannot be read");
    assert_eq!(shortage.raw_os_error(), Some(libc::EMFILE));
    assert_eq!((tree.used_bytes(), tree.run_state), (used_bytes, RunState::Paused));
    without_descriptors(|| tree.resume(now));
    assert!(!tree.read_processes().unwrap().has_stopped, "its group needs no descriptor");
    assert!(tree.run_state.is_resuming(), "others may not have been reached");
    tree.measure(now).unwrap();
    assert_eq!(tree.run_state, RunState::Running);
    end(shell, tree);
}
