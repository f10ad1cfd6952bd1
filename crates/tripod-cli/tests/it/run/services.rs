//! Tasks that run while others need them.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::process::Output;

use rustix::net;

use super::{
    await_message, check_refused, interrupt, printed, read, run, start, task_results, why, write,
};
use crate::harness::{PipeReader, TestDir, hog, records, send, stderr, stdout, wait};

/// A service that notes its start and its SIGTERM in the file `events`.
fn service(name: &str, fields: &str) -> String {
    format!(
        "[task.{name}]
        command = '''trap 'echo {name} down >> events; exit' TERM
            echo {name} up >> events; echo {name} listens >&2; sleep 1000 & wait'''
        service = true
        ready = {{ output = 'listens' }}
        {fields}\n"
    )
}

fn task(name: &str, fields: &str) -> String {
    format!("[task.{name}]\ncommand = 'echo {name} | tee -a events'\n{fields}\n")
}

fn reason(output: &Output, name: &str) -> String {
    let record = records(output).into_iter().find(|record| record["argument"] == name);
    record.unwrap()["reason"].as_str().unwrap_or_default().to_owned()
}

fn sorted_task_results(output: &Output) -> Vec<String> {
    let mut task_results = task_results(output);
    task_results.sort();
    task_results
}

#[test]
fn services_take_no_job_start_when_needed_and_end_in_reverse() {
    let dir = TestDir::new();
    let tasks = [
        service("db", ""),
        service("cache", "after = 'db'"),
        service("api", "after = 'cache'"),
        task("build", ""),
        task("one", "after = ['api', 'build']"),
        task("two", "after = ['api', 'one']"),
        task("clean", "always = true"),
    ];
    assert_eq!(printed(&dir, &tasks.concat(), &["-kj1"]), "build\none\ntwo\nclean\n");
    let events = "build,db up,cache up,api up,one,two,api down,cache down,db down,clean,";
    assert_eq!(read(&dir, "events").replace('\n', ","), events);
    assert!(why(&dir, &["one"]).contains(", done at "));
}

#[test]
fn the_job_of_a_service_is_not_given_to_other_tasks() {
    let tasks = service("db", "after = 'alone'")
        + "[task.alone]\ncommand = 'echo $PARALLEL_JOBSLOT'\nmatrix.n = [1, 2, 3]\nmemory = '1M'";
    assert_eq!(printed(&TestDir::new(), &tasks, &["-j1"]), "1\n1\n1\n");
}

#[test]
fn a_service_ends_with_its_last_user_and_not_with_the_run() {
    let dir = TestDir::new();
    dir.fifo();
    let tasks = service("db", "").replace(">> events; exit", "> fifo; exit")
        + &task("test", "after = 'db'")
        + "[task.later]\ncommand = 'cat fifo'\nafter = 'test'";
    assert_eq!(printed(&dir, &tasks, &[]), "test\ndb down\n");
}

#[test]
fn a_check_is_repeated_in_the_directory_and_environment_of_its_service() {
    let dir = TestDir::new();
    write(&dir, "sub/tries", "");
    let tasks = r#"
        [task.db]
        command = "exec sleep 1000"
        service = true
        ready = 'echo $WORD >> tries; [ $(wc -l < tries) = 3 ]'
        directory = "sub"
        env = { WORD = "try" }
        [task.test]
        command = "cat sub/tries"
        after = "db""#;
    assert_eq!(printed(&dir, tasks, &[]), "try\ntry\ntry\n");
}

/// A port on which nothing listens, and which no other test gets while the socket is open.
fn reserved_port() -> (OwnedFd, u16) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap().as_fd().try_clone_to_owned().unwrap();
    net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
    let address = SocketAddr::try_from(net::getsockname(&socket).unwrap()).unwrap();
    (socket, address.port())
}

#[test]
fn a_port_is_ready_when_it_accepts_a_connection() {
    let (dir, (socket, port)) = (TestDir::new(), reserved_port());
    let fifo = dir.fifo();
    let tasks = service("db", "").replace("output = 'listens'", "port = '${port}'");
    let tasks = format!("vars.port = 0\n{tasks}{}", task("test", "after = 'db'"));
    let tasks = tasks.replace("up >> events", "up > fifo");
    let child = start(&dir, &tasks, &["--var", &format!("port={port}")]);
    PipeReader::open(&fifo).until_all_are_gone();
    assert_eq!(read(&dir, "events"), "");
    net::listen(&socket, 8).unwrap();
    assert_eq!(stdout(&wait(child)), "test\n");
}

#[test]
fn a_service_whose_port_already_answers_fails_without_starting() {
    let dir = TestDir::new();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let tasks = service("db", "").replace("output = 'listens'", &format!("port = {port}"));
    let output = run(&dir, &(tasks + &task("test", "after = 'db'")), &["--json"]);
    assert_eq!(sorted_task_results(&output), ["db error", "test dependency_failed db"]);
    assert!(reason(&output, "db").starts_with(&format!("port {port} answers before the service")));
    assert_eq!((output.status.code(), read(&dir, "events").as_str()), (Some(1), ""));
}

