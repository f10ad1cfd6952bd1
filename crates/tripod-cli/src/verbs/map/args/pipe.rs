//! The options that give commands parts of the input on their standard input.

use std::num::NonZeroUsize;

use clap::Args;
use tripod_text::units::{SizeError, parse_size};

use tripod_batch::input::RecordFormat;
use tripod_batch::log::identity::Identity;

/// How standard input is divided among the commands.
#[derive(Debug, Args)]
#[command(next_help_heading = "Standard input for commands")]
pub(crate) struct PipeArgs {
    /// Give each command a part of standard input as its own
    ///
    /// A part is a block of whole lines, or with -n N so many lines.
    #[arg(long)]
    pub(crate) pipe: bool,

    /// The same with the file that -a names
    #[arg(long, requires = "arg_file", hide_short_help = true)]
    pipe_part: bool,

    /// The length of a block
    #[arg(
        long,
        visible_alias = "block-size",
        value_name = "SIZE",
        default_value = "1M",
        value_parser = parse_block,
        hide_short_help = true
    )]
    block: usize,

    /// The text at the end of each record, in place of a newline
    #[arg(long, value_name = "TEXT", value_parser = unescaped, hide_short_help = true)]
    recend: Option<Unescaped>,

    /// The text that each record begins with, such as `>`
    #[arg(long, value_name = "TEXT", value_parser = unescaped, hide_short_help = true)]
    recstart: Option<Unescaped>,
}

impl PipeArgs {
    /// Adds the options that change the result of a command.
    pub(crate) fn identify(&self, identity: &mut Identity) {
        let Self {
            pipe,
            pipe_part,
            // These options need not be recorded: the argument of each command has the position and
            // the checksum of its block.
            block: _,
            recend: _,
            recstart: _,
        } = self;
        identity.add("--pipe", (*pipe || *pipe_part).then_some(""));
    }

    /// How to divide the input, if it is for the standard input of commands.
    pub(crate) fn records(
        &self,
        count: Option<NonZeroUsize>,
        has_header: bool,
    ) -> Option<RecordFormat> {
        if !self.pipe && !self.pipe_part {
            return None;
        }
        let end = match (&self.recend, &self.recstart) {
            (Some(Unescaped(end)), _) => end.clone(),
            (None, Some(_)) => Vec::new(),
            (None, None) => b"\n".to_vec(),
        };
        let start = self.recstart.clone().unwrap_or_default().0;
        let count = count.map(NonZeroUsize::get);
        Some(RecordFormat { block_bytes: self.block, count, end, start, has_header })
    }
}

#[derive(Debug, thiserror::Error)]
enum BlockError {
    #[error(transparent)]
    Size(#[from] SizeError),
    #[error("a block has at least 1 byte")]
    Empty,
}

fn parse_block(text: &str) -> Result<usize, BlockError> {
    usize::try_from(parse_size(text)?).ok().filter(|bytes| *bytes > 0).ok_or(BlockError::Empty)
}

/// Text whose escapes `\n`, `\t`, `\r`, `\0` and `\\` have been replaced.
#[derive(Debug, Clone, Default)]
struct Unescaped(Vec<u8>);

fn unescaped(text: &str) -> Result<Unescaped, &'static str> {
    let mut bytes = Vec::new();
    let mut characters = text.bytes();
    while let Some(byte) = characters.next() {
        bytes.push(match byte {
            b'\\' => match characters.next() {
                Some(b'n') => b'\n',
                Some(b't') => b'\t',
                Some(b'r') => b'\r',
                Some(b'0') => 0,
                Some(b'\\') => b'\\',
                _ => return Err("write a backslash as \\\\"),
            },
            byte => byte,
        });
    }
    Ok(Unescaped(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_characters_have_their_meaning() {
        assert_eq!(unescaped(r"a\n\t\\b\0").unwrap().0, b"a\n\t\\b\0");
        assert!(unescaped(r"\d").is_err() && unescaped("\\").is_err());
    }
}
