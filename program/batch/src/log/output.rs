//! Where the log keeps the output of commands.
//!
//! Short outputs follow each other in one file for each stream; a long output has a file of its
//! own. In a log directory that the user has named, and in version 1 of the format, every output
//! has a file of its own.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::event::EndedEvent;
use super::location;
use crate::output::Section;

/// The first version in which events say where output is.
const SINCE: u32 = 2;

/// One output of a command, as its last event describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptOutput {
    pub bytes: u64,
    /// The offset in the shared file; absent if the output has a file of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<u32>,
}

/// The standard output and the standard error of a command that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Outputs {
    /// Each stream that has output has a file of its own, as in version 1.
    #[default]
    Files,
    Known([Option<KeptOutput>; 2]),
}

impl Outputs {
    /// The outputs that an `ended` event describes, in a log of this `version`.
    pub fn of(ended: &EndedEvent<'_>, version: u32) -> Self {
        if version < SINCE { Self::Files } else { Self::Known([ended.stdout, ended.stderr]) }
    }

    /// Finds both streams in the log in `directory`. A stream without output is `None`.
    pub fn sections(self, directory: &Path, number: u64) -> [Option<Section>; 2] {
        let own = location::outputs(directory, number);
        let shared = location::shared_outputs(directory);
        [0, 1].map(|stream| {
            let KeptOutput { bytes, at, checksum } = match self {
                Self::Files => {
                    let bytes = own[stream].symlink_metadata().ok()?.len();
                    KeptOutput { bytes, at: None, checksum: None }
                }
                Self::Known(kept) => kept[stream]?,
            };
            let paths = if at.is_some() { &shared } else { &own };
            Some(Section { path: paths[stream].clone(), start: at.unwrap_or(0), bytes, checksum })
        })
    }
}
