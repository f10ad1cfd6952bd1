//! A command of `tripod xargs`: how it starts, and how its result affects the exit code.
//!
//! As under `xargs`, it shares the output and the process group of its caller, so it can use the
//! terminal.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::FileTypeExt;
use std::process::{self, Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use tripod_os::process::reaper::ExitStatus;
use tripod_os::signal::{SIGHUP, SIGINT};
use tripod_os::{exec, files};
use tripod_runner::command::{CommandOutcome, Program, SLOT, Starter};
use tripod_runner::slots::Slot;
use tripod_text::printable::one_line;

use super::EXIT_ERROR;
use super::options::XargsOptions;
use crate::terminal::{StdoutMark, open_terminal};
use tripod_batch::Stop;
use tripod_batch::engine::FrontEnd;
use tripod_batch::output::report::reason_with_hint;
use tripod_batch::output::{ComposedCommand, ConsoleWriter, FinishedJob};

const EXIT_FAILED: u8 = 123;
const EXIT_GAVE_UP: u8 = 124;
const EXIT_KILLED: u8 = 125;
const EXIT_CANNOT_RUN: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;

/// The options and the status that all commands of a run share.
#[derive(Debug)]
pub(super) struct XargsRun {
    pub(super) options: XargsOptions,
    has_failure: AtomicBool,
    /// The exit code of `xargs`, once the result of a command has stopped the run.
    halted: OnceLock<u8>,
}

#[derive(Debug)]
pub(super) struct XargsCommand {
    words: Vec<OsString>,
    text: OsString,
    slot: Slot,
    is_missing: AtomicBool,
    /// The state of standard output when the latest attempt started; `None` before the first
    /// attempt.
    started_at: Mutex<Option<StdoutMark>>,
    shared: Arc<XargsRun>,
}

impl XargsRun {
    pub(super) fn new(options: XargsOptions) -> Self {
        Self { options, has_failure: AtomicBool::new(false), halted: OnceLock::new() }
    }
}

impl FrontEnd for XargsRun {
    fn stop_for(&self, signal: i32) -> Stop {
        // A terminal sends SIGINT and SIGHUP to the commands too. Let them run on, since they may
        // want to clean up.
        if matches!(signal, SIGINT | SIGHUP) { Stop::Starts } else { Stop::Running }
    }

    fn exit_code(&self, signal: Option<i32>, has_error: bool) -> u8 {
        match (signal, self.halted.get()) {
            (Some(signal), _) => 128 + u8::try_from(signal).unwrap_or(0),
            (None, Some(code)) => *code,
            _ if self.has_failure.load(Ordering::SeqCst) => EXIT_FAILED,
            _ if has_error => EXIT_ERROR,
            _ => 0,
        }
    }
}

impl XargsCommand {
    /// Creates a command. `words` must contain at least the name of the program.
    pub(super) fn new(words: Vec<Vec<u8>>, slot: Slot, shared: Arc<XargsRun>) -> Self {
        let text = words.iter().map(|word| shown(word)).collect::<Vec<_>>().join(&b' ');
        let words = words.into_iter().map(OsString::from_vec).collect();
        let (is_missing, started_at) = Default::default();
        Self { words, text: OsString::from_vec(text), slot, is_missing, started_at, shared }
    }

    /// The question that `-p` asks about this command.
    pub(super) fn question(&self) -> Vec<u8> {
        [self.text.as_bytes(), b"?..."].concat()
    }

    fn started_at(&self) -> MutexGuard<'_, Option<StdoutMark>> {
        self.started_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start(&self, command: &mut process::Command) -> io::Result<Child> {
        let options = &self.shared.options;
        command.stdout(Stdio::inherit()).stderr(Stdio::inherit());
        command.stdin(match (options.opens_terminal, &options.file) {
            (true, _) => open_terminal()?.into(),
            (false, Some(_)) if self.started_at().is_some() && has_data_on_stdin() => {
                return Err(io::Error::other(
                    "it may have used up its standard input; add </dev/null if it reads none",
                ));
            }
            (false, Some(_)) => Stdio::inherit(),
            (false, None) => Stdio::null(),
        });
        // The runner sets this variable, but here it belongs to a `parallel` around this program,
        // if there is one.
        match std::env::var_os(SLOT) {
            Some(slot) => command.env(SLOT, slot),
            None => command.env_remove(SLOT),
        };
        if let Some(name) = &options.slot_variable {
            command.env(OsStr::from_bytes(name), (self.slot.number() - 1).to_string());
        }
        let mark = StdoutMark::now();
        command.spawn().inspect(|_| *self.started_at() = Some(mark))
    }

    /// The exit code of `xargs`, if this outcome stops the run.
    fn fatal_code(&self, outcome: &CommandOutcome) -> Option<u8> {
        match outcome {
            CommandOutcome::Exited(ExitStatus::Code(255)) => Some(EXIT_GAVE_UP),
            CommandOutcome::Exited(ExitStatus::Code(_)) | CommandOutcome::Killed => None,
            CommandOutcome::Exited(_) | CommandOutcome::TimedOut | CommandOutcome::OutOfMemory => {
                Some(EXIT_KILLED)
            }
            CommandOutcome::Error(_) if self.is_missing.load(Ordering::SeqCst) => {
                Some(EXIT_NOT_FOUND)
            }
            CommandOutcome::Error(_) | CommandOutcome::Starved(_) => Some(EXIT_CANNOT_RUN),
        }
    }
}

impl Starter for XargsCommand {
    fn shares_process_group(&self) -> bool {
        true
    }

    fn spawn(&self, mut command: process::Command) -> io::Result<Child> {
        if self.shared.options.is_verbose {
            // Ignore errors: the command should run even if standard error has no reader.
            let _ = io::stderr().write_all(&[self.text.as_bytes(), b"\n"].concat());
        }
        match self.start(&mut command) {
            // Run a script without `#!` in the shell, as execvp(3) does.
            Err(error) if exec::is_unknown_format(&error) => {
                let mut shell = process::Command::new("/bin/sh");
                shell.args(["-c", r#"exec "$0" "$@""#]).args(&self.words);
                shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
                self.start(&mut shell)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.is_missing.store(true, Ordering::SeqCst);
                Err(error)
            }
            started => started,
        }
    }
}

impl ComposedCommand for XargsCommand {
    fn text(&self) -> &OsStr {
        &self.text
    }

    fn program(&self) -> Program {
        let name = self.words[0].clone();
        let arguments = self.words[1..].to_vec();
        Program::Words { name, found: None, arguments }
    }

    fn may_have_printed(&self) -> bool {
        self.started_at().is_some_and(StdoutMark::may_have_changed)
    }

    fn concluded(&self, outcome: &CommandOutcome) -> Option<Stop> {
        self.shared.has_failure.fetch_or(!outcome.is_success(), Ordering::SeqCst);
        let code = self.fatal_code(outcome)?;
        self.shared.halted.get_or_init(|| code);
        Some(Stop::Starts)
    }

    fn print(
        &self,
        finished: &FinishedJob,
        budget_bytes: u64,
        console: &ConsoleWriter,
    ) -> io::Result<()> {
        let is_interrupt = finished.outcome.is_interrupt();
        let is_fatal = self.fatal_code(&finished.outcome).is_some();
        if is_fatal && !is_interrupt {
            let name = self.words[0].display();
            let reason = reason_with_hint(finished, budget_bytes);
            let note = match finished.outcome {
                CommandOutcome::Error(_) | CommandOutcome::Starved(_) => {
                    format!("tripod: {reason}")
                }
                _ => format!("tripod: {name}: {reason}; no more commands start"),
            };
            console.write_printable(&one_line(note));
        }
        Ok(())
    }
}

/// Whether standard input is something other than a terminal or `/dev/null`.
fn has_data_on_stdin() -> bool {
    files::file_type(io::stdin()).is_some_and(|kind| !kind.is_char_device())
}

/// A word as `xargs -t` shows it: in quotes if a shell needs them, with escapes for control
/// characters.
fn shown(word: &[u8]) -> Vec<u8> {
    let is_special = |byte: &u8| b" !\"$&'()*;<=>?[\\^`|".contains(byte) || byte.is_ascii_control();
    let is_text = str::from_utf8(word).is_ok();
    let needs_quotes = matches!(word, [] | [b'#' | b'~', ..] | b"{" | b"}");
    if is_text && !needs_quotes && !word.iter().any(is_special) {
        return word.to_vec();
    }
    let is_plain =
        |byte: &u8| b" '".contains(byte) || !(is_special(byte) || b"#~{}".contains(byte));
    if is_text && word.contains(&b'\'') && word.iter().all(is_plain) {
        return [b"\"", word, b"\""].concat();
    }
    let mut out = b"'".to_vec();
    let mut is_in_escapes = false;
    let bytes = word.utf8_chunks().flat_map(|chunk| {
        let valid = chunk.valid().bytes().map(|byte| (byte, byte.is_ascii_control()));
        valid.chain(chunk.invalid().iter().map(|byte| (*byte, true)))
    });
    for (byte, is_escaped) in bytes {
        match (is_in_escapes, is_escaped) {
            (false, true) => out.extend(b"'$'"),
            (true, false) if byte != b'\'' => out.extend(b"''"),
            _ => {}
        }
        is_in_escapes = is_escaped;
        match byte {
            0x07..=0x0d => out.extend([b'\\', b"abtnvfr"[usize::from(byte - 0x07)]]),
            _ if is_escaped => out.extend(format!("\\{byte:03o}").bytes()),
            b'\'' => out.extend(br"'\''"),
            _ => out.push(byte),
        }
    }
    out.push(b'\'');
    out
}
