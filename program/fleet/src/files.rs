//! Sends files in [pieces](TransferPiece), and gives them their names only when all have arrived.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::Serialize;
use tempfile::TempPath;
use tripod_os::replace::{Durability, RealFileSystem, replace_on};
use tripod_text::printable::one_line;

use crate::frame::{Outbox, PAYLOAD_BYTES_MAX, TransferPiece};

pub(crate) mod wildcards;

/// The most files and directories that are transferred for one command; more are an error. A limit
/// is needed because links are followed, and may form a cycle.
const ENTRIES_MAX: usize = 100_000;
const TEMPORARY: &str = ".tripod-";

/// A file or a directory to send.
#[derive(Debug)]
pub(crate) struct FileToSend {
    pub(crate) path: PathBuf,
    /// The path that the entry gets on the other machine.
    name: PathBuf,
    pub(crate) is_directory: bool,
    pub(crate) stamp: Stamp,
    pub(crate) is_unchanged: bool,
    /// Whether a returned file also remains on the worker: it is not in the attempt's private
    /// directory, and `--cleanup` does not remove it.
    pub(crate) stays: bool,
}

/// The metadata of a file that differ after the file was changed or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    inode: u64,
    bytes: u64,
    mode: u32,
    modified: (i64, i64),
    /// The change time (ctime); `None` for a file with several hard links. Commands share such a
    /// file, and each new link changes that time.
    changed: Option<(i64, i64)>,
}

impl Stamp {
    fn of(file: &fs::Metadata) -> Self {
        Self {
            inode: file.ino(),
            bytes: file.len(),
            mode: file.mode(),
            modified: (file.mtime(), file.mtime_nsec()),
            changed: (file.nlink() == 1).then(|| (file.ctime(), file.ctime_nsec())),
        }
    }
}

fn about(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", one_line(path)))
}

/// The path that a file gets on the other machine: the part after `/./` as for rsync, or else the
/// whole path.
pub(crate) fn name_of(path: &Path) -> &Path {
    let bytes = path.as_os_str().as_bytes();
    memchr::memmem::find(bytes, b"/./")
        .map_or(path, |at| OsStr::from_bytes(&bytes[at + 3..]).as_ref())
}

/// Whether `name` stays within the directory to which it is relative.
pub(crate) fn is_below(name: &Path) -> bool {
    name.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

/// Whether `name` belongs to Tripod: the directory of the run logs, or a temporary file of a
/// transfer.
fn is_own(name: &OsStr) -> bool {
    name == ".tripod" || name.as_bytes().starts_with(TEMPORARY.as_bytes())
}

/// Adds `asked`, which is relative to `root`, and everything below it to `entries`. After most
/// errors it continues, and returns the first error at the end.
pub(crate) fn list(root: &Path, asked: &Path, entries: &mut Vec<FileToSend>) -> io::Result<()> {
    let mut unvisited = vec![(root.join(asked), name_of(asked).to_owned())];
    let mut result = Ok(());
    while let Some((path, name)) = unvisited.pop() {
        match visit(&path, &name, &mut unvisited) {
            Ok(file) => {
                let is_directory = file.is_dir();
                let stamp = Stamp::of(&file);
                entries.push(FileToSend {
                    path,
                    name,
                    is_directory,
                    stamp,
                    is_unchanged: false,
                    stays: false,
                });
            }
            Err(error) if tripod_os::files::is_link_loop(&error) => {
                return Err(about(&name)(error));
            }
            Err(error) => result = result.and(Err(about(&name)(error))),
        }
        if entries.len() + unvisited.len() > ENTRIES_MAX {
            return Err(io::Error::other(format!("there are more than {ENTRIES_MAX} files")));
        }
    }
    result
}

/// Returns the metadata of `path`. If it is a directory, adds the paths and names of its entries to
/// `unvisited`.
fn visit(
    path: &Path,
    name: &Path,
    unvisited: &mut Vec<(PathBuf, PathBuf)>,
) -> io::Result<fs::Metadata> {
    let file = path.metadata()?;
    if file.is_dir() {
        for entry in path.read_dir()? {
            let entry = entry?;
            if !is_own(&entry.file_name()) {
                unvisited.push((entry.path(), name.join(entry.file_name())));
            }
        }
    } else if !file.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(file)
}

/// Sends the `entries` in the frames that `frame` makes.
pub(crate) async fn send<F: Serialize>(
    outbox: &Outbox,
    entries: &[FileToSend],
    frame: impl Fn(TransferPiece) -> F,
) -> io::Result<()> {
    for FileToSend { path, name, is_directory, stamp, is_unchanged, stays } in entries {
        outbox.room().await;
        if *is_directory {
            outbox.send(&frame(TransferPiece::Directory { name: name.into(), mode: stamp.mode }));
            continue;
        }
        let file = File::open(path).map_err(about(name))?;
        let metadata = file.metadata()?;
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let bytes = metadata.len();
        outbox.send(&frame(TransferPiece::Begin {
            name: name.into(),
            bytes,
            mode: metadata.mode(),
            modified,
            is_unchanged: *is_unchanged,
            inode: stays.then_some(metadata.ino()),
        }));
        if stream(outbox, file.take(bytes), &frame(TransferPiece::Data))
            .await
            .map_err(about(name))?
            < bytes
        {
            return Err(about(name)(io::Error::other("it has changed meanwhile")));
        }
    }
    Ok(())
}

/// Sends all of `from` as payloads of `frame`, and returns its length.
pub(crate) async fn stream(
    outbox: &Outbox,
    mut from: impl Read,
    frame: &impl Serialize,
) -> io::Result<u64> {
    let mut piece = vec![0; PAYLOAD_BYTES_MAX];
    let mut bytes = 0;
    loop {
        outbox.room().await;
        match from.read(&mut piece)? {
            0 => return Ok(bytes),
            len => {
                outbox.send_with(frame, &piece[..len]);
                bytes += len as u64;
            }
        }
    }
}

/// Whether `path` is the very file that a worker is sending, as on a shared file system. Other
/// commands may still write to it, so it must not be replaced.
///
/// Machines that were made from one image have equal inodes too, but then the worker's file is
/// newer than this one. The file is opened so that NFS fetches its current modification time.
fn is_original(path: &Path, inode: Option<u64>, modified: Duration) -> bool {
    let is_it = |file: fs::Metadata| {
        Some(file.ino()) == inode && file.modified().ok() >= UNIX_EPOCH.checked_add(modified)
    };
    inode.is_some()
        && path.is_file()
        && File::open(path).and_then(|it| it.metadata()).is_ok_and(is_it)
}

/// Whether sending `outer` would put a different file at the name that `inner` gets on the other
/// machine.
pub(crate) fn hides(outer: &Path, inner: &Path) -> bool {
    let name =
        |path| PathBuf::from_iter(name_of(path).components().filter(|it| *it != Component::CurDir));
    let twin = name(inner)
        .strip_prefix(name(outer))
        .map(|rest| PathBuf::from_iter(outer.iter().chain(rest)));
    twin.is_ok_and(|twin| twin.exists() && twin.canonicalize().ok() != inner.canonicalize().ok())
}

/// Fails if two different files would get one name.
pub(crate) fn check_names<'a>(entries: impl IntoIterator<Item = &'a FileToSend>) -> io::Result<()> {
    let mut paths = HashMap::new();
    for FileToSend { path, name, .. } in entries.into_iter().filter(|entry| !entry.is_directory) {
        let name = PathBuf::from_iter(name.components().filter(|it| *it != Component::CurDir));
        let differs = |other: &&PathBuf| {
            *other != path && other.canonicalize().ok() != path.canonicalize().ok()
        };
        if let Some(other) = paths.insert(name, path).filter(differs) {
            let error = format!("it would get the same name as {}", one_line(other));
            return Err(about(path)(io::Error::other(error)));
        }
    }
    Ok(())
}

