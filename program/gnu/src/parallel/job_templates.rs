//! All texts of `tripod parallel` that have placeholders: the command, and the values of some
//! options.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;

use super::error::ParallelError;
use super::notation::unescape;
use super::placeholder::{Placeholder, PlaceholderParser, TemplatePiece};
use super::result_tables::TableFormat;
use super::run_setup::RunSetup;
use super::shell::Quoting;
use super::template::{
    LengthMeter, Quotes, TextTemplate, WHOLE, begins_with_placeholder, placeholders,
};
use super::transform::{Evaluator, PartialCommand};
use crate::getopt::GivenOptions;
use tripod_batch::output::results_dir::{self, ResultFiles};

/// The longest name of a file that most systems allow.
const NAME_BYTES_MAX: usize = 255;

#[derive(Debug)]
pub(super) struct JobTemplates {
    pub(super) command: TextTemplate,
    pub(super) tag: Option<TextTemplate>,
    pub(super) directory: Option<TextTemplate>,
    pub(super) retries: Option<TextTemplate>,
    results: Option<TextTemplate>,
    pub(super) filters: Vec<TextTemplate>,
    /// The names and contents of the copies of `--template`.
    pub(super) copies: Vec<[TextTemplate; 2]>,
    /// The files that are sent to another machine. `returned` has the files that come back.
    pub(super) sent: Vec<TextTemplate>,
    pub(super) returned: Vec<TextTemplate>,
}

impl JobTemplates {
    /// Parses all texts, and also returns the meter that computes the length of the command. A
    /// command that `reads_stdin` gets no argument appended.
    pub(super) fn from_options(
        words: &[OsString],
        given: &GivenOptions,
        parser: &PlaceholderParser,
        quoting: Quoting,
        repeats_text: bool,
        reads_stdin: bool,
    ) -> Result<(Self, LengthMeter), ParallelError> {
        let mut words =
            parser.scan_words(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())?;
        if placeholders(words.iter().flatten()).next().is_none() && !reads_stdin {
            words.push(vec![TemplatePiece::Placeholder(WHOLE)]);
        }
        let quotes = if given.has("quote") {
            Quotes::Words(quoting)
        } else if begins_with_placeholder(&words) || given.has("cat") || given.has("fifo") {
            Quotes::None
        } else {
            Quotes::Values(quoting)
        };
        let of_pieces = |pieces| TextTemplate::new(vec![pieces], repeats_text, Quotes::None);
        let text = |text: &[u8]| parser.scan(text).map(of_pieces);
        let tag = given
            .value("tagstring")
            .filter(|tag| !matches!(*tag, b"" | b"0"))
            .map(|tag| text(&unescape(tag)));
        let results = given.value("results").filter(|name| TableFormat::of_file(name).is_none());
        let copy = |definition: &[u8]| {
            let at = memchr::memchr(b'=', definition)
                .ok_or(ParallelError::Needs("--template", "FILE=NAME"))?;
            let path = OsStr::from_bytes(&definition[..at]);
            let contents = std::fs::read(path).map_err(ParallelError::file("read", path))?;
            Ok([text(&definition[at + 1..])?, text(&contents)?])
        };
        let transfers = (given.has("transfer") || given.has("trc")) && !given.has("transferfile");
        let whole = transfers.then(|| Ok(of_pieces(vec![TemplatePiece::Placeholder(WHOLE)])));
        let templates = Self {
            sent: given.all("transferfile").map(text).chain(whole).collect::<Result<_, _>>()?,
            returned: given
                .all("return")
                .chain(given.all("trc"))
                .map(text)
                .collect::<Result<_, _>>()?,
            command: TextTemplate::new(words.clone(), repeats_text, quotes),
            tag: tag.transpose()?.or_else(|| {
                given.has("tag").then(|| of_pieces(vec![TemplatePiece::Placeholder(WHOLE)]))
            }),
            directory: given
                .value("workdir")
                .filter(|name| !name.is_empty() && !super::logins::has_special_directory(given))
                .map(text)
                .transpose()?,
            retries: given.value("retries").map(text).transpose()?,
            results: results.map(text).transpose()?,
            filters: given.all("filter").map(text).collect::<Result<_, _>>()?,
            copies: given.all("template").map(copy).collect::<Result<_, ParallelError>>()?,
        };
        let meter = LengthMeter::new(&words, repeats_text, quotes, templates.placeholders());
        Ok((templates, meter))
    }

    pub(super) fn placeholders(&self) -> impl Iterator<Item = &Placeholder> {
        let optional =
            [&self.tag, &self.directory, &self.retries, &self.results].into_iter().flatten();
        let all = [&self.command]
            .into_iter()
            .chain(optional)
            .chain(&self.filters)
            .chain(&self.sent)
            .chain(&self.returned);
        all.chain(self.copies.iter().flatten()).flat_map(TextTemplate::placeholders)
    }

    /// The files of `--results` for the two streams and the number of a command.
    pub(super) fn results(
        &self,
        setup: &RunSetup,
        evaluator: &mut Evaluator,
        command: &mut PartialCommand,
    ) -> io::Result<Option<ResultFiles>> {
        let Some(results) = &self.results else { return Ok(None) };
        let mut path = results.fill(evaluator, command)?;
        if results.placeholders().next().is_none() {
            path.push(b'/');
            path.extend(command.rows().flat_map(|row| folders(row, setup)));
        }
        Ok(Some(results_dir::files_at(OsStr::from_bytes(&path).as_ref(), path.ends_with(b"/"))))
    }
}

/// The path of a row's results: `NAME/VALUE/` for each value. The values are sorted by the numbers
/// in their names, then by the names.
fn folders(row: &[Vec<u8>], setup: &RunSetup) -> Vec<u8> {
    let name = |at: usize| setup.name_of(at).map_or_else(|| at.to_string().into(), <[u8]>::to_vec);
    let mut named: Vec<(Vec<u8>, &Vec<u8>)> = (1..).map(name).zip(row).collect();
    named.sort_by_cached_key(|(name, _)| {
        let digits = name.iter().take_while(|byte| byte.is_ascii_digit()).count();
        (String::from_utf8_lossy(&name[..digits]).parse::<u64>().unwrap_or(0), name.clone())
    });
    let folder = |(name, value): (Vec<u8>, &Vec<u8>)| {
        let escaped = value.iter().flat_map(|byte| match byte {
            b'\\' => br"\\",
            b'\t' => br"\t",
            b'/' => br"\_",
            0 => br"\0",
            _ => std::slice::from_ref(byte),
        });
        [name, vec![b'/'], escaped.copied().take(NAME_BYTES_MAX).collect(), vec![b'/']].concat()
    };
    named.into_iter().flat_map(folder).collect()
}
