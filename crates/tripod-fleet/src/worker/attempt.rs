//! The input, the files and the output of one command on a worker.

use std::collections::HashMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tripod_os::private;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::CommandError;
use tripod_runner::command::{Finished, Outcome, Output, Stream};

use crate::files::{self, Arrival, Stamp};
use crate::frame::{
    Bytes, Command, End, Ended, FilePlace, FromWorker, Outbox, PAYLOAD_BYTES_MAX, Piece, Ticket,
};

/// Sends the output of a command as it comes.
#[derive(Debug)]
pub(super) struct Forwarder {
    pub(super) ticket: Ticket,
    pub(super) outbox: Arc<Outbox>,
}

impl Output for Forwarder {
    fn append(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()> {
        let frame = FromWorker::Output { ticket: self.ticket, is_error: stream == Stream::Err };
        bytes.chunks(PAYLOAD_BYTES_MAX).for_each(|piece| self.outbox.send_with(&frame, piece));
        Ok(())
    }

    async fn ready(&mut self) {
        self.outbox.room().await;
    }
}

/// What arrives before a command, or for all commands.
#[derive(Debug)]
pub(super) struct Luggage {
    /// Where the files wait until the command has told its directory.
    folder: Folder,
    pieces: Arrival,
    input: Option<File>,
}

/// A directory that is removed with its content.
#[derive(Debug)]
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        remove_tree(&self.0);
    }
}

/// Commands may leave directories that they cannot write.
pub(super) fn remove_tree(path: &Path) {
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

impl Luggage {
    pub(super) fn new(folder: PathBuf) -> Self {
        let mut pieces = Arrival::of_copies();
        if let Err(error) = private::create_folders(&folder) {
            pieces.fail(io::Error::other(format!("{}: {error}", folder.display())));
        }
        Self { folder: Folder(folder), pieces, input: None }
    }

    /// Takes a piece of a file, whose name is relative to `root` if there is one.
    pub(super) fn add_file(&mut self, root: Option<&Path>, piece: &Piece, payload: &[u8]) {
        self.pieces.take(root.unwrap_or(&self.folder.0), piece, payload);
    }

    pub(super) fn add_input(&mut self, payload: &[u8]) {
        let file = self.input.take().map_or_else(|| tempfile::tempfile_in(&self.folder.0), Ok);
        match file.and_then(|mut file| file.write_all(payload).map(|()| file)) {
            Ok(file) => self.input = Some(file),
            Err(error) => self.pieces.fail(error),
        }
    }

    /// Gives the files their names.
    pub(super) fn unpack(self, place: FilePlace) -> io::Result<Workspace> {
        let Self { folder, pieces, mut input } = self;
        let directories = pieces.directories();
        let mut created = pieces.commit()?;
        // Other commands may use a directory too, so the cleanup leaves its content, as that of GNU parallel does.
        created.retain(|path| !path.parent().is_some_and(|parent| directories.contains(parent)));
        input.iter_mut().try_for_each(File::rewind)?;
        let removed =
            if place == (FilePlace::InPlace { cleans_up: true }) { created } else { Vec::new() };
        Ok(Workspace {
            folder: Some(folder),
            input,
            directory: None,
            returns: Vec::new(),
            removed,
            new: Vec::new(),
            sent: HashMap::new(),
        })
    }
}

/// The files of a command. They are cleaned up when this is dropped.
#[derive(Debug, Default)]
pub(super) struct Workspace {
    folder: Option<Folder>,
    pub(super) input: Option<File>,
    /// `None` for the directory of the worker.
    pub(super) directory: Option<PathBuf>,
    returns: Vec<Bytes>,
    /// The files that the transfer or the command has created, for `--cleanup`.
    removed: Vec<PathBuf>,
    /// Those of `returns` that were not there before. Files within a directory do not count: other commands may write them.
    new: Vec<PathBuf>,
    /// The files below `returns` as the command found them in its private directory.
    sent: HashMap<PathBuf, Stamp>,
}

impl Drop for Workspace {
    fn drop(&mut self) {
        self.removed.iter().for_each(|path| drop(fs::remove_file(path)));
    }
}

impl Workspace {
    pub(super) fn has_returns(&self) -> bool {
        !self.returns.is_empty()
    }

    /// Prepares the directory for `command`. In a private one, it also finds the files of `common`.
    pub(super) fn prepare(
        &mut self,
        command: &mut Command,
        place: FilePlace,
        common: Option<&Self>,
    ) -> io::Result<()> {
        self.returns = std::mem::take(&mut command.returns);
        self.directory = command.directory.take().map(|path| path.0.into());
        let Some(Folder(folder)) = self.folder.as_ref().filter(|_| place.is_private()) else {
            self.directory
                .iter()
                .filter(|_| command.creates_directory)
                .try_for_each(fs::create_dir_all)?;
            let root = self.directory.as_deref().unwrap_or("".as_ref());
            let paths = self.returns.iter().map(|name| root.join(name.path()));
            self.new = paths.filter(|path| !path.exists()).collect();
            return Ok(());
        };
        if let Some(Folder(common)) = common.and_then(|common| common.folder.as_ref()) {
            link_tree(common, folder)?;
        }
        let mut sent = Vec::new();
        for name in self.returns.iter().filter(|name| folder.join(name.path()).exists()) {
            files::list(folder, name.path(), &mut sent)?;
        }
        self.sent.extend(sent.into_iter().map(|entry| (entry.path, entry.stamp)));
        let parents = self.returns.iter().filter_map(|name| name.path().parent());
        parents.map(|parent| folder.join(parent)).try_for_each(fs::create_dir_all)?;
        self.directory = Some(folder.clone());
        Ok(())
    }

    /// Sends the files that the client has asked for, and returns how the command has ended with that.
    pub(super) async fn send_back(
        &mut self,
        end: End,
        place: FilePlace,
        to: &mut Forwarder,
    ) -> End {
        let is_strict = place == FilePlace::Private;
        if self.returns.is_empty() || !matches!(end, End::Code(code) if code == 0 || !is_strict) {
            return end;
        }
        let (root, mut entries) = (self.directory.clone().unwrap_or_default(), Vec::new());
        for name in &self.returns {
            match files::list(&root, name.path(), &mut entries) {
                Err(error) if is_strict => {
                    return End::Error(brief(&format!("cannot return {error}")));
                }
                Err(error) => drop(
                    to.append(Stream::Err, format!("tripod: cannot return {error}\n").as_bytes()),
                ),
                Ok(()) => {}
            }
        }
        let cleans_up = place == FilePlace::InPlace { cleans_up: true };
        for entry in &mut entries {
            let is_removed =
                cleans_up && (self.new.contains(&entry.path) || self.removed.contains(&entry.path));
            entry.stays = !place.is_private() && !is_removed;
            entry.is_unchanged = self.sent.get(&entry.path) == Some(&entry.stamp);
        }
        let ticket = to.ticket;
        if let Err(error) =
            files::send(&to.outbox, &entries, |piece| FromWorker::File { ticket, piece }).await
        {
            return End::Error(brief(&format!("cannot return {error}")));
        }
        let removed = entries.into_iter().filter(|it| cleans_up && !it.is_directory && !it.stays);
        self.removed.extend(removed.map(|it| it.path));
        end
    }
}

/// Gives `to` the files of `from` that it lacks.
fn link_tree(from: &Path, to: &Path) -> io::Result<()> {
    for entry in from.read_dir()? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            fs::create_dir_all(&to).and_then(|()| link_tree(&from, &to))?;
        } else if !to.exists() {
            fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?;
        }
    }
    Ok(())
}

