//! The output of a command: in pooled buffers that count against the budget, or in a temporary file
//! if it exceeds [`MEMORY_BYTES_MAX`] or the budget has no room.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use tripod_memory::{Buffer, MemoryManager};
use tripod_os::private;
use tripod_runner::command::{self, CommandOutcome, Output, Stream};
use tripod_runner::gate::Gate;

use super::console_writer::LineTracker;
use super::live::{LiveOutput, Tag};
use super::section::Section;
use super::stream_file::{StreamFile, TemporaryFile};
use super::text_watch::TextWatch;

/// The maximum output of a command to keep in memory, for both streams together.
const MEMORY_BYTES_MAX: usize = 1 << 20;

/// The first buffer of a stream is small, because most commands print little.
const FIRST_BUFFER_BYTES: usize = 4 << 10;
const BUFFER_BYTES: usize = 64 << 10;

/// A command that has ended, with its output.
pub type FinishedJob = command::FinishedCommand<Capture>;

/// The output of a command.
#[derive(Debug)]
pub struct Capture {
    memory: MemoryManager,
    /// Standard output and standard error.
    streams: [CapturedStream; 2],
    /// The checksums of both streams, if the run log has them in files of their own.
    pub(crate) logged_checksums: Option<[u32; 2]>,
    /// The number of the job slot in which the command has started. The run log does not have it.
    pub(crate) slot: Option<u32>,
    /// Prints the output while the command runs.
    pub live: Option<LiveOutput>,
    /// The length of each stream so far, if the output is only printed and not kept.
    pub(crate) discarded_bytes: Option<[u64; 2]>,
    /// Whether the output is printed live and nothing needs a whole copy, so that long output is
    /// not kept.
    pub(crate) is_expendable: bool,
    /// Whether the standard output of the run holds records of JSON, and so nothing else.
    pub(crate) is_for_json: bool,
    /// Keeps further commands from starting if this command fails or is interrupted.
    pub(crate) gate_closer: Option<GateCloser>,
    /// Waits for the text that says that a service is ready.
    pub(crate) text_watch: Option<Box<TextWatch>>,
}

/// Closes the runner's gate as soon as a command ends in a way that stops the run.
#[derive(Debug)]
pub struct GateCloser {
    pub(crate) gate: Arc<Gate>,
    /// Whether a failure closes the gate. An interrupt always does.
    pub(crate) at_failure: bool,
}

impl Capture {
    pub fn new(memory: MemoryManager) -> Self {
        Self {
            memory,
            streams: Default::default(),
            logged_checksums: None,
            slot: None,
            live: None,
            discarded_bytes: None,
            is_expendable: false,
            is_for_json: false,
            gate_closer: None,
            text_watch: None,
        }
    }

    /// The output that an earlier run has saved in its log.
    pub(crate) fn of_log(memory: MemoryManager, sections: [Option<Section>; 2]) -> Self {
        let streams = sections.map(|section| CapturedStream {
            file: section.map(StreamFile::Logged),
            ..CapturedStream::default()
        });
        Self { streams, ..Self::new(memory) }
    }

    /// The place of an output that the log of an earlier run no longer has.
    pub(crate) fn lost(memory: MemoryManager, sections: [Option<Section>; 2]) -> Self {
        let bytes = sections.map(|section| section.map_or(0, |it| it.bytes));
        Self { discarded_bytes: Some(bytes), ..Self::new(memory) }
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.discarded_bytes.is_some()
    }

    pub fn clear(&mut self) {
        self.streams = Default::default();
    }

    /// Takes over the `files` to which the command has written its two streams.
    pub fn adopt(&mut self, files: [&File; 2]) -> io::Result<()> {
        for (stored, file) in self.streams.iter_mut().zip(files) {
            // Only a limited number of results may wait in files, so short output moves to memory.
            match usize::try_from(file.metadata()?.len()) {
                Ok(len @ ..=BUFFER_BYTES) => {
                    let mut bytes = vec![0; len];
                    file.read_exact_at(&mut bytes, 0)?;
                    stored.append(&self.memory, &bytes)?;
                }
                _ => stored.file = Some(StreamFile::Adopted(file.try_clone()?)),
            }
        }
        Ok(())
    }

