//! A member's command line, working directory and paused jobs. They are kept in files that only the
//! member's user can read, never in the ledger.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tripod_os::private;

use super::store::{LedgerStore, MemberFile};

/// The maximum number of characters in each field of a label. The rest is cut off.
const CHARACTERS_MAX: usize = 1000;
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    pub command: String,
    pub directory: String,
}

/// A job within a command of `tripod share` that waits for memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedJob {
    pub pid: i32,
    pub name: String,
    pub used_bytes: u64,
    pub expected_bytes: u64,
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
}

pub(super) fn write(
    store: &LedgerStore,
    member: u64,
    kind: MemberFile,
    value: &impl Serialize,
) -> io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    let mut file =
        private::open_own(&store.path(member, kind), File::options().write(true).create(true))?;
    file.write_all(&bytes)?;
    file.set_len(bytes.len() as u64)
}

/// Reads a file of `member`; `None` if it cannot be read or belongs to another user.
pub(super) fn read<T: DeserializeOwned>(
    store: &LedgerStore,
    member: u64,
    kind: MemberFile,
) -> Option<T> {
    let file = private::open_plain(&store.path(member, kind)).ok()?;
    private::is_own(&file.metadata().ok()?).then_some(())?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    serde_json::from_slice(&bytes).ok()
}
