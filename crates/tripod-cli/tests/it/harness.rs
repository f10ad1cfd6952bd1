//! Runs the binary in temporary directories.

use std::fs::{File, Permissions};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, mpsc};

use tempfile::TempDir;
use tripod_testing::{DEADLINE, skip};

pub(crate) mod http;
pub(crate) mod server;

/// Locked by every test that loads the machine, shared or exclusively.
static MACHINE: RwLock<()> = RwLock::new(());

/// Locks the machine together with other tests.
pub(crate) fn shared_machine() -> RwLockReadGuard<'static, ()> {
    MACHINE.read().unwrap_or_else(PoisonError::into_inner)
}

/// Locks the machine exclusively, for measurements that other tests would disturb.
pub(crate) fn quiet_machine() -> RwLockWriteGuard<'static, ()> {
    MACHINE.write().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the program runs the code of macOS and FreeBSD, where a test expects other values.
pub(crate) fn is_portable() -> bool {
    tripod_os::portable::is_selected()
}

/// Whether to leave out a promise that only Linux keeps, which is then reported as a skip.
/// `docs/guide/systems.md` lists those promises.
pub(crate) fn lacks_linux() -> bool {
    if is_portable() {
        tripod_testing::skip("kernel support for Linux's own interfaces");
    }
    is_portable()
}

/// A temporary directory to run the binary in.
pub(crate) struct TestDir {
    folder: TempDir,
    /// The home directory, so that the settings and estimates of the user have no effect.
    home: TempDir,
    _machine: Option<RwLockReadGuard<'static, ()>>,
}

impl TestDir {
    pub(crate) fn new() -> Self {
        Self::of(Some(shared_machine()))
    }

    /// For tests that have already locked the machine.
    pub(crate) fn on_quiet_machine(_machine: &RwLockWriteGuard<'_, ()>) -> Self {
        Self::of(None)
    }

    /// A second directory for the same test. Locking the machine twice could wait for ever.
    pub(crate) fn beside(&self) -> Self {
        Self::of(None)
    }

    fn of(machine: Option<RwLockReadGuard<'static, ()>>) -> Self {
        let [folder, home] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        Self { folder, home, _machine: machine }
    }

