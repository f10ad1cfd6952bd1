//! Pauses of real programs that drop the rest of a short read or write.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Stdio};

use tripod_testing::wait_until;

use super::*;

/// Starts a command whose output is a pipe; `None` if the test cannot run here.
fn start(words: &[&str]) -> Option<(Child, ChildStdout, Tree)> {
    if crate::portable::is_selected() || crate::host::is_gvisor() {
        tripod_testing::skip("kernel support for /proc");
        return None;
    }
    if !tripod_testing::is_installed(words[0]) {
        return None;
    }
    let mut command = Command::new(words[0]);
    let mut child =
        command.args(&words[1..]).stdout(Stdio::piped()).process_group(0).spawn().ok()?;
    let mut tree = Tree::new(None, Instant::now());
    tree.set_first(child.id().cast_signed());
    let output = child.stdout.take()?;
    Some((child, output, tree))
}

/// Counts the bytes of `output` on another thread, more slowly than they can be written.
fn read_slowly(mut output: ChildStdout) -> std::thread::JoinHandle<usize> {
    std::thread::spawn(move || {
        let (mut buffer, mut total) = (vec![0; 64 << 10], 0);
        while let bytes @ 1.. = output.read(&mut buffer).unwrap() {
            total += bytes;
            std::thread::sleep(Duration::from_micros(100));
        }
        total
    })
}

