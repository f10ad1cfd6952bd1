//! Tells the user if standard input has data that no command gets.

use std::io::{self, IsTerminal};
use std::path::Path;

use tripod_os::descriptor::Descriptor;
use tripod_os::files;
use tripod_text::console::say;

/// Warns once if standard input has unread data. It checks when it is created, and again when it is
/// dropped, since the writer of a pipe may be slow.
///
/// An empty pipe causes no warning, because programs that start Tripod often leave an empty pipe
/// there. The check reads no data. Of the two processes of a run, only the runner keeps standard
/// input.
#[derive(Debug)]
pub(super) struct UnreadInput {
    /// The hint for the warning; `None` once the warning was given.
    hint: Option<&'static str>,
}

impl UnreadInput {
    /// `hint` says how a command can get the data.
    pub(super) fn watch(hint: &'static str) -> Self {
        let mut input = Self { hint: Some(hint) };
        input.warn_of_data();
        input
    }

    fn warn_of_data(&mut self) {
        let has_data = !io::stdin().is_terminal() && files::unread_bytes(io::stdin()) > 0;
        if let Some(hint) = self.hint.take_if(|_| has_data) {
            say(format_args!("standard input is not passed on; {hint}"));
        }
    }
}

impl Drop for UnreadInput {
    fn drop(&mut self) {
        self.warn_of_data();
    }
}

/// Whether `path` means standard input: `-`, `/dev/stdin`, or another name of that descriptor.
pub(super) fn is_stdin(path: &Path) -> bool {
    path == "-" || Descriptor::at(path) == Some(Descriptor::Own(0))
}
