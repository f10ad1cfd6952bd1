//! Waits and pauses end, and who gets the processors meanwhile.

use std::process::Stdio;

use super::growth::grow;
use super::{Caller, HOLD, MIB, Machine, finish, until_state};
use crate::harness::{hog, send, stderr, stdout};

#[test]
fn a_pipeline_ends_although_its_commands_do_not_fit_together() {
    let machine = Machine::new();
    // The writer keeps its memory until the reader has read.
    let script =
        format!("{} 60 1000 > /dev/null & head -c 1000000 /dev/zero; kill $!", hog().display());
    let mut writer = machine.command("-q --mem 100M", &script);
    let mut writer = writer.stdout(Stdio::piped()).spawn().unwrap();
    machine.until(|list| list[0]["used_bytes"].as_u64().unwrap() > 60 * MIB);
    let mut reader = machine.command("--mem 375M --max-wait 25s", "wc -c");
    let output = reader.stdin(writer.stdout.take().unwrap()).output().unwrap();
    drop(reader);
    assert_eq!((writer.wait().unwrap().code(), stdout(&output).trim()), (Some(0), "1000000"));
}

#[test]
fn a_command_that_needs_the_whole_budget_starts_beside_a_stopped_one() {
    let machine = Machine::new();
    let mut small = machine.start("--mem 40M", &grow(30));
    let shell = small.expect("started")["pid"].as_u64().unwrap();
    machine.until(|list| list[0]["used_bytes"].as_u64().unwrap() > 30 * MIB);
    send("-STOP", shell as u32);
    let output = machine.run("--mem 390M --max-wait 25s", "true");
    assert!(output.status.success(), "{}", stderr(&output));
}

#[test]
fn a_pause_ends_when_max_wait_is_used_up() {
    let machine = Machine::new();
    let _older = machine.hold("--mem 380M");
    let mut younger =
        machine.start("--mem 10M --max-wait 200ms", &format!("exec {} 60 1000", hog().display()));
    let started = younger.expect("started");
    let [pid, waited_ms] = ["pid", "waited_ms"].map(|name| started[name].as_u64().unwrap());
    younger.expect("paused");
    // Without the option, it would go on after 30 s, when the older one counts as idle.
    let paused_ms = younger.expect("resumed")["paused_ms"].as_u64().unwrap();
    assert!((150..20_000).contains(&(waited_ms + paused_ms)), "{waited_ms} and {paused_ms} ms");
    until_state(pid, |state| state.is_some_and(|state| state != 'T'));
}

#[test]
fn nested_commands_that_take_locks_in_a_circle_end() {
    for count in [2, 3] {
        // Each takes its lock, and the next one once that is taken.
        let script = format!(
            r#"for n in $(seq {count}); do mkfifo taken$n; done
            for n in $(seq {count}); do
                next=$((n % {count} + 1))
                inner="$TRIPOD-share -q --max-wait 100s --lock $next -- true 2>> said; echo \$? >> codes"
                share --mem 1M --lock $n -- sh -c ": > taken$n & cat taken$next; wait; $inner" &
            done
            wait; sort codes | tail -n 1; grep -cv 'opposite orders' said || :"#
        );
        assert_eq!(Machine::new().shell(&script), "75\n0\n");
    }
}

#[test]
fn nested_commands_that_take_resources_in_opposite_orders_end() {
    for inner in ["share -q --use $0 -- true", "map -q --use $0 true ::: 1"] {
        let script = format!(
            r#"mkfifo gpu=2 licence=2; inner='$TRIPOD {inner} 2>> said'
            share --mem 1M --use gpu=2 -- sh -c ": > gpu=2; cat licence=2; $inner" licence=2 &
            share --mem 1M --use licence=2 -- sh -c "cat gpu=2; : > licence=2; $inner" gpu=2 &
            wait; grep -om1 'opposite orders' said"#
        );
        assert_eq!(Machine::new().shell(&script), "opposite orders\n");
    }
}

#[test]
fn a_command_is_a_part_of_the_one_around_it_without_its_variables() {
    let machine = Machine::new();
    let script = "unset TRIPOD_SHARED CUDA_VISIBLE_DEVICES $(env | grep -o '^TRIPOD_[A-Z_]*GPU')
        $TRIPOD share --max-wait 0 --mem 300M --use gpu -- sh -c 'echo $CUDA_VISIBLE_DEVICES'";
    let _first = machine.hold("--mem 1M --use gpu");
    let output = machine.run("--mem 300M --use gpu", script);
    assert_eq!(stdout(&output), "b\n", "{}", stderr(&output));
}

#[test]
fn commands_that_are_known_to_work_for_long_take_turns_on_the_processors() {
    let machine = Machine::new();
    machine.set(b"[share]\nmem = '400M'\njobs = 1\n");
    machine.hold("--mem 1M").end();
    let folder = std::fs::read_dir(machine.dir.home().join("tripod/learned-share")).unwrap();
    let file = folder
        .flatten()
        .map(|file| file.path())
        .find(|path| path.extension() == Some("runs".as_ref()))
        .unwrap();
    // The only run has taken a minute, all of it on a processor (see `estimate/runs.rs` of
    // `tripod-share`).
    let mut bytes = std::fs::read(&file).unwrap()[..8 * 10].to_vec();
    for field in [7, 9] {
        bytes[8 * field..][..8].copy_from_slice(&60_000_u64.to_le_bytes());
    }
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    std::fs::write(file, bytes).unwrap();
    // The first keeps its learned load while it cannot be measured.
    let mut first = machine.start("--mem 1M", HOLD);
    let shell = first.expect("started")["pid"].as_u64().unwrap();
    let stat = std::fs::read_to_string(format!("/proc/{shell}/stat")).unwrap();
    let watcher = stat.rsplit_once(") ").unwrap().1.split(' ').nth(1).unwrap().parse().unwrap();
    send("-STOP", watcher);
    let mut second = Caller::start(machine.command("--json --mem 1M", HOLD));
    let waiting = second.expect("waiting");
    let impatient = finish(machine.command("--mem 1M --max-wait 0", HOLD));
    send("-CONT", watcher);
    assert_eq!(
        (&waiting["reason"], &waiting["behind"]),
        (&"processors".into(), &[first.pid()].into())
    );
    assert_eq!(stdout(&impatient), "up\n", "{}", stderr(&impatient));
    first.end();
    second.expect("started");
}

#[test]
fn a_command_leaves_the_processors_to_the_desktop_unless_its_priority_is_high() {
    let machine = Machine::new();
    let niceness = |command| stdout(&finish(command)).trim().parse::<i32>().unwrap();
    let alone = niceness(machine.dir.program("nice"));
    let shared = ["", "--priority high"].map(|options| niceness(machine.command(options, "nice")));
    assert_eq!(shared, [alone.max(5), alone]);
}
