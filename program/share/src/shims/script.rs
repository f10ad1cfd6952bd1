//! The text of a shim: how it calls Tripod, or the [stand-in](super::stand_in) if Tripod is gone.
//!
//! A shim has the first of three forms that works on the system:
//!
//! 1. `env` searches Tripod's folder and then that of the stand-in. For that, it puts both at the
//!    front of `PATH`, and Tripod [takes them out again](restore_path).
//! 2. `tripod-share` is the interpreter. Such a shim needs Tripod.
//! 3. A shell chooses the program. That is the last choice, because a shell drops variables such as
//!    `npm_config_@scope:registry` and exported functions.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, io};

use tripod_os::exec;
use tripod_os::process::is_shortage;

use super::stand_in;

/// The second line of every shim.
pub(super) const MARK: &str = "# Written by `tripod share install`.";
/// The argument in the first line of a shim, which `=TIME` of `--max-wait` may follow.
const SCRIPT_OPTION: &str = "--shim-script";
const ENV: &str = "/usr/bin/env";
const SMALL_PROGRAM: &str = "tripod-share";

/// What the shims of one installation call.
pub(super) struct ShimTarget {
    /// The line before the mark, unless the shims are scripts for the shell.
    first_line: Option<Vec<u8>>,
    program: PathBuf,
    stand_in: PathBuf,
    /// The arguments before the name of the tool.
    arguments: String,
}

impl ShimTarget {
    /// `program` is `tripod-share` if it `is_small`, and otherwise `tripod`.
    ///
    /// # Errors
    /// If the system lacks the resources to try `env`. A lesser form would outlast that shortage.
    pub(super) fn new(
        program: PathBuf,
        is_small: bool,
        stand_in: PathBuf,
        max_wait: Option<&str>,
    ) -> io::Result<Self> {
        let max_wait = max_wait.map(|time| format!("={}", time.replace(' ', "")));
        let verb = if is_small { "" } else { "share " };
        let arguments = format!("{verb}{SCRIPT_OPTION}{}", max_wait.unwrap_or_default());
        let mut caller = Self { first_line: None, program, stand_in, arguments };
        if is_small {
            let lines = [caller.line_for_env()?, caller.line_for_program()];
            let fits = |line: &Vec<u8>| line.len() <= exec::interpreter_line_bytes_max();
            caller.first_line = lines.into_iter().flatten().find(fits);
        }
        Ok(caller)
    }

    /// `None` if `PATH` cannot hold the folders, or if `env` lacks the option `-S`, as that of
    /// BusyBox does.
    fn line_for_env(&self) -> io::Result<Option<Vec<u8>>> {
        let Some(option) = self.option_of_env() else { return Ok(None) };
        let mut trial = Command::new(ENV);
        trial.arg(OsStr::from_bytes(&option)).arg("--version").stdin(Stdio::null());
        let works = match trial.output() {
            Err(error) if is_shortage(&error) => return Err(error),
            tried => tried.is_ok_and(|output| output.stdout.starts_with(SMALL_PROGRAM.as_bytes())),
        };
        let words = [b"#!", ENV.as_bytes(), b" ", &option, b" ", self.arguments.as_bytes()];
        Ok(works.then(|| words.concat()))
    }

    fn option_of_env(&self) -> Option<Vec<u8>> {
        let folders = env::join_paths([self.program.parent()?, self.stand_in.parent()?]).ok()?;
        let mut option = b"-S PATH=\"".to_vec();
        for byte in folders.as_bytes() {
            match byte {
                b' ' => option.extend(b"\\_"),
                b'"' | b'$' | b'\\' => option.extend([b'\\', *byte]),
                _ if byte.is_ascii_control() => return None,
                _ => option.push(*byte),
            }
        }
        option.extend(format!(":${{PATH}}\" {SMALL_PROGRAM}").as_bytes());
        Some(option)
    }

    fn line_for_program(&self) -> Option<Vec<u8>> {
        let path = self.program.as_os_str().as_bytes();
        let is_one_word = !path.iter().any(u8::is_ascii_whitespace);
        is_one_word.then(|| [b"#!", path, b" ", self.arguments.as_bytes()].concat())
    }