/// Pauses and resumes a command until it ends, or a call is cut. Returns how often it was stopped.
fn pause_often(child: &mut Child, tree: &mut Tree) -> u32 {
    let mut stops = 0;
    while child.try_wait().unwrap().is_none() && !tree.has_cut_call() {
        tree.measure(Instant::now()).unwrap();
        tree.pause(Instant::now());
        stops += u32::from(!tree.stops.sent.is_empty());
        tree.resume(Instant::now());
        while tree.is_resuming() && !tree.has_cut_call() {
            std::thread::yield_now();
            tree.resume(Instant::now());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    stops
}

#[test]
fn unbuffered_python_loses_no_output_unnoticed() {
    let script = "for _ in range(3): held = b'x' * (200 << 20); print('x' * 9_999_999 + '\\n', end=''); del held";
    let Some((mut child, output, mut tree)) = start(&["python3", "-uc", script]) else { return };
    let reader = read_slowly(output);
    let stops = pause_often(&mut child, &mut tree);
    tree.kill();
    child.wait().unwrap();
    assert!(reader.join().unwrap() == 30_000_000 || tree.has_cut_call());
    assert!(stops > 0);
}

#[test]
fn a_writer_that_waits_for_its_reader_is_not_stopped_and_a_forced_stop_is_noticed() {
    let script = "print('x' * 1_000_000, end='')";
    let Some((mut child, output, mut tree)) = start(&["python3", "-uc", script]) else { return };
    let pid = child.id().cast_signed();
    wait_until(|| table::waits_to_write(pid));
    tree.measure(Instant::now()).unwrap();
    tree.pause(Instant::now());
    assert!(!tree.has_stopped(pid) && !tree.is_delayed() && !tree.escapes_pause());

    tree.stops.sent.push((pid, Stop::force(pid)));
    wait_until(|| {
        tree.resume(Instant::now());
        tree.has_cut_call()
    });
    assert!(table::is_halted(pid), "it must not go on to a success");
    tree.release();
    assert!(read_slowly(output).join().unwrap() < 1_000_000);
    assert!(child.wait().unwrap().success(), "Python does not notice");
}

#[test]
fn a_write_that_has_transferred_nothing_starts_again() {
    let script = "import fcntl, os; os.write(1, bytes(fcntl.fcntl(1, fcntl.F_GETPIPE_SZ))); os.writev(1, [bytes(4000)] * 9)";
    let Some((mut child, output, mut tree)) = start(&["python3", "-c", script]) else { return };
    let pid = child.id().cast_signed();
    wait_until(|| table::waits_to_write(pid));
    assert_eq!(tree.stops.stop(pid), Err(Refusal::InCall));
    tree.stops.sent.push((pid, Stop::force(pid)));
    wait_until(|| tree.stops.release(|_| true) || tree.has_cut_call());
    assert!(!tree.has_cut_call());
    assert_eq!(read_slowly(output).join().unwrap() % 4096, 36_000 % 4096);
    child.wait().unwrap();
}

#[test]
fn a_stop_that_is_obeyed_late_does_not_outlast_its_pause() {
    // Like a long read of a file, the wait of `vfork` for its child ignores a stop.
    let (call, flags) = (libc::SYS_clone, libc::CLONE_VFORK | libc::SIGCHLD);
    let script = format!(
        "import ctypes, os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
if ctypes.CDLL(None).syscall({call}, ctypes.c_long({flags}), None, None, None, None) == 0:
    signal.sigwait([signal.SIGUSR1])
os._exit(0)"
    );
    let Some((mut child, _output, mut tree)) = start(&["python3", "-c", &script]) else { return };
    let pid = child.id().cast_signed();
    let forked = |tree: &Tree| {
        tree.processes().find(|it| it.parent() == pid && it.is_fork()).map(|it| it.pid)
    };
    let is_in_vfork = || {
        let call_now = std::fs::read_to_string(format!("/proc/{pid}/syscall")).unwrap();
        call_now.starts_with(&format!("{call} {flags:#x} "))
    };
    wait_until(|| is_in_vfork() && tree.measure(Instant::now()).is_ok() && forked(&tree).is_some());
    tree.stops.sent.push((pid, Stop::force(pid)));
    wait_until(|| tree.measure(Instant::now()).is_ok() && !tree.has_stopped(pid));
    signal::send(forked(&tree).unwrap(), libc::SIGUSR1);
    wait_until(|| !table::is_alive(pid) || table::is_halted(pid));
    let has_ended = !table::is_alive(pid);
    child.kill().and_then(|()| child.wait()).unwrap();
    assert!(has_ended, "it has stopped, and nobody would continue it");
}

#[test]
fn dd_reads_its_whole_block() {
    let words = ["dd", "if=/dev/urandom", "bs=50M", "count=1", "status=none"];
    let Some((mut child, output, mut tree)) = start(&words) else { return };
    let reader = read_slowly(output);
    let pid = child.id().cast_signed();
    wait_until(|| tree.measure(Instant::now()).is_ok() && tree.used_bytes() > 2 << 20);
    assert!(tree.stops.stop(pid).is_err());
    pause_often(&mut child, &mut tree);
    assert!(!tree.has_cut_call());
    assert_eq!(reader.join().unwrap(), 50 << 20);
}

#[test]
fn only_the_growing_process_and_its_shell_are_stopped() {
    let grow = "import time\nheld = []\nwhile True: held.append(b'x' * 200_000); time.sleep(0.01)";
    let script = "set -m; sleep 1000 & python3 -c \"$0\"; echo noticed";
    if !tripod_testing::is_installed("python3") {
        return;
    }
    let Some((mut child, mut output, mut tree)) =
        start(&["setsid", "-w", "bash", "-c", script, grow])
    else {
        return;
    };
    let named = |tree: &Tree, name: &str| {
        tree.pids().iter().copied().find(|pid| table::name(*pid).is_some_and(|it| it == name))
    };
    wait_until(|| {
        tree.measure(Instant::now()).unwrap();
        let sleep = named(&tree, "sleep");
        tree.used_bytes() > 12 << 20
            && sleep.is_some_and(|it| !tree.stops.growing.contains_key(&it))
    });
    for _ in 0..20 {
        wait_until(|| {
            tree.measure(Instant::now()).unwrap();
            tree.pause(Instant::now());
            tree.stops.sent.len() == 3
        });
        assert!(!tree.has_stopped(named(&tree, "sleep").unwrap()));
        wait_until(|| {
            tree.resume(Instant::now());
            !tree.is_resuming()
        });
    }
    tree.kill();
    child.wait().unwrap();
    assert_eq!(output.read(&mut [0]).unwrap(), 0);
}

#[test]
#[ignore = "prints the rate of cuts, which takes a minute"]
fn no_cut_goes_unnoticed_in_thousands_of_pauses() {
    for (grown_mib, rounds) in [(128, 20), (16, 200), (1, 2000)] {
        let script = format!(
            "import mmap, os\nfor _ in range({rounds}):\n m = mmap.mmap(-1, {grown_mib} << 20, mmap.MAP_PRIVATE)\n for at in range(0, len(m), 4096): m[at] = 1\n os.write(1, memoryview(m)[:200_000])"
        );
        let (mut stops, mut cuts, began) = (0, 0, Instant::now());
        while stops < 6000 && began.elapsed() < Duration::from_secs(20) {
            let Some((mut child, output, mut tree)) = start(&["python3", "-c", &script]) else {
                return;
            };
            let reader = read_slowly(output);
            stops += pause_often(&mut child, &mut tree);
            cuts += u32::from(tree.has_cut_call());
            tree.kill();
            child.wait().unwrap();
            assert!(reader.join().unwrap() == rounds * 200_000 || tree.has_cut_call());
        }
        eprintln!("{grown_mib} MiB between two writes: {cuts} cuts in {stops} pauses");
    }
}
