//! The command line of `tripod xargs`.

use std::fmt;
use std::num::NonZeroUsize;

use tripod_os::exec;
use tripod_text::console::say;
use tripod_text::failure::Failure;
use tripod_text::units::JOBS_MAX;

use super::XargsError;
use super::items::ItemSyntax;
use crate::getopt::OptionSpec::Gnu;
use crate::getopt::Takes::{Attached, Nothing, Value};
use crate::getopt::{GivenOptions, OptionError, OptionTable};
use tripod_text::no_effect::flag;

pub(super) static TABLE: OptionTable = OptionTable {
    program: super::NAME,
    has_long_letters: false,
    options: &[
        Gnu("null 0", Nothing, "Items end with NUL; quotes and backslashes are plain text"),
        Gnu("delimiter d", Value("CHAR"), "Items end with CHAR, such as , or \\n"),
        Gnu("arg-file a", Value("FILE"), "Read items from FILE; commands keep standard input"),
        Gnu("E", Value("END"), "Stop reading at the item END"),
        Gnu("eof e", Attached("END"), ""),
        Gnu("I", Value("TEXT"), "Run a command for each line, which replaces TEXT in it"),
        Gnu("replace i", Attached("TEXT"), ""),
        Gnu("L", Value("N"), "Give a command the items of N lines"),
        Gnu("max-lines l", Attached("N"), ""),
        Gnu("max-args n", Value("N"), "Give a command up to N items"),
        Gnu("max-chars s", Value("N"), "Limit a command line to N bytes [default: 131072]"),
        Gnu("exit x", Nothing, "Fail if the N items of -n do not fit into a command line"),
        Gnu("max-procs P", Value("N"), "Run N commands at once; 0: as many as fit [default: 1]"),
        Gnu("process-slot-var", Value("NAME"), "Set NAME to the job slot of a command, from 0"),
        Gnu("no-run-if-empty r", Nothing, "Run nothing if there are no items"),
        Gnu("open-tty o", Nothing, "Give commands the terminal as their standard input"),
        Gnu("interactive p", Nothing, "Ask before each command"),
        Gnu("verbose t", Nothing, "Print each command on standard error"),
        Gnu("show-limits", Nothing, "Print the limits of a command line"),
        Gnu("help", Nothing, "Print help"),
        Gnu("version", Nothing, "Print the version"),
    ],
};

/// The length of a command line unless `-s` says otherwise.
const LINE_BYTES: usize = 128 << 10;
/// The space that POSIX tells `xargs` to leave free, so that a command can change its environment.
const HEADROOM_BYTES: usize = 2048;

/// Which items a command gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ItemGrouping {
    /// As many as fit.
    Fitting,
    Items(usize),
    Lines(usize),
    /// One line for each command. The line replaces this text in the command.
    Replacing(Vec<u8>),
}

/// The limits of a command line. Each word counts with its closing NUL.
#[derive(Debug, Clone, Copy)]
pub(super) struct LengthLimits {
    pub(super) bytes_max: usize,
    /// The kernel's limit, less the environment. The kernel also counts a pointer for each word.
    pub(super) system_bytes_max: usize,
}

#[derive(Debug)]
pub(super) struct XargsOptions {
    /// The file with the items; `None` for standard input.
    pub(super) file: Option<Vec<u8>>,
    pub(super) syntax: ItemSyntax,
    pub(super) grouping: ItemGrouping,
    pub(super) length: LengthLimits,
    /// Whether it is an error if a group of items does not fit into one command line. Otherwise the
    /// group is divided.
    pub(super) is_strict: bool,
    pub(super) runs_without_items: bool,
    pub(super) jobs: NonZeroUsize,
    pub(super) slot_variable: Option<Vec<u8>>,
    pub(super) opens_terminal: bool,
    pub(super) asks: bool,
    pub(super) is_verbose: bool,
}

impl XargsOptions {
    pub(super) fn from_options(given: &GivenOptions) -> Result<Self, Failure> {
        let grouping = grouping(given)?;
        let slot_variable = given.value("process-slot-var").map(<[u8]>::to_vec);
        if slot_variable.as_ref().is_some_and(|name| name.is_empty() || name.contains(&b'=')) {
            return Err(Failure::new(XargsError::SlotVariable));
        }
        let jobs = given.read("max-procs", "a number from 0", number)?.unwrap_or(1);
        Ok(Self {
            file: given.value("arg-file").filter(|file| *file != b"-").map(<[u8]>::to_vec),
            syntax: syntax(given, &grouping)?,
            length: length(given)?,
            is_strict: given.has("exit")
                || matches!(grouping, ItemGrouping::Lines(_) | ItemGrouping::Replacing(_)),
            grouping,
            runs_without_items: !given.has("no-run-if-empty"),
            jobs: NonZeroUsize::new(jobs).unwrap_or(JOBS_MAX),
            slot_variable,
            opens_terminal: given.has("open-tty"),
            asks: given.has("interactive"),
            is_verbose: given.has("verbose") && !given.has("interactive"),
        })
    }
}

