//! Keeps the old contents of a file that is about to be replaced by much less data, as after a
//! failed dump.
//!
//! The copies are called `PATH.kept`, `PATH.kept2` and so on. They have no other record: a copy's
//! time of modification tells its age, and its length how much data it holds.

use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tripod::memory::sealed::envelope_data_bytes;
use tripod_os::output_file::{Output, names_a_file};

/// The most copies of one file.
const COPIES_MAX: usize = 4;

/// Makes a copy of the file at `path` if it holds much more data than `new_bytes`. Returns all
/// copies that do, the newest first, including those of earlier calls.
pub(super) fn keep(path: &Path, new_bytes: u64) -> io::Result<Vec<PathBuf>> {
    if !names_a_file(path) {
        return Ok(Vec::new());
    }
    let is_much_larger =
        |file: &Path| new_bytes.saturating_mul(4) < data_bytes(file).saturating_mul(3);
    let (mut copies, free): (Vec<_>, Vec<_>) = (1..=COPIES_MAX)
        .map(|number| name(path, number))
        .partition(|it| it.symlink_metadata().is_ok());
    copies.sort_by_cached_key(|copy| copy.metadata().and_then(|it| it.modified()).ok());
    if is_much_larger(path) {
        let name = match free.into_iter().next() {
            Some(name) => name,
            None => remove_one(&mut copies, data_bytes(path))?,
        };
        link_or_copy(path, &name)?;
        copies.push(name);
    }
    Ok(copies.into_iter().rev().filter(|copy| is_much_larger(copy)).collect())
}

fn name(path: &Path, number: usize) -> PathBuf {
    path.with_added_extension(if number == 1 { "kept".to_owned() } else { format!("kept{number}") })
}

/// Removes one of the `copies`, which are sorted by age, to make room for a copy with `next_bytes`.
/// Returns its name.
fn remove_one(copies: &mut Vec<PathBuf>, next_bytes: u64) -> io::Result<PathBuf> {
    let sizes = Vec::from_iter(copies.iter().map(|copy| data_bytes(copy)).chain([next_bytes]));
    let name = copies.remove(least_useful(&sizes));
    fs::remove_file(&name).map(|()| name)
}

/// The position of the copy to give up, among three or more with these `sizes`, the oldest first.
///
/// A failed dump is smaller than the last good one. So a copy for which there is a newer one of at
/// least its size can go. If each copy is smaller than the one before, the largest stays, and so do
/// the newest.
fn least_useful(sizes: &[u64]) -> usize {
    let is_superseded = |at: &usize| sizes[at + 1..].iter().any(|newer| *newer >= sizes[*at]);
    (0..sizes.len()).find(is_superseded).unwrap_or(1)
}

fn link_or_copy(path: &Path, copy: &Path) -> io::Result<()> {
    // A second name takes no room, even for a large backup. But some file systems have no hard
    // links.
    if fs::hard_link(path.canonicalize()?, copy).is_ok() {
        return Ok(());
    }
    let mut old = File::open(path)?;
    let mut output = Output::create_new(copy, old.metadata()?.mode() & 0o700)?;
    io::copy(&mut old, &mut output)?;
    output.keep()
}

/// The length of the data in a sealed file, without its keys and signature. Any other file counts
/// in full, as does one that cannot be read.
fn data_bytes(path: &Path) -> u64 {
    let Some(file) = path.metadata().ok().filter(Metadata::is_file) else { return 0 };
    let mut start = [0; 48];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.ok().and_then(|()| envelope_data_bytes(&start, file.len())).unwrap_or(file.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_to_give_up_is_neither_the_largest_nor_the_last_good_one() {
        assert_eq!(least_useful(&[100, 101, 102, 103, 104]), 0, "the backups grow");
        assert_eq!(least_useful(&[104, 103, 102, 101, 100]), 1, "the backups shrink");
        assert_eq!(
            least_useful(&[900, 100, 10, 10, 10]),
            2,
            "the dump of 100 fails again and again"
        );
        assert_eq!(least_useful(&[900, 100, 10, 1, 90]), 2, "it fails in different places");
    }
}