    pub(crate) fn home(&self) -> &Path {
        self.home.path()
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// The directory of the ledger.
    pub(crate) fn ledger(&self) -> PathBuf {
        self.home().join("ledger")
    }

    /// `tripod map` with `arguments`, in the directory.
    pub(crate) fn map<S: AsRef<std::ffi::OsStr>>(&self, arguments: &[S]) -> Command {
        let mut command = self.tripod("map");
        command.args(arguments);
        command
    }

    /// `tripod` with a verb, in the directory.
    pub(crate) fn tripod(&self, verb: &str) -> Command {
        let mut command = self.program(env!("CARGO_BIN_EXE_tripod"));
        command.arg(verb);
        command
    }

    /// One of our programs, in the directory.
    pub(crate) fn program(&self, path: &str) -> Command {
        let mut command = Command::new(path);
        command.current_dir(self.path());
        command.env_remove("TRIPOD_LOG").stdin(Stdio::null());
        // Lines of progress come by the clock, so a busy machine would add them to any output.
        command.env("TRIPOD_PROGRESS", "none");
        command.env("XDG_CONFIG_HOME", self.home()).env("XDG_DATA_HOME", self.home());
        // Many tests read a log while its run is active, and need to know where it is.
        command.env("XDG_STATE_HOME", self.home()).env("TRIPOD_LOGS", "here");
        // Each test has a machine of its own, even if the tests run under `tripod share`.
        command
            .env("TRIPOD_SHARE_DIR", self.ledger())
            // `xtask verify guest` tests control groups.
            .env("TRIPOD_SHARE_CGROUPS", "false")
            .env_remove("TRIPOD_SHARED")
            .env_remove("MAKEFLAGS")
            .env_remove("CUDA_VISIBLE_DEVICES");
        // Tests set these in dotenv files, which the developer's environment would override.
        for name in ["A", "B", "FOLDER", "NAME", "TOKEN", "URL"] {
            command.env_remove(name);
        }
        heed_signals(&mut command);
        command
    }

    /// Runs `tripod map` with `input`, and returns its output.
    pub(crate) fn run<S: AsRef<std::ffi::OsStr>>(&self, arguments: &[S], input: &[u8]) -> Output {
        let command = self.map(arguments);
        let input = input.to_vec();
        within_deadline(move || run_on(command, &input))
    }

    /// A terminal for [`assert_session!`]: runs a line that begins with `tripod`, without a shell,
    /// and with `input`.
    pub(crate) fn terminal(&self, input: &'static str) -> impl Fn(&str) -> String {
        move |line| {
            let words = shlex::split(line).unwrap();
            let mut command = self.tripod(&words[1]);
            command.args(&words[2..]).env_remove("COLUMNS").env_remove("TRIPOD_KEYS");
            transcript(&within_deadline(move || run_on(command, input.as_bytes())))
        }
    }

    /// Lets other users read the directory, like a home directory created with a umask of 022.
    pub(crate) fn open_to_others(&self) {
        std::fs::set_permissions(self.path(), Permissions::from_mode(0o755)).unwrap();
    }

    /// Creates a named pipe, which shows when commands write to it and when the last one has ended.
    pub(crate) fn fifo(&self) -> PathBuf {
        let path = self.path().join("fifo");
        let made = Command::new("mkfifo").arg(&path).status().unwrap();
        assert!(made.success());
        path
    }
}

/// Resets the signal handling of `command`. `nohup`, and shells that start tests in the background,
/// ignore some signals, which children inherit.
#[expect(unsafe_code, reason = "the standard library cannot set this")]
pub(crate) fn heed_signals(command: &mut Command) {
    let heed = || {
        for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT] {
            // SAFETY: the default action involves no handler.
            unsafe { libc::signal(signal, libc::SIG_DFL) };
        }
        Ok(())
    };
    // SAFETY: between fork and exec it only calls signal(2), which is safe there.
    unsafe { command.pre_exec(heed) };
}

/// The user `nobody` of Debian, as another user of this machine.
pub(crate) const OTHER_USER: u32 = 65534;

/// Whether this test can act as another user, which only root can. Reports a skip if not.
pub(crate) fn can_be_another_user() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        skip("root, to act as another user");
    }
    is_root
}

/// Whether the shell command `mounts` works in a mount namespace of its own. Reports a skip if not.
pub(crate) fn can_mount(mounts: &str) -> bool {
    let probe = ["--map-root-user", "--mount", "sh", "-c", mounts];
    let reason = match Command::new("unshare").args(probe).output() {
        Ok(output) if output.status.success() => return true,
        Ok(output) => stderr(&output),
        Err(error) => format!("unshare: {error}"),
    };
    skip(&format!("a mount namespace: {reason}"));
    false
}

/// `program`, run by [`OTHER_USER`]. The directory must be [open](TestDir::open_to_others).
pub(crate) fn as_other_user(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.uid(OTHER_USER).gid(OTHER_USER);
    command
}

/// Runs `command` with `input`, and returns its output.
pub(crate) fn run_on(mut command: Command, input: &[u8]) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    std::thread::scope(|scope| {
        // Writing fails if the command does not read its input.
        scope.spawn(move || stdin.write_all(input));
        child.wait_with_output().unwrap()
    })
}

/// Runs `work`, and fails if it takes too long.
pub(crate) fn within_deadline<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, receiver) = mpsc::channel();
    let thread = std::thread::spawn(move || sender.send(work()));
    match receiver.recv_timeout(DEADLINE) {
        Ok(value) => value,
        Err(mpsc::RecvTimeoutError::Timeout) => panic!("took longer than {DEADLINE:?}"),
        Err(mpsc::RecvTimeoutError::Disconnected) => match thread.join() {
            Err(panic) => std::panic::resume_unwind(panic),
            Ok(_) => unreachable!("the thread sends before it ends"),
        },
    }
}

