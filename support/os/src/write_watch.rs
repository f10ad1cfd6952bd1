//! Tells whether any process has written to a stream that this process shares with its children.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

/// Watches a file, pipe or terminal without standing between it and its writers.
#[derive(Debug)]
pub struct WriteWatch(WatchMethod);

#[derive(Debug)]
enum WatchMethod {
    /// The stream is `/dev/null`, so writes have no effect.
    Nothing,
    /// The stream is a regular file, whose position the children share.
    Position(File),
    /// An inotify(7) descriptor that reports writes, and how many reads of it have found events.
    Notices(File, u64),
    Unknown,
}

impl WriteWatch {
    pub fn new(stream: impl AsFd) -> Self {
        Self(source(stream).unwrap_or(WatchMethod::Unknown))
    }

    /// A number that changes whenever something was written. `None` where the system does not
    /// report writes: for a socket, and outside Linux also for a pipe or terminal.
    pub fn mark(&mut self) -> Option<u64> {
        match &mut self.0 {
            WatchMethod::Nothing => Some(0),
            // A writer that opens `/dev/stdout` has its own position, but changes the length.
            WatchMethod::Position(file) => {
                Some(file.stream_position().ok()? + file.metadata().ok()?.len())
            }
            WatchMethod::Notices(notices, count) => {
                // The kernel merges equal events, so one read gets all.
                *count += u64::from(notices.read(&mut [0; 256]).is_ok());
                Some(*count)
            }
            WatchMethod::Unknown => None,
        }
    }
}

fn source(stream: impl AsFd) -> io::Result<WatchMethod> {
    let file = File::from(stream.as_fd().try_clone_to_owned()?);
    let metadata = file.metadata()?;
    Ok(if metadata.is_file() {
        WatchMethod::Position(file)
    } else if is_null(&metadata) {
        WatchMethod::Nothing
    } else if metadata.file_type().is_socket() {
        WatchMethod::Unknown
    } else {
        WatchMethod::Notices(notices_of(&file)?, 0)
    })
}

fn is_null(stream: &Metadata) -> bool {
    stream.file_type().is_char_device()
        && fs::metadata("/dev/null").is_ok_and(|null| null.rdev() == stream.rdev())
}

#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has notices"))]
fn notices_of(stream: &File) -> io::Result<File> {
    on_linux! {
        use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
        let notices = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        inotify::add_watch(&notices, crate::private::path_of(stream), WatchFlags::MODIFY)?;
        return Ok(notices.into())
    }
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    use super::*;

    fn sees_a_write(mut stream: impl AsFd + Write) -> Option<bool> {
        let mut watch = WriteWatch::new(&stream);
        stream.write_all(b"earlier").unwrap();
        let before = watch.mark()?;
        assert_eq!(watch.mark(), Some(before));
        stream.write_all(b"x").unwrap();
        Some(watch.mark()? != before)
    }

    #[test]
    fn a_write_changes_the_mark_if_anybody_could_read_it() {
        assert_eq!(sees_a_write(tempfile::tempfile().unwrap()), Some(true));
        assert_eq!(sees_a_write(File::create("/dev/null").unwrap()), Some(false));
        let (_reader, pipe) = io::pipe().unwrap();
        assert_eq!(sees_a_write(pipe), (!crate::portable::is_selected()).then_some(true));
        let (_peer, socket) = UnixStream::pair().unwrap();
        assert_eq!(sees_a_write(socket), None);
    }
}
