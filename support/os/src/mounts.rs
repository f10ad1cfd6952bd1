//! The file systems that this process sees (proc_pid_mountinfo(5)).

use std::path::PathBuf;
use std::sync::OnceLock;

use crate::kernel_file;

/// A line of `mountinfo`.
pub(crate) struct Mount<'a> {
    /// The directory of the file system that is visible at `point`.
    pub(crate) root: PathBuf,
    pub(crate) point: PathBuf,
    /// The type of the file system, such as `tmpfs`.
    pub(crate) kind: &'a str,
    pub(crate) options: &'a str,
}

/// The `mountinfo` of this process; empty if it cannot be read. It is slow to read, so the first
/// result is kept.
pub(crate) fn own() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    let read = || kernel_file::read("/proc/self/mountinfo").map(|text| TEXT.get_or_init(|| text));
    TEXT.get().or_else(|| read().ok()).map_or("", String::as_str)
}

/// Whether the real `path` is in a tmpfs. Goes by the list of mounts, because a question to another
/// file system could hang.
#[cfg(feature = "program")]
pub(crate) fn is_in_tmpfs(path: &std::path::Path) -> bool {
    static POINTS: OnceLock<std::collections::BTreeMap<PathBuf, bool>> = OnceLock::new();
    let read = || parse(own()).map(|it| (it.point, it.kind == "tmpfs")).collect();
    let points = POINTS.get_or_init(read);
    path.as_os_str().as_encoded_bytes().starts_with(b"/memfd:")
        || path.ancestors().find_map(|folder| points.get(folder)) == Some(&true)
}

/// The valid lines of `mountinfo`.
pub(crate) fn parse(mountinfo: &str) -> impl Iterator<Item = Mount<'_>> {
    mountinfo.lines().filter_map(|line| {
        // There are optional fields before the dash, so the fields of each half are counted from
        // its own start.
        let (before, after) = line.split_once(" - ")?;
        let mut paths = before.split(' ').skip(3).map(|field| PathBuf::from(unescape(field)));
        let mut after = after.split(' ');
        let (root, point) = (paths.next()?, paths.next()?);
        Some(Mount { root, point, kind: after.next()?, options: after.nth(1)? })
    })
}

/// Decodes the octal escapes of spaces and backslashes, such as `\040`.
fn unescape(field: &str) -> String {
    let mut rest = field;
    let mut text = String::with_capacity(field.len());
    while let Some((before, after)) = rest.split_once('\\') {
        text.push_str(before);
        let code = after.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match code.filter(u8::is_ascii) {
            Some(code) => {
                text.push(char::from(code));
                rest = &after[3..];
            }
            None => {
                text.push('\\');
                rest = after;
            }
        }
    }
    text + rest
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_backslash_that_begins_no_escape_stays() {
        assert_eq!(super::unescape("\\04\\999\\400é\\"), "\\04\\999\\400é\\");
    }
}
