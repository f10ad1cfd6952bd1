//! Reads the text files of /proc and /sys.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// A file is read only up to this size, and the rest is ignored. The longest file is the list of
/// mounts on a machine with many containers.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Like [`std::fs::read_to_string`], but cheaper: that function takes up to ten system calls for a
/// file that reports no size.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    // Hide /proc and /sys from the portable code, so that its tests on Linux cannot pass by reading
    // them.
    if crate::portable::is_selected()
        && ["/proc", "/sys"].iter().any(|top| path.as_ref().starts_with(top))
    {
        return Err(io::ErrorKind::NotFound.into());
    }
    let mut bytes = Vec::with_capacity(4096);
    // `take` also keeps `read_to_end` from asking for the file's size, which would waste system
    // calls.
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    // Paths and the names of processes can be any bytes.
    Ok(String::from_utf8(bytes)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

/// The lines of a file such as `/proc/meminfo`, split once for all the values that are wanted of
/// it.
pub(crate) struct Rows<'a>(Vec<&'a str>);

impl<'a> Rows<'a> {
    pub(crate) fn of(text: &'a str) -> Self {
        Self(text.lines().collect())
    }

    /// The rest of the line that starts with `key`.
    pub(crate) fn value(&self, key: &str) -> Option<&'a str> {
        self.0.iter().find_map(|line| line.strip_prefix(key)).map(str::trim)
    }

    /// The bytes of a line such as `Pss:   123 kB`, whose start is `key`.
    pub(crate) fn kibibytes(&self, key: &str) -> Option<u64> {
        Some(self.value(key)?.strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024)
    }
}

/// [`Rows::kibibytes`] for a single value of `text`.
pub(crate) fn kibibytes(text: &str, key: &str) -> Option<u64> {
    Rows::of(text).kibibytes(key)
}
