//! The directories in which a worker keeps the files of its commands.
//!
//! A worker locks each directory that it creates. So a later worker on the same machine knows which
//! directories a killed worker has left, and removes them.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tripod_os::{disk, files, host, private};
use tripod_text::printable::one_line;

use crate::engine::start::random_tag;

/// A temporary directory is preferred if it has this much free space beyond the size of the first
/// file that a command is sent.
const SPARE_BYTES: u64 = 256 << 20;

/// The temporary directories of this machine, the preferred one first.
#[derive(Debug)]
pub(super) struct Scratch(Vec<ScratchLocation>);

#[derive(Debug)]
struct ScratchLocation {
    parent: PathBuf,
    /// The worker's own directory within `parent`; `None` until it is needed.
    own: Option<io::Result<LockedFolder>>,
}

#[derive(Debug)]
struct LockedFolder {
    folder: Folder,
    _lock: File,
    allows_programs: bool,
}

/// A directory that is removed with its content.
#[derive(Debug)]
pub(super) struct Folder(pub(super) PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        remove_tree(&self.0);
    }
}

impl Scratch {
    /// Uses only the directory that the user has `chosen`, or else the usual temporary directories.
    /// A relative path is resolved against the current directory.
    pub(super) fn new(chosen: Option<&Path>) -> Self {
        let usual = || {
            let cache = std::env::home_dir().map(|home| home.join(".cache/tripod"));
            [std::env::temp_dir(), "/tmp".into(), "/var/tmp".into()]
                .into_iter()
                .chain(cache)
                .collect()
        };
        let mut parents: Vec<PathBuf> = chosen.map_or_else(usual, |path| vec![path.to_owned()]);
        parents.dedup();
        let place =
            |parent| Some(ScratchLocation { parent: std::path::absolute(parent).ok()?, own: None });
        Self(parents.into_iter().filter_map(place).collect())
    }

    /// Removes the directories of this machine's workers that have been killed.
    pub(super) fn remove_abandoned(&self) {
        let prefix = name_prefix();
        let entries = self.0.iter().flat_map(|place| place.parent.read_dir()).flatten().flatten();
        for entry in
            entries.filter(|it| it.file_name().as_encoded_bytes().starts_with(prefix.as_bytes()))
        {
            let is_own =
                entry.metadata().is_ok_and(|found| found.is_dir() && private::is_own(&found));
            if is_own && File::open(entry.path()).is_ok_and(|folder| folder.try_lock().is_ok()) {
                remove_tree(&entry.path());
            }
        }
    }

    /// The first directory in which programs can run and that has room for `bytes` plus a margin.
    /// If there is none, the best of the other directories.
    pub(super) fn with_room_for(&mut self, bytes: u64) -> io::Result<PathBuf> {
        let mut fallbacks = Vec::new();
        let mut problems = Vec::new();
        for ScratchLocation { parent, own } in &mut self.0 {
            // A directory that was full may have room by now.
            own.take_if(|own| own.is_err());
            match own.get_or_insert_with(|| LockedFolder::create(parent)) {
                Ok(LockedFolder { folder: Folder(path), allows_programs, .. }) => {
                    let free_bytes = disk::capacity(path).map_or(u64::MAX, |disk| disk.free_bytes);
                    if *allows_programs && free_bytes >= bytes.saturating_add(SPARE_BYTES) {
                        return Ok(path.clone());
                    }
                    fallbacks.push((
                        free_bytes > bytes,
                        *allows_programs,
                        free_bytes,
                        path.clone(),
                    ));
                }
                Err(error) => problems.push(format!("{}: {error}", one_line(parent))),
            }
        }
        let best = fallbacks.into_iter().max().map(|(.., path)| path);
        best.ok_or_else(|| {
            io::Error::other(format!(
                "{}; choose a directory with --worker-tmp",
                problems.join(", ")
            ))
        })
    }

    /// Whether `path` is below a directory of this worker whose file system forbids programs.
    pub(super) fn forbids_programs(&self, path: &Path) -> bool {
        let own = self.0.iter().filter_map(|place| place.own.as_ref()?.as_ref().ok());
        own.filter(|own| !own.allows_programs).any(|own| path.starts_with(&own.folder.0))
    }
}

impl LockedFolder {
    fn create(parent: &Path) -> io::Result<Self> {
        // Create the directory under a temporary name. It gets the name that other workers look for
        // only once it is locked.
        let tag = random_tag()?;
        let mut folder = Folder(parent.join(format!("tripod-new-{tag}")));
        private::create_folders(&folder.0)?;
        let lock = File::open(&folder.0)?;
        // Where a file system has no locks, other workers cannot lock the directory either, and
        // leave the directory alone.
        let _ = lock.try_lock();
        let path = parent.join(format!("{}{tag}", name_prefix()));
        fs::rename(&folder.0, &path)?;
        folder.0 = path;
        let allows_programs = files::allows_programs(&folder.0)?;
        Ok(Self { folder, _lock: lock, allows_programs })
    }
}

/// The prefix of the names of workers' directories. It contains the host name, because the locks of
/// a network file system may hold only on one machine.
fn name_prefix() -> String {
    format!("tripod-worker-{}@", host::name().replace('/', "_"))
}

/// Removes a directory with its contents, even if a command has left read-only directories in it.
fn remove_tree(path: &Path) {
    fn open(folder: &Path) {
        let _ = fs::set_permissions(folder, Permissions::from_mode(private::FOLDER_MODE));
        let entries = folder.read_dir().into_iter().flatten().flatten();
        entries
            .filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir()))
            .for_each(|it| open(&it.path()));
    }
    if fs::remove_dir_all(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    {
        open(path);
        let _ = fs::remove_dir_all(path);
    }
}