/// Which items a command gets. If several of `-I`, `-L` and `-n` are given, the last one counts.
fn grouping(given: &GivenOptions) -> Result<ItemGrouping, OptionError> {
    let mut grouping = ItemGrouping::Fitting;
    for (name, value) in given.iter() {
        let count = || {
            let text = String::from_utf8_lossy(value.unwrap_or(b"1"));
            let count = number(&text).filter(|count| *count > 0);
            count.ok_or_else(|| OptionError::Invalid {
                name,
                wanted: "a number from 1",
                value: text.into_owned(),
            })
        };
        let next = match name {
            "I" | "replace" => ItemGrouping::Replacing(value.unwrap_or(b"{}").to_vec()),
            "L" | "max-lines" => ItemGrouping::Lines(count()?),
            "max-args" => ItemGrouping::Items(count()?),
            _ => continue,
        };
        match (&grouping, &next) {
            (ItemGrouping::Replacing(_), ItemGrouping::Items(1)) => continue,
            (ItemGrouping::Fitting, _) => {}
            (old, new) if std::mem::discriminant(old) == std::mem::discriminant(new) => {}
            _ => say(format_args!("-I, -L and -n exclude each other; {} counts", flag(name))),
        }
        grouping = next;
    }
    Ok(grouping)
}

fn syntax(given: &GivenOptions, grouping: &ItemGrouping) -> Result<ItemSyntax, OptionError> {
    let mut delimiter = None;
    let mut end = None;
    for (name, value) in given.iter() {
        match name {
            "null" => delimiter = Some(0),
            "delimiter" => delimiter = Some(character(value.unwrap_or_default())?),
            "E" | "eof" => end = value.filter(|end| !end.is_empty()).map(<[u8]>::to_vec),
            _ => {}
        }
    }
    if delimiter.is_some() && end.is_some() {
        say("-E has no effect with -0 or -d");
    }
    let splits_at_blanks = !matches!(grouping, ItemGrouping::Replacing(_));
    Ok(delimiter.map_or(ItemSyntax::Words { end, splits_at_blanks }, ItemSyntax::Delimited))
}

/// Parses a delimiter: one byte, or an escape as in C.
fn character(text: &[u8]) -> Result<u8, OptionError> {
    let code = |digits, radix| u8::from_str_radix(str::from_utf8(digits).ok()?, radix).ok();
    let byte = match text {
        [byte] => Some(*byte),
        [b'\\', b'x', digits @ ..] => code(digits, 16),
        [b'\\', b'0'..=b'9', ..] => code(&text[1..], 8),
        [b'\\', letter, ..] => {
            let place = b"abfnrtv\\".iter().position(|known| known == letter);
            place.map(|place| b"\x07\x08\x0c\n\r\t\x0b\\"[place])
        }
        _ => None,
    };
    let value = String::from_utf8_lossy(text).into_owned();
    byte.ok_or(OptionError::Invalid {
        name: "d",
        wanted: "one byte, or an escape such as \\n",
        value,
    })
}

fn number(text: &str) -> Option<usize> {
    text.trim_start().parse().ok()
}

fn length(given: &GivenOptions) -> Result<LengthLimits, OptionError> {
    let variables = std::env::vars_os().map(|(name, value)| name.len() + value.len() + 2);
    let taken_bytes = variables.map(|bytes| bytes + size_of::<usize>()).sum::<usize>();
    let system_bytes_max = exec::arguments_bytes_max().saturating_sub(taken_bytes + HEADROOM_BYTES);
    let wanted = given.read("max-chars", "a number", number)?.unwrap_or(LINE_BYTES);
    Ok(LengthLimits { bytes_max: wanted.min(system_bytes_max), system_bytes_max })
}

impl fmt::Display for LengthLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bytes_max, system_bytes_max } = self;
        write!(f, "a command line has up to {bytes_max} bytes; -s can allow {system_bytes_max}")
    }
}