    /// The length of a stream, even if its bytes were not kept.
    pub fn written_bytes(&self, stream: Stream) -> u64 {
        self.discarded_bytes
            .map_or_else(|| self.stream(stream).len(), |bytes| bytes[stream as usize])
    }

    /// Whether no output is stored. Output that was only printed does not count.
    pub fn is_empty(&self) -> bool {
        self.streams.iter().all(CapturedStream::is_empty)
    }

    /// Whether the command has written anything, whether or not the output was kept.
    pub(crate) fn has_received_any(&self) -> bool {
        !self.is_empty() || self.discarded_bytes.is_some_and(|bytes| bytes != [0; 2])
    }

    /// Moves the output from memory to temporary files.
    pub(crate) fn spill(&mut self) -> io::Result<()> {
        let mut in_memory = self.streams.iter_mut().filter(|stream| !stream.buffers.is_empty());
        in_memory.try_for_each(CapturedStream::move_to_file)
    }

    /// Whether some of the output is in an open file.
    pub(crate) fn is_in_files(&self) -> bool {
        self.streams.iter().any(|stream| {
            matches!(stream.file, Some(StreamFile::Temporary(_) | StreamFile::Adopted(_)))
        })
    }

    /// The bytes of pooled buffers in use.
    pub fn memory_bytes(&self) -> usize {
        self.streams.iter().flat_map(|stream| &stream.buffers).map(Buffer::capacity).sum()
    }

    pub fn stream(&self, stream: Stream) -> &CapturedStream {
        &self.streams[stream as usize]
    }
}

impl Output for Capture {
    fn late_destination(&self, stream: Stream) -> Stdio {
        if stream == Stream::Out && !self.is_for_json {
            io::stdout().into()
        } else {
            io::stderr().into()
        }
    }

    fn started(&mut self, slot: u32) {
        self.slot = Some(slot);
        self.live.iter_mut().for_each(|live| live.set_slot(slot));
    }

    /// # Errors
    /// If a temporary file is needed and cannot be written, as on a full disk.
    fn append(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()> {
        if let Some(live) = &mut self.live {
            live.write(stream, bytes);
        }
        if let Some(text_watch) = &mut self.text_watch {
            text_watch.read(stream, bytes);
        }
        if let Some(discarded_bytes) = &mut self.discarded_bytes {
            discarded_bytes[stream as usize] += bytes.len() as u64;
            return Ok(());
        }
        let is_too_long = self.memory_bytes() + bytes.len() > MEMORY_BYTES_MAX;
        let spilled = match (is_too_long, self.is_expendable) {
            (false, _) => Ok(()),
            (true, false) => self.spill(),
            (true, true) => Err(io::ErrorKind::FileTooLarge.into()),
        };
        let kept = spilled.and_then(|()| self.streams[stream as usize].append(&self.memory, bytes));
        if kept.is_err() && self.live.is_some() {
            // The output is already printed, and the copy was only for the log. So drop the copy
            // instead of failing the command.
            let mut lengths = self.streams.each_ref().map(CapturedStream::len);
            lengths[stream as usize] += bytes.len() as u64;
            self.discarded_bytes = Some(lengths);
            self.clear();
            return Ok(());
        }
        kept
    }

    async fn ready(&mut self) {
        if let Some(live) = &self.live {
            live.ready().await;
        }
    }

    fn ended(&mut self, outcome: &CommandOutcome) {
        if let Some(live) = &mut self.live {
            live.finish();
        }
        let has_failed = !outcome.is_success() && !outcome.is_shortage();
        if let Some(GateCloser { gate, at_failure }) = &self.gate_closer
            && (outcome.is_interrupt() || (*at_failure && has_failed))
        {
            gate.close();
        }
    }
}

/// The bytes of one stream.
#[derive(Debug, Default)]
pub struct CapturedStream {
    /// Full buffers, then the one that is being filled.
    buffers: Vec<Buffer>,
    /// The number of bytes used in the last buffer.
    last_len: usize,
    /// The file with the output; then there are no buffers.
    file: Option<StreamFile>,
}

impl CapturedStream {
    pub fn is_empty(&self) -> bool {
        self.buffers.is_empty() && self.file.is_none()
    }

