//! Who starts when, what callers are told, and the settings.

use serde_json::json;

use super::{Caller, MIB, Machine, SETTINGS, finish};
use crate::harness::{hog, stderr, stdout};

#[test]
fn a_command_waits_for_room_and_a_small_one_does_not() {
    let machine = Machine::new();
    let mut first = machine.hold("--mem 300M");
    let mut second = machine.queue("--mem 300M", "memory");
    let mut urgent = machine.queue("--mem 200M --priority high", "memory");
    assert!(machine.run("--mem 50M --max-wait 0", "true").status.success());
    let list = machine.list();
    assert_eq!(
        (&list[0]["budget_bytes"], &list[0]["reserved_bytes"]),
        (&json!(400 * MIB), &json!(300 * MIB))
    );
    let rows: Vec<_> = list[1..]
        .iter()
        .map(|row| json!([row["pid"], row["state"], row["waits"]["behind"]]))
        .collect();
    let waits = |pid| json!([pid, "waiting", [first.pid()]]);
    assert_eq!(
        rows,
        [json!([first.pid(), "running", null]), waits(urgent.pid()), waits(second.pid())]
    );
    let table = stdout(&machine.dir.tripod("share").arg("ls").output().unwrap());
    assert_eq!(table.matches("waits for memory").count(), 2, "{table}");
    assert!(
        table.contains("sh -c echo up") && table.contains("300 MiB of 400 MiB reserved"),
        "{table}"
    );
    first.end();
    urgent.expect("started");
    assert_eq!(machine.list()[2]["state"], "waiting");
    urgent.end();
    second.expect("started");
    assert!(second.end().success());
    assert_eq!(second.expect("ended")["exit_code"], 0);
    machine.assert_nothing_is_left();
}

#[test]
#[ignore = "slow"]
fn a_hundred_callers_that_come_at_once_all_run_alone() {
    let machine = Machine::new();
    let start = |_| {
        Caller::start(machine.command("-q --no-learn --mem 300M", "mkdir alone && rmdir alone"))
    };
    for mut caller in (0..100).map(start).collect::<Vec<_>>() {
        assert!(caller.end().success(), "{}", caller.message());
    }
    machine.assert_nothing_is_left();
}

#[test]
fn a_waiting_caller_has_no_huge_pages() {
    let machine = Machine::new();
    let _first = machine.hold("--mem 300M");
    let waiting = machine.queue("--mem 300M", "memory");
    let pages = std::fs::read_to_string(format!("/proc/{}/smaps", waiting.pid())).unwrap();
    // The flag of a mapping for which they were asked (proc_pid_smaps(5)).
    assert!(!pages.lines().any(|line| line.starts_with("VmFlags:") && line.contains(" hg")));
}

#[test]
fn a_caller_gives_up_with_an_exit_code_of_its_own() {
    let machine = Machine::new();
    let _first = machine.hold("--mem 300M");
    let output = machine.run("--mem 200M --max-wait 50ms", "echo ran");
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(75), ""));
    let said = stderr(&output);
    assert!(
        said.contains("for 200 MiB (100 MiB free), behind `sh -c echo up; read line; true` in "),
        "{said}"
    );
    assert!(said.lines().last().unwrap().starts_with("tripod: gave up after "), "{said}");
    let mut caller = machine.start("--mem 200M --max-wait 0", "true");
    assert_eq!(caller.expect("gave_up")["reason"], "memory");
    assert_eq!(caller.end().code(), Some(75));
    assert_eq!(machine.list().len(), 2);
}

#[test]
fn memory_and_time_are_learned_by_command_and_directory() {
    let machine = Machine::new();
    let script = format!("{} 60", hog().display());
    let reserved_mib = |directory: &std::path::Path| {
        let mut command = machine.command("--json", &script);
        command.current_dir(directory);
        let mut caller = Caller::start(command);
        let reserved_bytes = caller.expect("started")["reserved_bytes"].as_u64().unwrap();
        assert!(caller.end().success());
        reserved_bytes / MIB
    };
    assert_eq!(reserved_mib(machine.dir.path()), 0, "it is unknown");
    let learned_mib = reserved_mib(machine.dir.path());
    assert!((60..75).contains(&learned_mib), "{learned_mib}");
    assert_eq!(reserved_mib(machine.dir.home()), 0);
}

#[test]
fn a_waiting_caller_is_told_how_long_by_what_was_learned() {
    let machine = Machine::new();
    assert!(machine.hold("--mem 300M").end().success());
    // Make that run last an hour. Its duration is the seventh field after the mark of the format.
    let files = std::fs::read_dir(machine.dir.home().join("tripod/learned-share")).unwrap();
    let mut files = files.map(|file| file.unwrap().path());
    let path = files.find(|path| path.extension().is_some_and(|it| it == "runs")).unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[56..64].copy_from_slice(&3_600_000_u64.to_le_bytes());
    bytes.truncate(bytes.len() - 4);
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    std::fs::write(path, bytes).unwrap();
    let first = machine.hold("--mem 300M");
    let said = stderr(&machine.run("--mem 300M --max-wait 0", "true"));
    assert!(said.contains("waits about 59m") || said.contains("waits about 1h 00m"), "{said}");
    assert!(machine.list()[1]["ends_in_ms"].as_u64().unwrap() > 3_400_000);
    drop(first);
    machine.until(|list| list.len() == 1);
    machine.shell("share forget");
    let _second = machine.hold("--mem 300M");
    assert!(machine.list()[1]["ends_in_ms"].is_null());
}

