//! Lets workers see whether they share the client's directory. The same path may be another
//! directory there.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::engine::start::random_tag;
use crate::frame::{Bytes, Directory};

/// An empty file with a random name, which is removed when this is dropped.
#[derive(Debug)]
pub struct SharedDirectory(Option<PathBuf>);

impl SharedDirectory {
    pub const PREFIX: &str = ".tripod-shared-";

    /// Creates the marker file in the working directory, inside its subdirectory `preferred` if
    /// that exists.
    pub fn mark(
        preferred: &Path,
        is_required: bool,
        is_expected: bool,
    ) -> io::Result<(Self, Directory)> {
        let path = std::env::current_dir()?;
        let name = format!("{}{}", Self::PREFIX, random_tag()?);
        let mut places = [preferred.join(&name), name.into()].into_iter();
        let marker = places.find(|marker| File::create_new(marker).is_ok());
        let guard = Self(marker.as_ref().map(|marker| path.join(marker)));
        let inode = path.metadata()?.ino();
        Ok((
            guard,
            Directory::Shared {
                path: path.into(),
                marker: marker.map(Bytes::from).ok_or(inode),
                is_required,
                is_expected,
            },
        ))
    }
}

impl Drop for SharedDirectory {
    fn drop(&mut self) {
        self.0.iter().for_each(|marker| drop(fs::remove_file(marker)));
    }
}
