//! The input, the files and the output of one command on a worker.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::oneshot;
use tripod_os::private;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::CommandError;
use tripod_runner::command::{CommandOutcome, FinishedCommand, Output, Stream};

use super::scratch::Folder;
use crate::files::{self, Arrival, FileToSend, Stamp, wildcards};
use crate::frame::{
    Bytes, CommandFrame, DeliveryId, EndedFrame, ExitFrame, FilePlace, FromWorker, Outbox,
    PAYLOAD_BYTES_MAX, TransferPiece,
};

/// Sends the output of a command as it comes.
#[derive(Debug)]
pub(super) struct Forwarder {
    pub(super) ticket: DeliveryId,
    pub(super) outbox: Arc<Outbox>,
    pub(super) sends_slot: bool,
    /// Receives the client's permit, if the command needs one to start.
    pub(super) permit: Option<oneshot::Receiver<()>>,
}

impl Output for Forwarder {
    async fn may_start(&mut self) -> bool {
        let Some(permit) = self.permit.take() else { return true };
        self.outbox.send(&FromWorker::MayStart { ticket: self.ticket });
        permit.await.is_ok()
    }

    fn started(&mut self, number: u32) {
        if self.sends_slot {
            self.outbox.send(&FromWorker::Slot { ticket: self.ticket, number });
        }
    }

    fn append(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()> {
        let frame = FromWorker::Output { ticket: self.ticket, is_error: stream == Stream::Err };
        bytes.chunks(PAYLOAD_BYTES_MAX).for_each(|piece| self.outbox.send_with(&frame, piece));
        Ok(())
    }

    async fn ready(&mut self) {
        self.outbox.room().await;
    }
}

/// The files and the standard input that have arrived for one command, or the files for all
/// commands.
#[derive(Debug)]
pub(super) struct ReceivedInputs {
    /// The directory that receives the standard input, and the files that have no other root.
    folder: io::Result<Folder>,
    pieces: Arrival,
    input: Option<File>,
}

impl ReceivedInputs {
    pub(super) fn new(folder: io::Result<PathBuf>) -> Self {
        let create = |path: PathBuf| match private::create_folders(&path) {
            Ok(()) => Ok(Folder(path)),
            Err(error) => Err(io::Error::other(format!("{}: {error}", path.display()))),
        };
        Self { folder: folder.and_then(create), pieces: Arrival::of_copies(), input: None }
    }

    /// Takes a piece of a file, whose name is relative to `root` if there is one.
    pub(super) fn add_file(&mut self, root: Option<&Path>, piece: &TransferPiece, payload: &[u8]) {
        if let Ok(Folder(folder)) = &self.folder {
            self.pieces.take(root.unwrap_or(folder), piece, payload);
        }
    }

    pub(super) fn add_input(&mut self, payload: &[u8]) {
        let Ok(Folder(folder)) = &self.folder else { return };
        let file = self.input.take().map_or_else(|| tempfile::tempfile_in(folder), Ok);
        match file.and_then(|mut file| file.write_all(payload).map(|()| file)) {
            Ok(file) => self.input = Some(file),
            Err(error) => self.pieces.fail(error),
        }
    }

    /// Moves the files to their final paths, and returns the command's workspace.
    pub(super) fn unpack(self, place: FilePlace) -> io::Result<Workspace> {
        let Self { folder, pieces, mut input } = self;
        let folder = folder?;
        let directories = pieces.directories();
        let mut created = pieces.commit()?;
        // Other commands may use a transferred directory too, so the cleanup leaves its contents,
        // as GNU parallel does.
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
            found: HashSet::new(),
            sent: HashMap::new(),
        })
    }
}

/// The files of a command, or those for all commands. They are cleaned up when this is dropped.
#[derive(Debug, Default)]
pub(super) struct Workspace {
    folder: Option<Folder>,
    pub(super) input: Option<File>,
    /// The directory in which the command runs; `None` for the worker's own directory.
    pub(super) directory: Option<PathBuf>,
    returns: Vec<Bytes>,
    /// The files that the transfer or the command has created, for `--cleanup`.
    removed: Vec<PathBuf>,
    /// The files of `returns` that were there before the command began.
    found: HashSet<PathBuf>,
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