    pub fn len(&self) -> u64 {
        let in_memory: usize = self.chunks().map(<[u8]>::len).sum();
        in_memory as u64 + self.file.as_ref().map_or(0, StreamFile::len)
    }

    /// Copies the output to the file `copy`.
    pub fn copy_to(&self, mut copy: File) -> io::Result<()> {
        self.chunks().try_for_each(|chunk| copy.write_all(chunk))?;
        let Some(file) = &self.file else { return Ok(()) };
        // The kernel copies the data, and some file systems share it instead.
        file.read(0, |from| io::copy(from, &mut copy).map(drop))
    }

    /// Stores the output as a new private file at `path`. Where possible, the temporary file itself
    /// gets that name, and nothing is copied.
    pub(crate) fn save_as(&self, path: &Path) -> io::Result<()> {
        match &self.file {
            Some(StreamFile::Temporary(file)) if file.link(path).is_ok() => Ok(()),
            _ => {
                self.copy_to(private::open_own(path, File::options().write(true).create_new(true))?)
            }
        }
    }

    /// The CRC-32C of the output.
    pub(crate) fn checksum(&self) -> io::Result<u32> {
        if let Some(StreamFile::Temporary(file)) = &self.file {
            return Ok(file.checksum());
        }
        let mut checksum = 0;
        self.for_each_chunk(|chunk| {
            checksum = crc32c::crc32c_append(checksum, chunk);
            Ok(())
        })?;
        Ok(checksum)
    }

    fn append(&mut self, memory: &MemoryManager, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            if let Some(StreamFile::Temporary(file)) = &mut self.file {
                return file.append(bytes);
            }
            if let Some(buffer) = self.buffers.last_mut().filter(|it| self.last_len < it.len()) {
                self.last_len += bytes.read(&mut buffer[self.last_len..])?;
            } else if !self.add_buffer(memory) {
                self.move_to_file()?;
            }
        }
        Ok(())
    }

    /// Adds a buffer, if the budget has room.
    fn add_buffer(&mut self, memory: &MemoryManager) -> bool {
        let len = if self.buffers.is_empty() { FIRST_BUFFER_BYTES } else { BUFFER_BYTES };
        // Only the first `last_len` bytes are read, and those have been written.
        let Ok(buffer) = memory.acquire_unwiped(len) else { return false };
        self.buffers.push(buffer);
        self.last_len = 0;
        true
    }

    fn move_to_file(&mut self) -> io::Result<()> {
        let mut file = TemporaryFile::create()?;
        self.for_each_chunk(|chunk| file.append(chunk))?;
        self.file = Some(StreamFile::Temporary(file));
        self.buffers.clear();
        Ok(())
    }

    /// The output that is in memory.
    pub fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        let last = self.buffers.len().saturating_sub(1);
        self.buffers.iter().enumerate().map(move |(index, buffer)| {
            if index == last { &buffer[..self.last_len] } else { &buffer[..] }
        })
    }

    /// The last `bytes` of the output.
    pub fn tail(&self, bytes: u64) -> io::Result<Vec<u8>> {
        let start = self.len().saturating_sub(bytes);
        let mut tail = Vec::new();
        match &self.file {
            Some(file) => file.read(start, |from| from.read_to_end(&mut tail).map(drop))?,
            None => tail.extend(self.chunks().flatten().skip(start as usize)),
        }
        Ok(tail)
    }

    /// Like [`write_to`](Self::write_to), but a file reaches a pipe without being read.
    pub(super) fn print(&self, tag: Option<Tag>, to: &mut LineTracker<'_>) -> io::Result<()> {
        match (&self.file, tag) {
            (Some(file @ (StreamFile::Temporary(_) | StreamFile::Logged(_))), None) => {
                file.read(0, |from| {
                    to.splice(from)?;
                    read_chunks(from, |chunk| to.write_all(chunk))
                })
            }
            (_, tag) => self.write_to(tag, to),
        }
    }

    /// Writes all output, with `tag` before each line.
    pub fn write_to(&self, tag: Option<Tag>, to: &mut impl Write) -> io::Result<()> {
        match tag {
            Some(mut tag) => self.for_each_chunk(|chunk| tag.write(chunk, to)),
            None => self.for_each_chunk(|chunk| to.write_all(chunk)),
        }
    }

    /// Passes all output to `take`, in pieces.
    pub(crate) fn for_each_chunk(
        &self,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.chunks().try_for_each(&mut take)?;
        let Some(file) = &self.file else { return Ok(()) };
        file.read(0, |from| read_chunks(from, take))
    }
}

