//! Tests clients that know several members.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;

use tripod_testing::until;

use super::lab::Lab;
use crate::harness::{runner_of, send, wait};

/// Stands before a member, and loses its answers to changes. Returns its address.
fn losing_answers(socket: &Path) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = socket.to_owned();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let pass = move |mut client: std::net::TcpStream| {
        let mut member = UnixStream::connect(&socket)?;
        let (mut from, mut to) = (client.try_clone()?, member.try_clone()?);
        // A client reuses its connection, so each request is looked at.
        let (tell_change, changes) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = from.read(&mut bytes) {
                if bytes[..count].starts_with(b"POST ") {
                    let _ = tell_change.send(());
                }
                to.write_all(&bytes[..count])?;
            }
            to.shutdown(Shutdown::Both)
        });
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = member.read(&mut bytes)
                && changes.try_recv().is_err()
            {
                client.write_all(&bytes[..count])?;
            }
            client.shutdown(Shutdown::Both)
        });
        Ok(())
    };
    std::thread::spawn(move || listener.incoming().for_each(|client| drop(client.and_then(&pass))));
    address
}

#[test]
#[ignore = "starts many servers; `cargo xtask verify operated-clusters` runs it"]
fn a_client_tries_the_next_member_and_doubles_no_change() {
    let Some(mut lab) = Lab::new() else { return };
    lab.found();
    let lossy = format!("--server {},unix:b/socket", losing_answers(&lab.servers["a"].socket));
    assert_eq!(
        lab.sh("a", &format!("tripod add {lossy} --delay 1h -- true")),
        "1",
        "it was doubled"
    );
    lab.sh("a", "tripod add --schedule s --cron '0 0 29 2 *' --json-payload 1");
    lab.refuses("a", &format!("tripod schedules {lossy} --run s"), 3, "may have been made");
    assert_eq!(lab.sh("c", "tripod ls --json | wc -l"), "2", "it was doubled");

    let all = "unix:none, unix:a/socket, unix:b/socket";
    let spawn = |verb, argument| {
        let mut command = lab.dir.tripod(verb);
        command.arg(argument).env("TRIPOD_URL", all).stdout(Stdio::piped()).spawn().unwrap()
    };
    let waiter = spawn("wait", "1");
    let mut top = spawn("top", "--json");
    let (tell, lines) = std::sync::mpsc::channel();
    let events = BufReader::new(top.stdout.take().unwrap());
    std::thread::spawn(move || events.lines().try_for_each(|line| tell.send(line.unwrap())));
    until(|| {
        lab.sh("b", "tripod add --json-payload 1");
        lines.try_recv().ok()
    });

    lab.sh("b", "tripod cluster lead b");
    let both = [lab.servers["a"].id(), runner_of(lab.servers["a"].id()).unwrap()];
    both.iter().for_each(|process| send("-STOP", *process));
    lab.sh("b", &format!("tripod pause default --server '{all}'"));
    until(|| lines.try_iter().find(|line| line.contains("missed")));
    lab.sh("b", "tripod cancel 1");
    until(|| lines.try_iter().find(|line| line.contains("cancelled")));
    assert_eq!(wait(waiter).status.code(), Some(1));
    top.kill().unwrap();
    top.wait().unwrap();

    lab.isolate("a");
    both.iter().for_each(|process| send("-CONT", *process));
    lab.sh("b", &format!("tripod resume default --server '{all}'"));
    lab.refuses("a", "tripod ls --server unix:none,unix:a/socket", 3, "tasks are safe");
    ["a", "b"].into_iter().for_each(|name| lab.take(name).kill());
    lab.refuses(
        "c",
        &format!("tripod ls --server '{all}'"),
        3,
        "no member answers: none: no server; ",
    );
}