#[test]
fn a_unit_of_a_resource_has_one_user_at_a_time() {
    let machine = Machine::new();
    let script = "echo $CUDA_VISIBLE_DEVICES $TRIPOD_USING_LICENCE; read line";
    let mut callers = ["--use gpu", "--use GPU=1 --use licence=2"].map(|options| {
        let mut caller = machine.start(&format!("--mem 1M {options}"), script);
        (caller.line(), caller)
    });
    assert_eq!([&callers[0].0, &callers[1].0], ["a", "b 0,1"]);
    let mut third = machine.start("--mem 1M --use gpu=1", script);
    assert_eq!(third.expect("waiting")["reason"], "resource");
    assert_eq!(machine.list()[0]["resources"]["gpu"], json!({ "taken": 2, "total": 2 }));
    callers[1].1.end();
    assert_eq!(third.line(), "b");
    for (options, problem) in
        [("--use gpu=3", "the settings have 2"), ("--use tpu", "`tpu = 2` under [share.resources]")]
    {
        let output = machine.run(options, "true");
        assert!(output.status.code() == Some(2) && stderr(&output).contains(problem), "{output:?}");
    }
}

#[test]
fn a_lock_needs_no_settings_and_its_holder_can_take_it_again() {
    let machine = Machine::new();
    for (name, other) in [("db", "DB"), ("/var/lib/a-long-path/é1", "/var/lib/a-long-path/é2")] {
        let mut first = machine.hold(&format!("--mem 1M --lock {name}"));
        let mut second = machine.queue(&format!("--mem 1M --lock {name}"), "resource");
        let again = format!("$TRIPOD share --max-wait 0 --lock {other} -- true");
        assert!(
            machine.run(&format!("--mem 1M --max-wait 0 --lock {other}"), &again).status.success()
        );
        assert!(name != "db" || machine.list()[1]["uses"] == json!({ "lock:db": 1 }));
        first.end();
        second.expect("started");
        second.end();
    }
}

#[test]
fn a_command_within_another_does_not_wait_for_it() {
    let machine = Machine::new();
    let script = "$TRIPOD share --mem 300M --use gpu=2 --use licence -- sh -c 'echo $CUDA_VISIBLE_DEVICES $TRIPOD_USING_LICENCE'
        $TRIPOD map -q --task-mem 300M --use gpu 'echo {} $CUDA_VISIBLE_DEVICES' ::: map";
    let output = machine.run("--mem 300M --use gpu=2", script);
    assert_eq!(stdout(&output), "a,b 0\nmap a\n", "{}", stderr(&output));
    let mut map = machine.dir.map(&[
        "-q",
        "--task-mem",
        "300M",
        "$TRIPOD share --mem 300M -- echo {}",
        ":::",
        "share",
    ]);
    map.env("TRIPOD", env!("CARGO_BIN_EXE_tripod"));
    assert_eq!(stdout(&finish(map)), "share\n");
}

#[test]
fn units_come_from_those_that_the_caller_has() {
    let machine = Machine::new();
    let both = "mkfifo $CUDA_VISIBLE_DEVICES; until test -p a -a -p b; do sleep 0.01; done; echo $CUDA_VISIBLE_DEVICES; : {}";
    let output =
        machine.run("--use gpu=2", &format!("$TRIPOD map -j 2 --use gpu '{both}' ::: 1 2 | sort"));
    assert_eq!(stdout(&output), "a\nb\n");
    let output = machine.run("--use gpu=1", "$TRIPOD share --use gpu=2 -- true");
    assert!(stderr(&output).contains("the command around this one has 1"), "{output:?}");
    let mut command = machine.command("--use gpu", "echo $CUDA_VISIBLE_DEVICES");
    command.env("CUDA_VISIBLE_DEVICES", "z,b");
    assert_eq!(stdout(&finish(command)), "b\n");
}

#[test]
fn settings_are_read_as_editors_save_them_and_mistakes_are_named() {
    let machine = Machine::new();
    let windows = format!("\u{feff}quiet = true\n{SETTINGS}").replace('\n', "\r\n");
    for bytes in
        [windows.clone().into_bytes(), windows.encode_utf16().flat_map(u16::to_le_bytes).collect()]
    {
        machine.set(&bytes);
        assert_eq!(machine.list()[0]["budget_bytes"], 400 * MIB);
        let output = machine.dir.run(&["echo", ":::", "1"], b"");
        assert_eq!((stdout(&output).as_str(), stderr(&output).as_str()), ("1\n", ""));
    }
    for (text, problem) in [
        ("[share]\nmemory = 1", "config.toml:2: unknown setting `memory`"),
        ("[share]\nmem = 6", "config.toml:2: 6 B is too little"),
        ("[share.resources]\n\ngpu = [0, 0]", "config.toml:3: write `gpu` as"),
        ("[share.resources]\ngpu = 65", "config.toml:2: write `gpu` as a number up to 64"),
    ] {
        machine.set(text.as_bytes());
        let output = machine.run("", "true");
        assert!(output.status.code() == Some(2) && stderr(&output).contains(problem), "{output:?}");
    }
}

#[test]
fn sharing_can_be_switched_off() {
    let machine = Machine::new();
    let _first = machine.hold("--mem 300M");
    let mut command = machine.command("--mem 300M --max-wait 0", "true");
    command.env("TRIPOD_SHARE_ENABLED", "false");
    assert!(finish(command).status.success());
}
