//! `map`, `run` and `serve` as members of the ledger.

use serde_json::json;

use super::{Caller, MIB, Machine, finish};
use crate::harness::server::Server;
use crate::harness::{hog, records, send, stderr, stdout};

#[test]
fn map_waits_for_others_whatever_its_own_budget_and_not_on_the_time_of_its_commands() {
    for own in [&[][..], &["--mem", "10G"]] {
        let machine = Machine::new();
        let mut first = machine.hold("--mem 300M");
        let arguments =
            [own, &["--task-mem", "200M", "--timeout", "3s", "echo", ":::", "1"]].concat();
        let mut map = Caller::start(machine.dir.map(&arguments));
        let said = map.message();
        assert!(
            said.starts_with("tripod: a command waits for 200 MiB (100 MiB free), behind `sh"),
            "{said}"
        );
        let list = machine.list();
        assert!(list[2]["command"].as_str().unwrap().starts_with("tripod map "), "{list:?}");
        if !own.is_empty() {
            machine.until(|list| list[2]["elapsed_ms"].as_u64().unwrap() > 3000);
        }
        first.end();
        assert_eq!(map.line(), "1");
        assert!(map.end().success());
        if !own.is_empty() {
            let why = records(&machine.dir.tripod("why").args(["--json", "1"]).output().unwrap());
            assert!(why[0]["waited"]["others_ms"].as_u64().unwrap() >= 3000, "{why:?}");
        }
        machine.assert_nothing_is_left();
    }
}

#[test]
fn others_wait_for_the_commands_of_map_and_a_waiting_map_can_be_interrupted() {
    let machine = Machine::new();
    let mut map = Caller::start(machine.dir.map(&["--task-mem", "300M", "sleep", ":::", "1000"]));
    machine.until(|list| list[0]["reserved_bytes"] == 300 * MIB);
    let mut other = Caller::start(machine.dir.map(&["--task-mem", "300M", "echo", ":::", "ran"]));
    assert!(other.message().contains("behind `tripod map --task-mem 300M sleep"));
    send("-INT", other.pid());
    assert_eq!((other.end().code(), other.line().as_str()), (Some(130), ""));
    let mut share = machine.queue("--mem 300M", "memory");
    send("-TERM", map.pid());
    share.expect("started");
    map.end();
}

#[test]
fn a_command_of_map_is_paused_for_an_older_one() {
    let machine = Machine::new();
    let mut older = machine.hold("--mem 250M");
    let command = format!("{} {{}} 1", hog().display());
    let mut map = Caller::start(machine.dir.map(&["--task-mem", "20M", &command, ":::", "200"]));
    assert!(map.message().starts_with("tripod: a command is paused at "));
    older.end();
    assert_eq!(map.line(), "200");
}

#[test]
fn a_command_of_map_makes_way_and_runs_again() {
    let machine = Machine::new();
    let mut older = machine.start("--mem 10M", &format!("read line; {}", super::growth::grow(300)));
    older.expect("started");
    let command = format!("test -e again || {{ : > again; {} {{}} 1000; }}", hog().display());
    let mut map = Caller::start(machine.dir.map(&[
        "--json",
        "--rerun",
        "-j",
        "1",
        "--task-mem",
        "140M",
        &command,
        ":::",
        "150",
    ]));
    machine.until(|list| list[0]["used_bytes"].as_u64().unwrap() > 150 * MIB);
    older.type_in("grow");
    map.skip_to("tripod: killed for memory at ");
    older.end();
    let record: serde_json::Value = serde_json::from_str(&map.line()).unwrap();
    assert_eq!((&record["outcome"], &record["memory_stops"]), (&json!("succeeded"), &json!(1)));
}

#[test]
fn commands_of_map_and_run_get_units_that_nobody_else_has() {
    let machine = Machine::new();
    let _holder = machine.hold("--mem 1M --use gpu");
    let alone =
        "mkdir $CUDA_VISIBLE_DEVICES && echo $CUDA_VISIBLE_DEVICES && rmdir $CUDA_VISIBLE_DEVICES";
    let output = machine
        .dir
        .run(&["-j", "4", "--use", "gpu=1", &format!("{alone} && : {{}}")], b"1\n2\n3\n4\n5\n");
    assert_eq!(stdout(&output), "b\n".repeat(5), "{}", stderr(&output));
    let tasks = [
        json!({ "name": "train", "command": alone, "use": { "gpu": 1 } }),
        json!({ "name": "other", "command": "echo $TRIPOD_USING_LICENCE" }),
    ];
    std::fs::write(machine.dir.path().join("tasks.jsonl"), format!("{}\n{}\n", tasks[0], tasks[1]))
        .unwrap();
    let mut run = machine.dir.tripod("run");
    run.args(["--json", "-k", "--use", "licence=3", "tasks.jsonl"]);
    let output = finish(run);
    let printed: Vec<_> =
        records(&output).iter().map(|record| record["stdout"].clone()).take(2).collect();
    assert_eq!(printed, ["b\n", "0,1,2\n"], "{}", stderr(&output));
}

#[test]
fn a_task_does_not_wait_for_the_memory_of_its_service() {
    let machine = Machine::new();
    let _editor = machine.hold("--mem 10M");
    let tasks = "[task.db]\ncommand = 'exec sleep 1000'\nservice = true\nmemory = '200M'\n\
        [task.test]\ncommand = 'echo tested'\nafter = 'db'\nmemory = '300M'\n";
    std::fs::write(machine.dir.path().join("tasks.toml"), tasks).unwrap();
    let mut run = machine.dir.tripod("run");
    run.args(["--mem", "1G", "tasks.toml"]);
    assert_eq!(stdout(&finish(run)), "tested\n");
}

#[test]
fn the_commands_of_a_server_wait_for_others() {
    let machine = Machine::new();
    let mut first = machine.hold("--mem 300M");
    let _server = Server::start(&machine.dir, &[]);
    let client = |verb: &str, arguments: &[&str]| {
        let mut command = machine.dir.tripod(verb);
        command.args(["--server", "unix:socket"]).args(arguments);
        finish(command)
    };
    let id = stdout(&client("add", &["--memory", "200M", "--", "true"]));
    let list = machine.until(|list| list.len() == 3);
    assert_eq!(list[2]["waits"]["behind"], json!([first.pid()]));
    first.end();
    assert!(client("wait", &[id.trim()]).status.success());
    machine.until(|list| list.len() == 1);
}
