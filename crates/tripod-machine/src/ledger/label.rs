//! A member's command line and working directory. They are kept in a separate file that only the member's user can
//! read, never in the ledger.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use tripod_os::private;

use super::store::{MemberFile, Store};

/// The maximum number of characters in each field of a label. The rest is cut off.
const CHARACTERS_MAX: usize = 1000;
const FILE_BYTES_MAX: u64 = 1 << 14;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    pub command: String,
    pub directory: String,
}

impl Label {
    /// The label of a command with these words, in the working directory.
    pub fn here(words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        let cut = |text: &str| text.chars().take(CHARACTERS_MAX).collect::<String>();
        let words = words.into_iter().take(CHARACTERS_MAX);
        let words: Vec<String> = words.map(|word| cut(&word.as_ref().to_string_lossy())).collect();
        let directory = std::env::current_dir().unwrap_or_default();
        Self { command: cut(&words.join(" ")), directory: cut(&directory.to_string_lossy()) }
    }

    pub(super) fn write(&self, store: &Store, member: u64) -> io::Result<()> {
        let path = store.path(member, MemberFile::Label);
        let mut file = private::open_own(&path, File::options().write(true).create(true))?;
        file.write_all(&serde_json::to_vec(self)?)
    }

    /// Reads the label of `member`; `None` if it cannot be read or belongs to another user.
    pub(super) fn read(store: &Store, member: u64) -> Option<Self> {
        let file = private::open_plain(&store.path(member, MemberFile::Label)).ok()?;
        private::is_own(&file.metadata().ok()?).then_some(())?;
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        serde_json::from_slice(&bytes).ok()
    }
}