/// The reading end of a named pipe that commands hold open while they run.
pub(crate) struct PipeReader(BufReader<File>);

impl PipeReader {
    /// Waits until the first command has opened the pipe.
    pub(crate) fn open(fifo: &Path) -> Self {
        let fifo = fifo.to_owned();
        within_deadline(move || Self(BufReader::new(File::open(fifo).unwrap())))
    }

    /// Waits for `count` lines.
    pub(crate) fn lines(self, count: usize) -> (Self, Vec<String>) {
        within_deadline(move || {
            let mut reader = self.0;
            let lines = (0..count).map(|_| {
                let mut line = String::new();
                assert_ne!(reader.read_line(&mut line).unwrap(), 0, "no process holds the pipe");
                line.trim_end().to_owned()
            });
            let lines = lines.collect();
            (Self(reader), lines)
        })
    }

    /// Waits until no process holds the pipe, and returns the remaining text. No process may open
    /// the pipe anew meanwhile: a pipe does not remember that it had no writer.
    pub(crate) fn until_all_are_gone(self) -> String {
        within_deadline(move || {
            let mut rest = String::new();
            let mut reader = self.0;
            reader.read_to_string(&mut rest).unwrap();
            rest
        })
    }
}

pub(crate) fn wait(mut child: Child) -> Output {
    child.stdin.take();
    within_deadline(move || child.wait_with_output().unwrap())
}

pub(crate) fn send(signal: &str, pid: u32) {
    assert!(kill(signal, pid.into()), "there is no process {pid}");
}

/// Sends a `signal` such as `-TERM` to a process, or to a group if `id` is negative. Returns
/// whether that has succeeded. The shell does it, because a slim system has no program `kill`.
pub(crate) fn kill(signal: &str, id: i64) -> bool {
    let line = format!("kill {signal} {id}");
    Command::new("sh").args(["-c", &line]).output().unwrap().status.success()
}

/// The runner process of a supervisor; `None` before the fork.
pub(crate) fn runner_of(supervisor: u32) -> Option<u32> {
    let children = if is_portable() {
        stdout(&Command::new("pgrep").args(["-o", "-P", &supervisor.to_string()]).output().unwrap())
    } else {
        std::fs::read_to_string(format!("/proc/{supervisor}/task/{supervisor}/children")).unwrap()
    };
    children.split_whitespace().next().map(|pid| pid.parse().unwrap())
}

/// The state of a process, such as `T` for stopped; `None` if it has ended.
pub(crate) fn state_of(pid: impl std::fmt::Display) -> Option<char> {
    let state = if is_portable() {
        let shown = Command::new("ps").args(["-o", "state=", "-p", &pid.to_string()]).output();
        stdout(&shown.unwrap()).trim().chars().next()
    } else {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()
    };
    state.filter(|state| *state != 'Z')
}

pub(crate) fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The exit code and both streams of a command, as one text for `insta::assert_snapshot!`.
///
/// Placeholders stand for what differs between runs: temporary directories, dates, ports and
/// durations.
pub(crate) fn transcript(output: &Output) -> String {
    transcript_with(output, &[])
}

