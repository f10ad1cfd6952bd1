//! Talks to systemd: the server's state, the properties of units, and scopes of the user's manager.
//!
//! The calls go through `systemctl` and `busctl`, which come with systemd. They wait for those
//! programs, so the caller must have no other thread that reaps children.

use std::env;
use std::io::{self, Read};
use std::os::fd::AsFd;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::geteuid;

/// A call to systemd fails if it is not answered within this time. Without this limit, `systemctl`
/// and `busctl` would wait for a minute and a half.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The systemd that a unit belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manager {
    System,
    /// The user's own manager (`systemd --user`).
    User,
}

/// Sends `state`, such as `READY=1`, to systemd if it started the server; see sd_notify(3).
pub fn notify(state: &str) {
    let Some(path) = env::var_os("NOTIFY_SOCKET") else { return };
    let address = match path.as_bytes().strip_prefix(b"@") {
        #[cfg(target_os = "linux")]
        Some(name) => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(&path),
    };
    let send = |address| -> io::Result<usize> {
        UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address)
    };
    if let Err(error) = address.and_then(send) {
        tracing::warn!(%error, "cannot notify systemd of {state}");
    }
}

/// Whether systemd manages the control groups that this process sees (sd_booted(3)).
pub(crate) fn is_running() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// The lines `NAME=VALUE` of those `properties` of `unit` that are not empty.
pub(crate) fn show(manager: Manager, unit: &str, properties: &[&str]) -> io::Result<Vec<String>> {
    let is_set = |line: &str| {
        line.split_once('=')
            .is_some_and(|(name, value)| properties.contains(&name) && !value.is_empty())
    };
    let properties = format!("--property={}", properties.join(","));
    let lines = call(manager, "systemctl", &["show", &properties, "--", unit])?;
    Ok(lines.lines().filter(|line| is_set(line)).map(str::to_owned).collect())
}

/// Asks the user's manager to move this process into a new, delegated scope, which it does a moment
/// after the reply. A property is a name, a D-Bus signature and the words of a value, as in
/// busctl(1).
///
/// With `new_slice`, that slice is created too, with the given properties, and lives as long as it
/// has scopes. The call fails if the slice exists already, and the name of the scope cannot be used
/// again then.
pub(crate) fn start_scope(
    name: &str,
    properties: &[Vec<String>],
    new_slice: Option<(&str, &[Vec<String>])>,
) -> io::Result<()> {
    let count = (properties.len() + 4).to_string();
    let pid = std::process::id().to_string();
    let mut words = vec!["call", "--", "org.freedesktop.systemd1", "/org/freedesktop/systemd1"];
    words.extend(["org.freedesktop.systemd1.Manager", "StartTransientUnit", "ssa(sv)a(sa(sv))"]);
    words.extend([name, "fail", &count, "PIDs", "au", "1", &pid, "Delegate", "b", "true"]);
    words.extend([
        "Description",
        "s",
        "Commands of Tripod",
        "CollectMode",
        "s",
        "inactive-or-failed",
    ]);
    words.extend(properties.iter().flatten().map(String::as_str));
    let count = new_slice.map_or(0, |(_, properties)| properties.len() + 1).to_string();
    if let Some((slice, properties)) = new_slice {
        words.extend(["1", slice, &count, "StopWhenUnneeded", "b", "true"]);
        words.extend(properties.iter().flatten().map(String::as_str));
    } else {
        words.push("0");
    }
    call(Manager::User, "busctl", &words).map(drop)
}

fn call(manager: Manager, program: &str, words: &[&str]) -> io::Result<String> {
    let mut command = Command::new(program);
    // The caller's variables may name another bus, or none.
    let runtime = format!("/run/user/{}", geteuid().as_raw());
    command.env_clear().env("PATH", "/usr/bin:/bin:/run/current-system/sw/bin");
    command
        .env("DBUS_SESSION_BUS_ADDRESS", format!("unix:path={runtime}/bus"))
        .env("XDG_RUNTIME_DIR", runtime);
    command.args((manager == Manager::User).then_some("--user")).args(words);
    // In a process group of its own, Ctrl-Z does not stop it while this process waits.
    let (mut answers, writer) = io::pipe()?;
    let mut child = command
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .process_group(0)
        .spawn()?;
    drop(command);
    let deadline = Instant::now() + TIMEOUT;
    let mut answer = Vec::new();
    let mut chunk = [0; 1024];
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        if !crate::fifo::wait_for_any(&[answers.as_fd()], Some(left))[0] {
            continue;
        }
        let len = answers.read(&mut chunk)?;
        answer.extend(&chunk[..len]);
        if len == 0 {
            let text = String::from_utf8_lossy(&answer).trim().to_owned();
            return if child.wait()?.success() { Ok(text) } else { Err(io::Error::other(text)) };
        }
    }
    child.kill()?;
    child.wait()?;
    Err(io::Error::new(io::ErrorKind::TimedOut, "systemd does not answer"))
}