/// The files of one command, or those for all commands, while they arrive. They are removed unless
/// they are [committed](Self::commit).
#[derive(Debug, Default)]
pub(crate) struct Arrival {
    /// Whether the files are copies for a worker. Copies keep their modification times. A file that
    /// is already there with the same size and time is left alone, since on a shared file system it
    /// is the original.
    are_copies: bool,
    /// The directories to create, with their modes.
    directories: Vec<(PathBuf, u32)>,
    files: Vec<(TempPath, PathBuf)>,
    open: Option<OpenFile>,
    error: Option<io::Error>,
}

#[derive(Debug)]
struct OpenFile {
    /// The file being written; `None` if the arriving data are not needed.
    file: Option<File>,
    left_bytes: u64,
    modified: Duration,
}

impl Arrival {
    pub(crate) fn of_copies() -> Self {
        Self { are_copies: true, ..Self::default() }
    }

    /// Writes the next piece of an arriving file below `root`. After an error, all further pieces
    /// are dropped.
    pub(crate) fn take(&mut self, root: &Path, piece: &TransferPiece, payload: &[u8]) {
        if self.error.is_none()
            && let Err(error) = self.write(root, piece, payload)
        {
            self.fail(error);
        }
    }

    pub(crate) fn fail(&mut self, error: io::Error) {
        *self = Self { error: self.error.take().or(Some(error)), ..Self::default() };
    }

    fn write(&mut self, root: &Path, piece: &TransferPiece, payload: &[u8]) -> io::Result<()> {
        let is_too_much = self.files.len() + self.directories.len() > ENTRIES_MAX;
        match (piece, &mut self.open) {
            (TransferPiece::Directory { name, mode }, None) if !is_too_much => {
                self.directories.push((root.join(name.path()), *mode))
            }
            (
                &TransferPiece::Begin { ref name, bytes, mode, modified, is_unchanged, inode },
                None,
            ) if !is_too_much => {
                let path = root.join(name.path());
                let file = match (is_unchanged && path.exists())
                    || is_original(&path, inode, modified)
                {
                    true => None,
                    false => self.begin(path, bytes, mode, modified).map_err(about(name.path()))?,
                };
                self.open = Some(OpenFile { file, left_bytes: bytes, modified });
            }
            (TransferPiece::Data, Some(open)) if payload.len() as u64 <= open.left_bytes => {
                open.left_bytes -= payload.len() as u64;
                if let Some((file, (_, path))) = open.file.as_mut().zip(self.files.last()) {
                    file.write_all(payload).map_err(about(path))?;
                }
            }
            _ => return Err(io::Error::other("the pieces of the files do not fit together")),
        }
        match self.open.take_if(|open| open.left_bytes == 0) {
            Some(OpenFile { file: Some(file), modified, .. }) if self.are_copies => {
                file.set_modified(UNIX_EPOCH + modified)
            }
            _ => Ok(()),
        }
    }

