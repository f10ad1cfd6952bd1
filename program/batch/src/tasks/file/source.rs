//! Finds and reads the task file: the file that the command line names, or the nearest
//! `tasks.toml`.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::{env, fs};

use tripod_os::private;
use tripod_text::console::say;
use tripod_text::text_file;

use super::error::TaskFileError;
use super::syntax::{self, TaskFileContents};
use crate::tasks::freshness::{Request, hash_of};

const DEFAULT: &str = "tasks.toml";
/// A larger task file is an error. This size leaves room for a million tasks.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug)]
pub struct TaskFile {
    /// The path of the file, relative to the directory in which the tasks run.
    pub path: PathBuf,
    /// The directory in which the tasks run; `None` if it is the working directory.
    pub directory: Option<PathBuf>,
    pub(super) contents: TaskFileContents,
}

impl TaskFile {
    /// Finds and reads the task file for the `words` of the command line. Also returns the words
    /// that name tasks.
    ///
    /// The first word names the task file if that file has tasks. If the word names any other file,
    /// it can still name a task, because a task often creates a file with its own name.
    pub fn find(words: &[OsString]) -> Result<(Self, &[OsString]), TaskFileError> {
        let Some((first, rest)) = words.split_first() else {
            return Ok((Self::nearest().ok_or(TaskFileError::NoFile)??, words));
        };
        let path = Path::new(first);
        let named =
            read(path).map(|contents| Self { path: path.into(), directory: None, contents });
        if first == "-" || named.as_ref().is_ok_and(|file| !file.contents.entries.is_empty()) {
            return Ok((named?, rest));
        }
        match Self::nearest() {
            Some(Ok(file)) if first.to_str().is_some_and(|name| file.has(name)) => {
                Ok((file, words))
            }
            Some(file) if !is_like_a_file(path) => Ok((file?, words)),
            None if !is_like_a_file(path) => Err(TaskFileError::NoFileFor(path.into())),
            _ => Ok((named?, rest)),
        }
    }

    /// The request for a run of this file. `options` must tell all else of the command line.
    pub fn request(&self, options: &str) -> Request {
        Request::new(&self.contents.sha256, options)
    }

    /// The path for messages.
    pub(super) fn shown(&self) -> PathBuf {
        self.directory.as_deref().unwrap_or(Path::new("")).join(&self.path)
    }

    fn nearest() -> Option<Result<Self, TaskFileError>> {
        let here = env::current_dir().ok()?;
        // Below `/tmp`, any user could create tasks for others.
        let is_usable = |path: PathBuf| path.is_file() && !private::is_planted(&path);
        let found = here.ancestors().find(|directory| is_usable(directory.join(DEFAULT)))?;
        let directory = (found != here).then(|| found.to_owned());
        let file = Self { path: DEFAULT.into(), directory, contents: TaskFileContents::default() };
        Some(read(&file.shown()).map(|contents| Self { contents, ..file }))
    }

    /// Whether the file has a task with this name, or a task whose matrix may produce the name.
    fn has(&self, name: &str) -> bool {
        let mut rests = self.contents.entries.iter().filter_map(|it| name.strip_prefix(&it.name));
        rests.any(|rest| rest.is_empty() || rest.starts_with(':'))
    }
}

fn is_like_a_file(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| !found.is_dir())
        || path.components().count() > 1
        || path.extension().is_some()
}

fn read(path: &Path) -> Result<TaskFileContents, TaskFileError> {
    let is_stdin = path == Path::new("-");
    if is_stdin && io::stdin().is_terminal() {
        say("reading tasks from the terminal; end with Ctrl-D");
    }
    let text = if is_stdin {
        text_file::read_from(io::stdin(), FILE_BYTES_MAX)
    } else {
        text_file::read(path, FILE_BYTES_MAX)
    };
    let text = text.map_err(|error| TaskFileError::Read { file: path.into(), error })?;
    let contents = syntax::read(&text).map_err(|it| TaskFileError::invalid(path, vec![it]))?;
    Ok(TaskFileContents { sha256: hash_of(text.as_bytes()), ..contents })
}