/// Like [`transcript`], but first replaces the matches of each regular expression with the text
/// beside it.
pub(crate) fn transcript_with(output: &Output, redactions: &[(&str, &str)]) -> String {
    const USUAL: [(&str, &str); 5] = [
        // The end of a summary depends on what could be measured, and on the load of the machine.
        (r"(commands?: \d+ succeeded[^;\n]*); .*", "$1; [TIME AND MEMORY]"),
        (r"(/[\w.-]+)*/\.tmp\w{6}", "[TMP]"),
        (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z| UTC)?", "[TIME]"),
        (r"127\.0\.0\.1:\d{4,5}", "127.0.0.1:[PORT]"),
        (r"\b\d+(h \d\dm|m \d\ds|(\.\d+)? m?s)\b", "[DURATION]"),
    ];
    let code = output.status.code().map_or(output.status.to_string(), |code| code.to_string());
    let mut text = format!("exit code: {code}\n");
    for (name, printed) in [("stdout", stdout(output)), ("stderr", stderr(output))] {
        if !printed.is_empty() {
            text += &format!("--- {name}\n{printed}");
        }
    }
    for (pattern, placeholder) in redactions.iter().chain(&USUAL) {
        let regex = regex::bytes::RegexBuilder::new(pattern).unicode(false).build().unwrap();
        let redacted = regex.replace_all(text.as_bytes(), placeholder.as_bytes());
        text = String::from_utf8_lossy(&redacted).into_owned();
    }
    text
}

/// Checks a terminal session, which is an inline snapshot. Each of its lines that begins with `$`
/// is passed to `run`, and the lines below it must be the [transcript](transcript_with) that `run`
/// returns. The exit code 0 and the heading of standard output are left out.
macro_rules! assert_session {
    ($run:expr, @$session:literal) => {
        insta::assert_snapshot!($crate::harness::replay($session, $run), @$session)
    };
}
pub(crate) use assert_session;

pub(crate) fn replay(session: &str, run: impl Fn(&str) -> String) -> String {
    let lines = session.lines().filter_map(|line| line.trim_start().strip_prefix("$ "));
    let all: String = lines.map(|line| format!("$ {line}\n{}", run(line))).collect();
    let brief = all.lines().filter(|line| !["exit code: 0", "--- stdout"].contains(line));
    brief.flat_map(|line| [line.trim_end(), "\n"]).collect()
}

/// Like [`assert_session!`], but the lines that begin with `$` are one script, so they share
/// variables, functions and the directory. `shell` runs that script and returns what it prints,
/// which must be the lines below each command.
///
/// Empty lines and those that begin with `#` are for the reader. `$?` does not last from one line
/// to the next.
macro_rules! assert_shell_session {
    ($shell:expr, @$session:literal) => {
        insta::assert_snapshot!($crate::harness::replay_in_shell($session, $shell), @$session)
    };
}
pub(crate) use assert_shell_session;

pub(crate) fn replay_in_shell(session: &str, shell: impl FnOnce(&str) -> String) -> String {
    let mut script = String::new();
    for line in session.trim().lines().map(str::trim_start) {
        let command = line.strip_prefix("$ ");
        if command.is_some() || line.is_empty() || line.starts_with("# ") {
            let quoted = line.replace('\'', r"'\''");
            script += &format!("printf '%s\\n' '{quoted}'\n{}\n", command.unwrap_or_default());
        }
    }
    let printed = shell(&script);
    // A snapshot ignores white space at its end.
    assert_eq!(&printed[printed.trim_end().len()..], "\n", "at the end of:\n{printed}");
    printed
}

/// The output of `--json`.
pub(crate) fn records(output: &Output) -> Vec<serde_json::Value> {
    stdout(output).lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// The example that uses a given amount of memory.
pub(crate) fn hog() -> PathBuf {
    example("hog")
}

/// The path of an example of this crate.
pub(crate) fn example(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_BIN_EXE_tripod")).parent().unwrap();
    let example = folder.join("examples").join(name);
    assert!(example.exists(), "build it first: cargo build -p tripod-cli --example {name}");
    example
}

/// Repeats a read that a signal has interrupted. The kernel never restarts one on a socket with a
/// timeout (signal(7)), and the end of another test's child is enough to interrupt it.
pub(crate) fn uninterrupted<T>(mut read: impl FnMut() -> std::io::Result<T>) -> std::io::Result<T> {
    loop {
        match read() {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