#[test]
fn a_service_waits_for_the_port_of_one_that_is_being_stopped() {
    let (dir, (socket, port)) = (TestDir::new(), reserved_port());
    let [up, down] = ["up", "down"].map(|name| dir.path().join(name));
    [&up, &down].iter().for_each(|path| std::fs::rename(dir.fifo(), path).unwrap());
    let ready = format!("service = true\nready.port = {port}\n");
    let tasks = format!(
        "[task.old]\n{ready}command = '''mkfifo go; trap 'echo > down; cat go; exit' TERM
            echo > up; sleep 1000 & wait'''
        [task.new]\n{ready}command = 'exit 3'\nafter = 'one'\n{}{}",
        task("one", "after = 'old'"),
        task("two", "after = 'new'"),
    );
    let child = start(&dir, &tasks, &["--json"]);
    PipeReader::open(&up).until_all_are_gone();
    net::listen(&socket, 8).unwrap();
    PipeReader::open(&down).until_all_are_gone();
    net::shutdown(&socket, net::Shutdown::Both).unwrap();
    write(&dir, "go", "");
    assert_eq!(reason(&wait(child), "new"), "exit code 3", "it was started");
}

#[test]
fn a_service_that_never_gets_ready_fails_what_needs_it() {
    let users = task("test", "after = 'db'") + &task("next", "after = 'test'") + &task("other", "");
    for (fields, expected) in [
        ("command = 'sleep 1000'\nready.output = 'up'\ntimeout = '20ms'", "has not printed \"up\""),
        ("command = 'sleep 1000'\nready.output = 'up'\ntimeout = '20ms'", "buffer their output"),
        ("command = 'sleep 1000'\nready = 'sleep 1000'\ntimeout = '20ms'", "not ready after"),
        ("command = 'true'\nready = 'false'", "it ended before it was ready"),
        ("command = 'exit 3'\nready = 'false'", "exit code 3"),
    ] {
        let tasks = format!("[task.db]\nservice = true\n{fields}\n{users}");
        let output = run(&TestDir::new(), &tasks, &["--json"]);
        assert_eq!(output.status.code(), Some(1));
        assert!(reason(&output, "db").contains(expected), "{}", stdout(&output));
        let others = ["next dependency_failed db", "other succeeded", "test dependency_failed db"];
        assert_eq!(sorted_task_results(&output)[1..], others);
    }
}

#[test]
fn a_service_is_retried_until_it_is_ready() {
    let tasks = service("db", "retries = 1").replace("trap", "mkdir once && exit 1; trap");
    assert_eq!(printed(&TestDir::new(), &(tasks + &task("test", "after = 'db'")), &[]), "test\n");
}

#[test]
fn a_service_that_dies_stops_its_users() {
    let dir = TestDir::new();
    dir.fifo();
    let tasks = "
        [task.db]\ncommand = 'cat fifo'\nservice = true\nretries = 1
        [task.test]\ncommand = 'echo > fifo; sleep 1000'\nafter = 'db'\nmatrix.n = [1, 2, 3, 4, 5]
        retries = 1";
    let output = run(&dir, tasks, &["--json", "-j1"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(reason(&output, "db").contains("it ended while tasks needed it"));
    let task_results = task_results(&output);
    let stopped = task_results
        .iter()
        .find_map(|task_result| task_result.strip_suffix(" error").filter(|n| *n != "db"));
    assert_eq!(reason(&output, stopped.unwrap()), "stopped because the service db has failed");
    let not_run =
        task_results.iter().filter(|task_result| task_result.ends_with(" dependency_failed db"));
    assert_eq!(not_run.count(), 4, "{task_results:?}");
}

#[test]
fn a_service_starts_only_for_tasks_that_have_to_run() {
    let dir = TestDir::new();
    write(&dir, "cases", "");
    let tasks = service("db", "")
        + &task("seed", "after = 'db'\ninputs = 'cases'")
        + "[task.test]\ncommand = 'test -e fixed'\nafter = ['db', 'seed']";
    assert_eq!(run(&dir, &tasks, &[]).status.code(), Some(1));
    write(&dir, "fixed", "");
    printed(&dir, &tasks, &["--resume-failed"]);
    let twice = "db up\nseed\ndb down\ndb up\ndb down\n";
    assert_eq!(read(&dir, "events"), twice);
    let resumed = run(&dir, &tasks, &["--resume", "--json"]);
    assert_eq!(task_results(&resumed), ["seed succeeded", "test succeeded", "db not_needed"]);
    assert_eq!(printed(&dir, &tasks, &["--only", "seed"]), "");
    assert_eq!(printed(&dir, &tasks, &["--only", "seed", "--dry-run"]), "");
    assert_eq!(printed(&dir, &tasks, &["--dry-run"]).matches("db: ").count(), 1);
    assert_eq!(read(&dir, "events"), twice);
}

#[test]
fn a_task_does_not_wait_for_memory_that_its_service_holds() {
    let tasks = service("db", "memory = '100M'") + &task("test", "after = 'db'\nmemory = '90M'");
    assert_eq!(printed(&TestDir::new(), &tasks, &["--mem", "100M", "-j1"]), "test\n");
    // `large` already waits when the service starts, which has the higher priority.
    let tasks = [
        task("first", "memory = '30M'\npriority = 'critical'").replace("echo first", "cat fifo"),
        task("large", "memory = '90M'"),
        service("db", "memory = '50M'\npriority = 'high'").replace("up >> events", "up > fifo"),
        task("test", "after = ['db', 'large']"),
        task("early", "after = 'db'\nmemory = '1M'"),
    ];
    let dir = TestDir::new();
    dir.fifo();
    let output = printed(&dir, &tasks.concat(), &["--mem", "100M", "-kj2"]);
    assert_eq!(output, "db up\nlarge\ntest\nearly\n");
}

#[test]
fn a_task_that_cannot_fit_beside_its_service_fails() {
    let db = "[task.db]\ncommand = 'exec sleep 1000'\nservice = true\nmemory = '7M'";
    let tasks = format!("{db}\n[task.test]\ncommand = '{} 20 1000'\nafter = 'db'", hog().display());
    // With the first budget it cannot even start.
    for budget in ["7M", "16M"] {
        let output = run(&TestDir::new(), &tasks, &["--mem", budget, "-j1", "--json"]);
        assert!(reason(&output, "test").contains("the services leave too little"), "{budget}");
    }
}

#[test]
fn after_ctrl_c_a_service_stays_for_those_that_still_need_it() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let tasks = service("db", "")
        + "[task.test]\ncommand = 'mkfifo go; echo up > fifo; cat go >> events'\nafter = 'db'\n"
        + &task("never", "after = ['db', 'test']")
        + &task("dump", "after = 'db'\nalways = true");
    let mut child = start(&dir, &tasks, &[]);
    PipeReader::open(&fifo).until_all_are_gone();
    interrupt(&mut child);
    write(&dir, "go", "test\n");
    assert_eq!(wait(child).status.code(), Some(130));
    assert_eq!(read(&dir, "events"), "db up\ntest\ndump\ndb down\n");
}

#[test]
fn a_service_that_is_asked_for_by_name_runs_until_ctrl_c() {
    let dir = TestDir::new();
    let mut child = start(&dir, &service("db", ""), &["--only", "db"]);
    await_message(&mut child, "db is ready; Ctrl-C ends it");
    assert_eq!(read(&dir, "events"), "db up\n");
    send("-INT", child.id());
    let output = wait(child);
    assert_eq!(output.status.code(), Some(130));
    assert_eq!(read(&dir, "events"), "db up\ndb down\n", "{}", stderr(&output));
}

#[test]
fn contradictions_are_refused() {
    for (fields, part) in [
        ("ready = 'true'", "`ready` is for services; add service = true"),
        ("service = true\nready.port = 0", "-:4: task `a`: ready: invalid port \"0\""),
        ("service = true\nready.url = 'x'", "ready: write a command, { port = 5432 } or"),
        ("service = true\nalways = true", "a service cannot be `always`"),
        ("service = true\noutputs = 'x'", "a service is never up to date; remove `outputs`"),
        ("always = true\ninputs = 'x'", "remove `inputs` and `outputs`"),
    ] {
        check_refused(&format!("[task.a]\ncommand = 'true'\n{fields}"), &[], &[part]);
    }
}

#[test]
fn a_task_fails_if_its_service_holds_the_resource_that_it_needs() {
    let dir = TestDir::new();
    let settings = dir.home().join("tripod");
    std::fs::create_dir_all(&settings).unwrap();
    std::fs::write(settings.join("config.toml"), "[share.resources]\ndisk = 1\n").unwrap();
    let tasks = [
        service("db", "use = { disk = 1 }"),
        task("needy", "after = 'db'\nuse = { disk = 1 }"),
        task("modest", "after = 'db'"),
        task("later", "after = 'modest'\nuse = { disk = 1 }"),
    ];
    let output = run(&dir, &tasks.concat(), &["--json", "-j4"]);
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    let held = "the services of this run hold too much of the resource disk";
    assert_eq!(reason(&output, "needy"), held);
    // This one only has to wait for the end of the service.
    assert_eq!(reason(&output, "later"), "");

    let pair = |name| {
        service(name, "use = { disk = 1 }")
            + &task(&format!("with-{name}"), &format!("after = '{name}'"))
    };
    printed(&dir, &["a", "b"].map(pair).concat(), &["-j1"]);
}