    /// Prepares the directory for `command`. A private directory also gets links to the files of
    /// `common`.
    pub(super) fn prepare(
        &mut self,
        command: &mut CommandFrame,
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
            let paths = self.names_to_return(root).into_iter().map(|name| root.join(name));
            self.found = paths.filter(|path| path.exists()).collect();
            return Ok(());
        };
        if let Some(Folder(common)) = common.and_then(|common| common.folder.as_ref()) {
            link_tree(common, folder)?;
        }
        let mut sent = Vec::new();
        for name in self.names_to_return(folder).iter().filter(|name| folder.join(name).exists()) {
            files::list(folder, name, &mut sent)?;
        }
        self.sent.extend(sent.into_iter().map(|entry| (entry.path, entry.stamp)));
        let parents = self.returns.iter().filter_map(|name| name.path().parent());
        let parents =
            parents.filter(|parent| !parent.as_os_str().as_encoded_bytes().contains(&b'*'));
        parents.map(|parent| folder.join(parent)).try_for_each(fs::create_dir_all)?;
        self.directory = Some(folder.clone());
        Ok(())
    }

    /// Sends back the files that the client has asked for. Returns `end`, or an error if a required
    /// file could not be returned.
    pub(super) async fn send_back(
        &mut self,
        end: ExitFrame,
        place: FilePlace,
        to: &mut Forwarder,
    ) -> ExitFrame {
        let is_strict = place == FilePlace::Private;
        let has_results = matches!(end, ExitFrame::Code(code) if code == 0 || !is_strict);
        let has_failed =
            matches!(end, ExitFrame::Code(1..) | ExitFrame::Signal(_) | ExitFrame::TimedOut);
        if self.returns.is_empty() || !(has_results || (has_failed && is_strict)) {
            return end;
        }
        let (mut entries, errors) = self.list_returns(place);
        let end = match errors.first() {
            Some(error) if is_strict && has_results => {
                ExitFrame::Error(brief(&format!("cannot return {error}")))
            }
            _ => end,
        };
        for error in errors.iter().filter(|_| !is_strict) {
            let _ = to.append(Stream::Err, format!("tripod: cannot return {error}\n").as_bytes());
        }
        let is_left_over = is_strict && end != ExitFrame::Code(0);
        if is_left_over {
            entries.retain(|entry| !entry.is_unchanged && !entry.is_directory);
        }
        let ticket = to.ticket;
        let sent = files::send(&to.outbox, &entries, |piece| FromWorker::File {
            ticket,
            piece,
            is_left_over,
        })
        .await;
        if let Some(error) = sent.err().filter(|_| !is_left_over) {
            return ExitFrame::Error(brief(&format!("cannot return {error}")));
        }
        let cleans_up = place == FilePlace::InPlace { cleans_up: true };
        let removed = entries.into_iter().filter(|it| cleans_up && !it.is_directory && !it.stays);
        self.removed.extend(removed.map(|it| it.path));
        end
    }

    /// The names that the wildcards of `returns` stand for at the moment.
    fn names_to_return(&self, root: &Path) -> Vec<PathBuf> {
        self.returns.iter().flat_map(|name| wildcards::expand(root, name.path())).collect()
    }

    /// The files to return, and why others cannot be returned.
    fn list_returns(&self, place: FilePlace) -> (Vec<FileToSend>, Vec<io::Error>) {
        let root = self.directory.clone().unwrap_or_default();
        let names = self.names_to_return(&root);
        let mut entries = Vec::new();
        let mut errors: Vec<_> =
            names.iter().filter_map(|name| files::list(&root, name, &mut entries).err()).collect();
        errors.extend(files::check_names(&entries).err());
        // Files within a directory do not count as new, since other commands may write them.
        let paths = names.iter().map(|name| root.join(name));
        let new = HashSet::<_>::from_iter(paths.filter(|path| !self.found.contains(path)));
        let cleans_up = place == FilePlace::InPlace { cleans_up: true };
        for entry in &mut entries {
            let is_removed =
                cleans_up && (new.contains(&entry.path) || self.removed.contains(&entry.path));
            entry.stays = !place.is_private() && !is_removed;
            entry.is_unchanged = self.sent.get(&entry.path) == Some(&entry.stamp);
        }
        (entries, errors)
    }
}

/// Links or copies into `to` each file below `from` that `to` does not have yet.
fn link_tree(from: &Path, to: &Path) -> io::Result<()> {
    for entry in from.read_dir()? {
        let entry = entry?;
        let from = entry.path();
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir_all(&to).and_then(|()| link_tree(&from, &to))?;
        } else if !to.exists() {
            fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?;
        }
    }
    Ok(())
}

/// The frame for a command that has ended.
pub(super) fn ended(finished: &FinishedCommand<Forwarder>) -> EndedFrame {
    let end = match &finished.outcome {
        CommandOutcome::Exited(ExitStatus::Code(code)) => ExitFrame::Code(*code),
        CommandOutcome::Exited(ExitStatus::Signal(signal)) => ExitFrame::Signal(*signal),
        CommandOutcome::TimedOut => ExitFrame::TimedOut,
        CommandOutcome::OutOfMemory => {
            let evicted_at_bytes = finished.memory_peak_bytes.filter(|_| finished.was_evicted());
            // A kill that forestalls the kernel's has the same consequences for the client.
            let by_system = finished.was_killed_by_system
                || finished.killed_for
                    == Some(tripod_machine::rules::bankers_algorithm::Bound::Container);
            ExitFrame::OutOfMemory { by_system, evicted_at_bytes }
        }
        CommandOutcome::Killed => ExitFrame::Killed,
        CommandOutcome::Starved(error) => ExitFrame::Starved(brief(error)),
        CommandOutcome::Error(
            error @ (CommandError::Start { .. }
            | CommandError::Directory { .. }
            | CommandError::Ledger { .. }),
        ) => ExitFrame::Refused(brief(error)),
        CommandOutcome::Error(error) => ExitFrame::Error(brief(error)),
    };
    let times = [finished.wall_time, finished.user_time, finished.system_time];
    EndedFrame {
        ticket: finished.output.ticket,
        end,
        peak_bytes: finished.memory_peak_bytes,
        reserved_bytes: finished.memory_reserved_bytes,
        paused: finished.paused,
        heap_advice: finished
            .heap_advice
            .clone()
            .filter(|_| finished.outcome == CommandOutcome::OutOfMemory),
        times_us: times.map(|time| time.as_micros().try_into().unwrap_or(u64::MAX)),
    }
}

/// Shortens a message so that it fits into a frame, even if it names a long argument.
pub(super) fn brief(message: &impl ToString) -> String {
    message.to_string().chars().take(2000).collect()
}