/// The frame for a command that has ended.
pub(super) fn ended(finished: &Finished<Forwarder>) -> Ended {
    let end = match &finished.outcome {
        Outcome::Exited(ExitStatus::Code(code)) => End::Code(*code),
        Outcome::Exited(ExitStatus::Signal(signal)) => End::Signal(*signal),
        Outcome::TimedOut => End::TimedOut,
        Outcome::OutOfMemory => {
            let evicted_at_bytes = finished.memory_peak_bytes.filter(|_| finished.was_evicted());
            End::OutOfMemory { by_system: finished.was_killed_by_system, evicted_at_bytes }
        }
        Outcome::Killed => End::Killed,
        Outcome::Starved(error) => End::Starved(brief(error)),
        Outcome::Error(
            error @ (CommandError::Start { .. }
            | CommandError::Directory { .. }
            | CommandError::Ledger { .. }),
        ) => End::Refused(brief(error)),
        Outcome::Error(error) => End::Error(brief(error)),
    };
    let times = [finished.wall_time, finished.user_time, finished.system_time];
    Ended {
        ticket: finished.output.ticket,
        end,
        peak_bytes: finished.memory_peak_bytes,
        reserved_bytes: finished.memory_reserved_bytes,
        paused: finished.paused,
        times_us: times.map(|time| time.as_micros().try_into().unwrap_or(u64::MAX)),
    }
}

/// A message that fits into a frame, although it may name a long argument.
pub(super) fn brief(message: &impl ToString) -> String {
    message.to_string().chars().take(2000).collect()
}
