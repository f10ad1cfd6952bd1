//! A server process that is stopped on drop, and ends with the benchmark.
#![allow(unsafe_code, reason = "prctl and kill are offered by libc only")]

use std::ffi::CString;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use tempfile::TempDir;

use crate::cpu;
use crate::error::BenchError;

/// The maximum time to start or stop a server.
const PATIENCE: Duration = Duration::from_secs(60);

/// Creates a directory for the data of a server, on a disk.
///
/// # Errors
/// If the temporary directory is in memory or not writable.
pub(crate) fn folder() -> Result<TempDir, BenchError> {
    let folder = tempfile::tempdir().map_err(BenchError::prepare("create a data directory"))?;
    if is_in_memory(folder.path()) {
        let why = "the temporary directory is in memory; name one on a disk with TMPDIR";
        return Err(BenchError::prepare("measure what reaches the disk")(io::Error::other(why)));
    }
    Ok(folder)
}

/// A port on loopback that is free at the moment.
pub(crate) fn free_port() -> Result<SocketAddr, BenchError> {
    TcpListener::bind("127.0.0.1:0")
        .and_then(|free| free.local_addr())
        .map_err(BenchError::prepare("find a free port"))
}

fn is_in_memory(path: &Path) -> bool {
    let Ok(path) = CString::new(path.as_os_str().as_bytes()) else { return false };
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut system: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the path ends with a NUL, and `system` is valid for writing during the call.
    let failed = unsafe { libc::statfs(path.as_ptr(), &raw mut system) };
    failed == 0 && system.f_type == libc::TMPFS_MAGIC
}

/// A running process with its data directory.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
    stop: libc::c_int,
    folder: TempDir,
}

impl Server {
    /// Starts `command`, and waits until it `is_ready`. The signal `stop` makes the server end
    /// immediately.
    ///
    /// The server also gets that signal if the benchmark ends unexpectedly. Linux sends it when the
    /// thread that calls this ends, so that must be the main thread.
    ///
    /// # Errors
    /// [`BenchError::Failed`] with the output of the server if it ends early or does not become
    /// ready.
    pub(crate) fn start(
        mut command: Command,
        folder: TempDir,
        stop: libc::c_int,
        mut is_ready: impl FnMut() -> bool,
    ) -> Result<Self, BenchError> {
        let name = command.get_program().to_string_lossy().into_owned();
        let log = folder.path().join("log");
        let prepare = BenchError::prepare("write the log of a server");
        let file = fs::File::create(&log).and_then(|file| Ok((file.try_clone()?, file)));
        let (out, err) = file.map_err(prepare)?;
        command.stdin(Stdio::null()).stdout(Stdio::from(out)).stderr(Stdio::from(err));
        let end_with_parent = move || {
            // SAFETY: this option takes a number and no pointers.
            match unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, stop) } {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            }
        };
        // SAFETY: between fork and exec, `end_with_parent` only makes a system call.
        unsafe { command.pre_exec(end_with_parent) };
        let child = command.spawn();
        let child = child.map_err(|source| BenchError::Start { command: name.clone(), source })?;
        let mut server = Self { child, stop, folder };
        let begin = Instant::now();
        while !is_ready() {
            let ended = server.child.try_wait().ok().flatten();
            if ended.is_some() || begin.elapsed() > PATIENCE {
                let stderr = fs::read_to_string(&log).unwrap_or_default();
                let status = ended.unwrap_or_default();
                return Err(BenchError::Failed { command: name, status, stderr });
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(server)
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Sends a signal to the server and its child processes.
    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        let id = self.child.id();
        let children =
            fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap_or_default();
        let mut ids: Vec<_> =
            children.split_whitespace().filter_map(|child| child.parse().ok()).collect();
        // The supervisor of `tripod` would resume a child that stops before it.
        let place = if signal == rustix::process::Signal::STOP { 0 } else { ids.len() };
        ids.insert(place, id.cast_signed());
        ids.into_iter()
            .filter_map(rustix::process::Pid::from_raw)
            .for_each(|id| _ = rustix::process::kill_process(id, signal));
    }

    /// The CPU time so far of the server's process and of its running child processes.
    pub(crate) fn cpu_time(&self) -> Duration {
        let id = self.child.id();
        let processes = fs::read_dir("/proc").into_iter().flatten().filter_map(Result::ok);
        let times = processes.filter_map(|entry| {
            let own = entry.file_name().to_str()?.parse::<u32>().ok()?;
            let read = |file| fs::read_to_string(entry.path().join(file)).ok();
            let is_of_server = own == id || parent(&read("stat")?)? == id;
            is_of_server.then(|| cpu::time_of(own))?
        });
        times.sum()
    }
}

/// The ID of a process's parent; see proc(5).
fn parent(stat: &str) -> Option<u32> {
    // The program name is in parentheses, and may contain any character.
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(1)?.parse().ok()
}

impl Drop for Server {
    fn drop(&mut self) {
        let id = libc::pid_t::try_from(self.child.id()).expect("a process id fits its own type");
        let ended = |child: &mut Child| -> Option<ExitStatus> { child.try_wait().ok().flatten() };
        if ended(&mut self.child).is_some() {
            return;
        }
        // SAFETY: no pointer is passed. The child was not waited for, so its ID is not reused.
        unsafe { libc::kill(id, self.stop) };
        let begin = Instant::now();
        while ended(&mut self.child).is_none() {
            if begin.elapsed() > PATIENCE {
                // Errors cannot be reported here; the directory is removed in any case.
                _ = self.child.kill().and_then(|()| self.child.wait());
                return;
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Checks that `program` can be run; returns the first line of its `--version` output.
///
/// # Errors
/// [`BenchError::Missing`] with the name of the Debian package if it cannot.
pub(crate) fn version(program: &Path, package: &'static str) -> Result<String, BenchError> {
    let tool = || program.to_string_lossy().into_owned();
    match Command::new(program).arg("--version").output() {
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stdout);
            Ok(said.lines().next().unwrap_or_default().to_owned())
        }
        Err(source) if source.kind() == io::ErrorKind::NotFound => {
            Err(BenchError::Missing { tool: tool(), package })
        }
        Err(source) => Err(BenchError::Start { command: tool(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_of_a_process_with_an_odd_name_is_found() {
        assert_eq!(parent("77 (a ) (b) S 5 77 77 0 -1 4194560 1 2"), Some(5));
        assert_eq!(parent("77 (short) S"), None);
    }

    #[test]
    fn a_server_is_stopped_with_its_value() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut command = Command::new("sleep");
        command.arg("1000");
        let server = Server::start(command, folder, libc::SIGTERM, || true).expect("it starts");
        let process = format!("/proc/{}", server.child.id());
        let folder = server.folder().to_owned();
        assert!(Path::new(&process).exists());
        drop(server);
        assert!(!Path::new(&process).exists() && !folder.exists());
    }

    #[test]
    fn what_a_server_says_before_it_ends_is_told() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut command = Command::new("sh");
        command.args(["-c", "echo no room >&2; exit 3"]);
        let error = Server::start(command, folder, libc::SIGTERM, || false).expect_err("it ends");
        assert!(error.to_string().ends_with("no room\n"), "{error}");
    }

    #[test]
    fn a_missing_server_is_named_with_its_package() {
        let error = version(Path::new("/no/such/server"), "server-15").expect_err("it is missing");
        let expected =
            "`/no/such/server` is not installed; on Debian it is in the package server-15";
        assert_eq!(error.to_string(), expected);
    }
}