fn read_chunks(
    mut from: impl Read,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut chunk = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut chunk)? {
            0 => return Ok(()),
            len => take(&chunk[..len])?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(budget_bytes: u64) -> MemoryManager {
        MemoryManager::builder().budget_bytes(budget_bytes).build().unwrap()
    }

    fn contents(capture: &Capture, stream: Stream) -> Vec<u8> {
        let mut bytes = Vec::new();
        capture.stream(stream).write_to(None, &mut bytes).unwrap();
        bytes
    }

    fn pattern(len: usize) -> Vec<u8> {
        (0..len).map(|i| (i % 251) as u8).collect()
    }

    #[test]
    fn what_is_written_in_any_pieces_comes_back_in_order() {
        let memory = memory(64 << 20);
        for piece in [1, 4095, 4096, 4097, 70_000] {
            let bytes = pattern(200_000);
            let mut capture = Capture::new(memory.clone());
            for chunk in bytes.chunks(piece) {
                capture.append(Stream::Out, chunk).unwrap();
                capture.append(Stream::Err, &chunk[..1]).unwrap();
            }
            assert_eq!(contents(&capture, Stream::Out), bytes);
            assert_eq!(contents(&capture, Stream::Err).len(), bytes.chunks(piece).len());
            assert!(capture.memory_bytes() > 0, "small output stays in memory");
        }
    }

    #[test]
    fn beyond_a_mebibyte_it_is_in_a_file_and_its_memory_is_back() {
        let memory = memory(64 << 20);
        let bytes = pattern(3 * MEMORY_BYTES_MAX);
        let mut capture = Capture::new(memory.clone());
        for chunk in bytes.chunks(65_536) {
            capture.append(Stream::Out, chunk).unwrap();
            assert!(capture.memory_bytes() <= MEMORY_BYTES_MAX + BUFFER_BYTES);
        }
        assert_eq!(capture.memory_bytes(), 0);
        assert_eq!(memory.stats().used_bytes, 0);
        assert_eq!(contents(&capture, Stream::Out), bytes);
        assert_eq!(contents(&capture, Stream::Out), bytes, "it can be read again");
    }

    #[test]
    fn a_saved_file_that_is_cut_short_never_gives_short_output() {
        let bytes = pattern(2 * MEMORY_BYTES_MAX);
        let mut capture = Capture::new(memory(64 << 20));
        capture.append(Stream::Out, &bytes).unwrap();
        let folder = tempfile::tempdir_in(tripod_os::user_dirs::scratch()).unwrap();
        let path = folder.path().join("saved");
        let stored = capture.stream(Stream::Out);
        stored.save_as(&path).unwrap();
        assert!(std::fs::read(&path).unwrap() == bytes);
        assert_eq!(stored.checksum().unwrap(), crc32c::crc32c(&bytes));

        std::fs::write(&path, "short").unwrap();
        let mut printed = Vec::new();
        match stored.write_to(None, &mut printed) {
            Ok(()) => assert!(printed == bytes, "only a copy can have kept the output"),
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof),
        }
    }

    #[test]
    fn without_room_in_the_budget_nothing_is_lost() {
        let memory = memory(100 << 10);
        let _rest = memory.try_reserve(90 << 10).unwrap();
        let bytes = pattern(50_000);
        let mut capture = Capture::new(memory.clone());
        for chunk in bytes.chunks(1000) {
            capture.append(Stream::Err, chunk).unwrap();
        }
        assert_eq!(contents(&capture, Stream::Err), bytes);
        assert_eq!(capture.memory_bytes(), 0);
    }
}
