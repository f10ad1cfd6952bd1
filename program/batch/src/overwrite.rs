//! Keeps a verb from writing to a file that it reads, or to secret keys.
//!
//! Files are compared by device and inode, so links and redirections make no difference. Only
//! regular files count: a terminal, a pipe or `/dev/null` can be input and output at once. After
//! `> FILE`, the shell has already emptied the file, and the refusal only keeps the verb from
//! reporting success.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tripod_os::descriptor::Descriptor;
use tripod_text::failure::Failure;
use tripod_text::printable::one_line;

use crate::log::location;
pub use batch::{BatchFiles, WrittenFiles};

mod batch;

/// The first bytes of a file with secret keys; see `docs/formats/sealed.md`.
const KEYS_MAGIC: [u8; 8] = *b"TRPDKEYS";

/// The files that a verb must not write, each with its description for a message.
#[derive(Debug, Clone, Default)]
pub struct ProtectedFiles(HashMap<FileId, String>);

/// An output that was refused.
#[derive(Debug, thiserror::Error)]
pub enum OverwriteError {
    #[error("{output} would overwrite {input}; write to another file")]
    Prevented { output: String, input: String },
    #[error(
        "standard output is {0}, which is empty: `>` empties a file before tripod starts; write to another file"
    )]
    Emptied(String),
    #[error(
        "two commands would write {path} for {option}, the second for \"{argument}\"; give each a name of its own, as with {{#}}"
    )]
    Twice { option: &'static str, path: String, argument: String },
}

/// The identity of a regular file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct FileId {
    device: u64,
    inode: u64,
}

impl ProtectedFiles {
    /// Protects the file at `path`, if there is one. Its `role` is for example "the key file".
    pub fn add(&mut self, role: &str, path: impl AsRef<Path>) -> &mut Self {
        let path = path.as_ref();
        self.0.extend(FileId::at(path).map(|id| (id, format!("{role} {}", one_line(path)))));
        self
    }

    pub fn add_all(
        &mut self,
        role: &str,
        paths: impl IntoIterator<Item: AsRef<Path>>,
    ) -> &mut Self {
        paths.into_iter().fold(self, |files, path| files.add(role, path))
    }

    /// Like [`add`](Self::add), where `-` is standard input.
    pub fn add_input(&mut self, role: &str, path: impl AsRef<Path>) -> &mut Self {
        if path.as_ref() != "-" {
            return self.add(role, path);
        }
        self.0.extend(FileId::behind(io::stdin()).map(|id| (id, "standard input".to_owned())));
        self
    }

    /// Protects the log of the run in `directory`, with the saved output.
    pub fn add_run_log(&mut self, directory: &Path) -> &mut Self {
        let folders = [directory.to_owned(), directory.join(location::OUTPUT)];
        let entries = folders.iter().flat_map(fs::read_dir).flatten().flatten();
        let paths = entries
            .map(|entry| entry.path())
            .filter(|path| path.strip_prefix(directory).is_ok_and(location::is_log_file));
        self.add_all("the run log", paths)
    }

    /// Refuses the output file at `path` if it is protected or contains secret keys. `option` is
    /// the option that names the file.
    pub fn check(&self, option: &str, path: &Path) -> Result<(), OverwriteError> {
        let Some(id) = FileId::at(path) else { return Ok(()) };
        match self.0.get(&id) {
            Some(input) => Err(OverwriteError::new(option, path, input)),
            None if has_keys(path) => Err(OverwriteError::new(option, path, "secret keys")),
            None => Ok(()),
        }
    }

    /// Like [`check`](Self::check), where `-` or no path is standard output.
    pub fn check_output(&self, option: &str, path: Option<&Path>) -> Result<(), Failure> {
        match path.filter(|path| *path != "-") {
            Some(path) => self.check(option, path).map_err(Failure::usage),
            None => self.check_stdout(),
        }
    }

    pub fn check_stdout(&self) -> Result<(), Failure> {
        let Some(input) = FileId::behind(io::stdout()).and_then(|id| self.0.get(&id)) else {
            return Ok(());
        };
        let input = input.clone();
        Err(Failure::usage(match metadata_behind(io::stdout()) {
            Some(file) if file.len() == 0 => OverwriteError::Emptied(input),
            _ => OverwriteError::Prevented { output: "standard output".to_owned(), input },
        }))
    }
}

impl OverwriteError {
    fn new(option: &str, path: &Path, input: &str) -> Self {
        Self::Prevented { output: format!("{option} {}", one_line(path)), input: input.to_owned() }
    }
}

impl FileId {
    fn at(path: &Path) -> Option<Self> {
        match Descriptor::at(path) {
            // Outside Linux, `/dev/fd/3` has a device number of its own.
            Some(own @ Descriptor::Own(_)) => Self::behind(own.writer().ok()?),
            _ => Self::of(&path.metadata().ok()?),
        }
    }

    fn behind(descriptor: impl AsFd) -> Option<Self> {
        Self::of(&metadata_behind(descriptor)?)
    }

    fn of(file: &Metadata) -> Option<Self> {
        file.is_file().then(|| Self { device: file.dev(), inode: file.ino() })
    }
}

fn metadata_behind(descriptor: impl AsFd) -> Option<Metadata> {
    File::from(descriptor.as_fd().try_clone_to_owned().ok()?).metadata().ok()
}

/// Whether `path` is a file with contents that are not a web page.
pub fn has_other_than_html(path: &Path) -> bool {
    const HTML: &[u8] = b"<!doctype html";
    path.is_file() && !HTML.starts_with(&start_of(path, HTML.len()).to_ascii_lowercase())
}

fn has_keys(path: &Path) -> bool {
    start_of(path, KEYS_MAGIC.len()) == KEYS_MAGIC
}

/// The first `len` bytes of a regular file, as far as they can be read.
fn start_of(path: &Path, len: usize) -> Vec<u8> {
    let mut start = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(len as u64).read_to_end(&mut start));
    start
}