    fn begin(
        &mut self,
        path: PathBuf,
        bytes: u64,
        mode: u32,
        modified: Duration,
    ) -> io::Result<Option<File>> {
        let is_same = |there: fs::Metadata| {
            there.len() == bytes && there.modified().ok() == UNIX_EPOCH.checked_add(modified)
        };
        if self.are_copies && path.metadata().is_ok_and(is_same) {
            return Ok(None);
        }
        // A returned file gets no wider permissions than the file that it replaces.
        let replaced = path.metadata().ok().filter(|_| !self.are_copies);
        let mode = mode & replaced.map_or(0o777, |file| file.mode() | 0o700);
        // Create the temporary file in the nearest existing directory above `path`, since a rename
        // works only within one file system.
        let folder =
            path.ancestors().skip(1).find(|folder| folder.is_dir()).unwrap_or(".".as_ref());
        let mut builder = tempfile::Builder::new();
        let builder = builder.prefix(TEMPORARY).permissions(Permissions::from_mode(mode & 0o777));
        let (file, temporary) = builder.tempfile_in(folder)?.into_parts();
        self.files.push((temporary, path));
        Ok(Some(file))
    }

    /// The paths that [`commit`](Self::commit) would write.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().map(|(_, path)| path.as_path())
    }

    pub(crate) fn directories(&self) -> HashSet<PathBuf> {
        self.directories.iter().map(|(path, _)| path.clone()).collect()
    }

    /// Moves the files to their final paths, and returns these paths.
    pub(crate) fn commit(self) -> io::Result<Vec<PathBuf>> {
        if let Some(error) =
            self.error.or_else(|| self.open.map(|_| io::Error::other("a file is incomplete")))
        {
            return Err(error);
        }
        for (folder, mode) in self.directories.iter().filter(|(folder, _)| !folder.is_dir()) {
            let create = || DirBuilder::new().mode(mode & 0o777 | 0o700).create(folder);
            let created =
                folder.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| create());
            created.or_else(|error| folder.is_dir().ok_or(error)).map_err(about(folder))?;
        }
        for folder in self.files.iter().filter_map(|(_, path)| path.parent()) {
            fs::create_dir_all(folder).map_err(about(folder))?;
        }
        // Check for a directory in the way before any file is replaced, since a retry would send
        // the replaced file as input.
        if let Some((_, path)) =
            self.files.iter().find(|(_, path)| path.symlink_metadata().is_ok_and(|it| it.is_dir()))
        {
            return Err(about(path)(io::ErrorKind::IsADirectory.into()));
        }
        let name = |(temporary, path): (TempPath, PathBuf)| {
            let temporary = temporary.keep()?;
            replace_on(&RealFileSystem, &temporary, &path, Durability::Unsynced, || {
                Ok(&*temporary)
            })
            .map_err(about(&path))?;
            Ok(path)
        };
        self.files.into_iter().map(name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(name: &str, bytes: u64) -> TransferPiece {
        TransferPiece::Begin {
            name: name.into(),
            bytes,
            mode: 0o4755,
            modified: Duration::MAX,
            is_unchanged: false,
            inode: None,
        }
    }

    #[test]
    fn files_appear_whole_or_not_at_all() {
        let whole = [
            (begin("a", 2), ""),
            (TransferPiece::Data, "ab"),
            (begin("in/b", 1), ""),
            (TransferPiece::Data, "c"),
        ];
        let arrive = |pieces: &[(TransferPiece, &str)]| {
            let root = tempfile::tempdir().unwrap();
            let mut arrival = Arrival::default();
            pieces
                .iter()
                .for_each(|(piece, data)| arrival.take(root.path(), piece, data.as_bytes()));
            assert!(!root.path().join("a").exists());
            (arrival.commit().is_ok(), root)
        };
        let (is_done, root) = arrive(&whole);
        assert!(is_done && fs::read(root.path().join("in/b")).unwrap() == b"c");
        assert_eq!(root.path().join("a").metadata().unwrap().mode() & 0o7000, 0);
        let too_long = [whole[0].clone(), (TransferPiece::Data, "abc")];
        let too_early = [whole[0].clone(), whole[2].clone()];
        for pieces in [&whole[..3], &whole[1..], &too_long, &too_early] {
            let (is_done, root) = arrive(pieces);
            assert!(!is_done && root.path().read_dir().unwrap().count() == 0, "{pieces:?}");
        }
    }
}