    /// The text of the shim for `tool`.
    pub(super) fn script(&self, tool: &str) -> Vec<u8> {
        let mark = format!("\n{MARK}\n");
        if let Some(line) = &self.first_line {
            return [line, mark.as_bytes()].concat();
        }
        let [program, stand_in] = [&self.program, &self.stand_in].map(|it| quoted(it.as_ref()));
        let tool = quoted(tool.as_ref());
        let call = |path: &[u8]| {
            [b"exec ", path, b" ", self.arguments.as_bytes(), b" ", &tool, b" \"$@\""].concat()
        };
        let choice =
            [b"test -x ", &program[..], b" && ", &call(&program), b" || ", &call(&stand_in)];
        [b"#!/bin/sh", mark.as_bytes(), &choice.concat(), b"\n"].concat()
    }
}

/// If the kernel has started this program for a shim, rewrites `arguments` as
/// `--shim [--max-wait=TIME] -- TOOL ...`. Call this while the process has a single thread.
pub(crate) fn expand_script_call(arguments: &mut Vec<OsString>) {
    let [option, script, ..] = &arguments[..] else { return };
    let Some(rest) = option.to_str().and_then(|option| option.strip_prefix(SCRIPT_OPTION)) else {
        return;
    };
    let max_wait = (!rest.is_empty()).then(|| format!("--max-wait{rest}").into());
    let tool = Path::new(script).file_name().unwrap_or_default().to_owned();
    arguments.splice(..2, ["--shim".into()].into_iter().chain(max_wait).chain(["--".into(), tool]));
    restore_path();
}

/// Removes the two folders that `env` has put at the front of `PATH`.
fn restore_path() {
    let path = env::var_os("PATH").unwrap_or_default();
    let parts =
        Vec::from_iter(path.as_bytes().splitn(3, |byte| *byte == b':').map(OsStr::from_bytes));
    if let [_, second, original] = parts[..]
        && Path::new(second).ends_with(stand_in::FOLDER)
    {
        exec::set_own_path(Some(original).filter(|path| !path.is_empty()));
    }
}

/// The program of Tripod that a shim calls.
pub(super) fn called_program(script: &[u8]) -> Option<PathBuf> {
    let mut lines = script.split(|byte| *byte == b'\n');
    let first = lines.next()?.strip_prefix(b"#!")?;
    let path_of = |bytes: &[u8]| PathBuf::from(OsStr::from_bytes(bytes));
    if let Some(folders) = first.strip_prefix(format!("{ENV} -S PATH=\"").as_bytes()) {
        return Some(path_of(&first_folder(folders)).join(SMALL_PROGRAM));
    }
    if first != b"/bin/sh" {
        return first.split(|byte| *byte == b' ').next().map(path_of);
    }
    let mut words =
        lines.filter_map(|line| line.strip_prefix(b"test -x ").or(line.strip_prefix(b"exec ")));
    words.next().map(|words| path_of(&first_word(words)))
}

/// The first folder of a `PATH` that is escaped for `env`.
fn first_folder(path: &[u8]) -> Vec<u8> {
    let mut folder = Vec::new();
    let mut bytes = path.iter().copied().take_while(|byte| *byte != b':');
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => folder.extend(bytes.next().map(|it| if it == b'_' { b' ' } else { it })),
            _ => folder.push(byte),
        }
    }
    folder
}

/// The first word of a line of shell, without the quotes that [`quoted`] adds.
fn first_word(line: &[u8]) -> Vec<u8> {
    let mut word = Vec::new();
    let mut is_quoted = false;
    let mut bytes = line.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\'' => is_quoted = !is_quoted,
            b'\\' if !is_quoted => word.extend(bytes.next()),
            b' ' if !is_quoted => break,
            _ => word.push(byte),
        }
    }
    word
}

pub(super) fn quoted(word: &OsStr) -> Vec<u8> {
    let parts: Vec<&[u8]> = word.as_bytes().split(|byte| *byte == b'\'').collect();
    [b"'", &parts.join(&b"'\\''"[..])[..], b"'"].concat()
}
