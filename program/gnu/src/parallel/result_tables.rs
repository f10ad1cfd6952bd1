//! The tables of `tripod parallel`: `--joblog`, from which a run can be resumed, and
//! `--results FILE.csv`, `.tsv` and `.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;

use tripod_text::console::say;

use super::counter::JobStatus;
use super::error::ParallelError;
use super::notation::is_space;
use crate::getopt::GivenOptions;
use crate::replace_all;
use tripod_batch::output::joblog::{self, HEADER};

/// A command that has ended.
#[derive(Debug)]
pub(super) struct JoblogRow<'a> {
    pub(super) number: u64,
    pub(super) host: &'a str,
    pub(super) started_ms: u64,
    pub(super) seconds: f64,
    pub(super) sent_bytes: u64,
    pub(super) received_bytes: u64,
    pub(super) end: JobStatus,
    pub(super) command: &'a [u8],
}

/// The job log of an earlier run.
#[derive(Debug, Default)]
pub(super) struct PastJoblog {
    /// The offset of the last row, if a crash has cut that row short.
    torn_at: Option<u64>,
    /// The numbers of the commands that are not run again.
    pub(super) done: BTreeSet<u64>,
    /// The commands that have failed and not succeeded since.
    pub(super) failed: BTreeMap<u64, Vec<u8>>,
    has_header: bool,
}

/// A file with the output of all commands.
#[derive(Debug)]
pub(super) struct ResultsTable {
    file: File,
    format: TableFormat,
    has_header: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum TableFormat {
    Separated(u8),
    Json,
}

impl JoblogRow<'_> {
    fn fields(&self) -> [String; 8] {
        let (number, JobStatus { code, signal }) = (self.number.to_string(), self.end);
        let times =
            [self.started_ms as f64 / 1000.0, self.seconds].map(|time| format!("{time:.3}"));
        let [sent, received] =
            [self.sent_bytes, self.received_bytes].map(|bytes| bytes.to_string());
        let [started, seconds] = times;
        [
            number,
            self.host.into(),
            started,
            seconds,
            sent,
            received,
            code.to_string(),
            signal.to_string(),
        ]
    }

    /// The line in the job log. Line feeds in the command become NUL bytes.
    pub(super) fn line(&self) -> Vec<u8> {
        let mut fields = self.fields();
        fields[3] = format!("{:>10}", fields[3]);
        let command = self.command.iter().map(|byte| if *byte == b'\n' { 0 } else { *byte });
        (fields.join("\t") + "\t").bytes().chain(command).chain(*b"\n").collect()
    }
}

/// The path of the job log with one more `extension`; `None` if the job log is not a regular file.
pub(super) fn beside_joblog(given: &GivenOptions, extension: &str) -> Option<std::path::PathBuf> {
    let path = given.value("joblog")?;
    let path = std::path::Path::new(OsStr::from_bytes(path.trim_prefix(b"+")));
    let is_plain = fs::symlink_metadata(path).map_or(path != "-", |found| found.is_file());
    is_plain.then(|| path.with_added_extension(extension))
}

impl PastJoblog {
    pub(super) fn read(given: &GivenOptions) -> Result<Self, ParallelError> {
        let keeps_failed = !given.has("resume-failed") && !given.has("retry-failed");
        let path = match given.value("joblog") {
            _ if keeps_failed && !given.has("resume") => return Ok(Self::default()),
            Some(path) => OsStr::from_bytes(path.trim_prefix(b"+")),
            None if given.has("results") && !given.has("retry-failed") => {
                return Ok(Self::default());
            }
            None => {
                return Err(ParallelError::Refused {
                    reason: "there is nothing to resume from",
                    hint: "add --joblog FILE",
                });
            }
        };
        let mut text = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !given.has("retry-failed") => {
                Vec::new()
            }
            read => read.map_err(ParallelError::file("read", path))?,
        };
        let whole_len = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let torn_at = joblog::is_torn(&text[whole_len..]).then_some(whole_len as u64);
        if torn_at.is_some() {
            say(format_args!(
                "the last row of {} lacks its end, and does not count",
                path.display()
            ));
            text.truncate(whole_len);
        }
        let mut past = Self { has_header: !text.is_empty(), torn_at, ..Self::default() };
        let lines = text.split(|byte| *byte == b'\n').map(|l| l.trim_suffix(b"\r"));
        // `--joblog +FILE` writes no header.
        for line in lines
            .filter(|line| !line.trim_ascii().is_empty() && !line.ends_with(b"\tSignal\tCommand"))
        {
            let fields: Vec<_> = line.splitn(9, |byte| *byte == b'\t').collect();
            // Only the command may contain NUL, for a line feed.
            if fields.iter().take(8).any(|field| field.contains(&0))
                && text.starts_with(HEADER.as_bytes())
            {
                say(format_args!("a row of {} is damaged, and does not count", path.display()));
                continue;
            }
            let number = String::from_utf8_lossy(fields[0]).parse();
            let (Ok(number), [.., code, signal, command]) =
                (number, &fields[fields.len().min(6)..])
            else {
                let line = String::from_utf8_lossy(line).into_owned();
                return Err(ParallelError::NoJoblog { path: path.into(), line });
            };
            if keeps_failed || (*code == b"0" && *signal == b"0") {
                past.done.insert(number);
            }
            past.failed
                .insert(number, command.iter().map(|b| if *b == 0 { b'\n' } else { *b }).collect());
        }
        past.failed.retain(|number, _| !past.done.contains(number));
        Ok(past)
    }

    /// Opens the job log `name` for this run.
    pub(super) fn open_log(&self, name: &[u8]) -> Result<File, ParallelError> {
        let appends = self.has_header || name.starts_with(b"+");
        let mut file = create(name.trim_prefix(b"+"), name == b"-", appends)?;
        if let Some(len) = self.torn_at {
            file.set_len(len).map_err(ParallelError::file("write", "the job log"))?;
        }
        let header = if appends { "" } else { HEADER };
        file.write_all(header.as_bytes()).map_err(ParallelError::file("write", "the job log"))?;
        Ok(file)
    }
}

fn create(name: &[u8], is_stdout: bool, appends: bool) -> Result<File, ParallelError> {
    let name = OsStr::from_bytes(name);
    let file = if is_stdout {
        io::stdout().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::options().create(true).write(true).append(appends).truncate(!appends).open(name)
    };
    file.map_err(ParallelError::file("write", name))
}

impl TableFormat {
    /// The format that the extension of `name` asks for; `None` if `name` has no table extension.
    pub(super) fn of_file(name: &[u8]) -> Option<Self> {
        match name.to_ascii_lowercase() {
            name if name.ends_with(b".csv") => Some(Self::Separated(b',')),
            name if name.ends_with(b".tsv") => Some(Self::Separated(b'\t')),
            name => name.ends_with(b".json").then_some(Self::Json),
        }
    }
}

impl ResultsTable {
    pub(super) fn create(name: &[u8], format: TableFormat) -> Result<Self, ParallelError> {
        let is_stdout = matches!(name, b"-.csv" | b"-.tsv" | b"-.json");
        Ok(Self { file: create(name, is_stdout, false)?, format, has_header: false })
    }

    /// Adds a command with its `values`, whose columns have `names`, and its two streams.
    pub(super) fn add(
        &mut self,
        entry: &JoblogRow<'_>,
        names: Vec<Vec<u8>>,
        values: &[Vec<u8>],
        streams: [Vec<u8>; 2],
    ) -> io::Result<()> {
        let TableFormat::Separated(separator) = self.format else {
            return self.file.write_all(&json(entry, values, &streams));
        };
        if !std::mem::replace(&mut self.has_header, true) {
            let header = HEADER.split_ascii_whitespace().map(Vec::from).chain(names);
            self.file
                .write_all(&csv(header.chain(["Stdout", "Stderr"].map(Vec::from)), separator))?;
        }
        let fields = entry.fields().map(Vec::from).into_iter().chain([entry.command.to_vec()]);
        self.file.write_all(&csv(fields.chain(values.iter().cloned()).chain(streams), separator))
    }
}

fn csv(fields: impl Iterator<Item = Vec<u8>>, separator: u8) -> Vec<u8> {
    let quoted = |field: Vec<u8>| {
        if field.iter().any(|b| is_space(b) || [b'"', 0, separator].contains(b)) {
            [b"\"", &replace_all(&field, b"\"", b"\"\"")[..], b"\""].concat()
        } else {
            field
        }
    };
    [fields.map(quoted).collect::<Vec<_>>().join(&separator), vec![b'\n']].concat()
}

fn json(entry: &JoblogRow<'_>, values: &[Vec<u8>], [out, err]: &[Vec<u8>; 2]) -> Vec<u8> {
    let string = |text: &[u8]| {
        let escaped = text.iter().flat_map(|byte| match byte {
            b'"' | b'\\' => vec![b'\\', *byte],
            ..0x20 => format!("\\u{byte:04x}").into_bytes(),
            _ => vec![*byte],
        });
        std::iter::once(b'"').chain(escaped).chain(std::iter::once(b'"')).collect::<Vec<u8>>()
    };
    let mut fields = entry.fields().map(Vec::from).to_vec();
    fields[1] = string(&fields[1]);
    let values = values.iter().map(|value| string(value)).collect::<Vec<_>>().join(&b',');
    fields.extend([
        string(entry.command),
        [b"[ ", &values[..], b" ]"].concat(),
        string(out),
        string(err),
    ]);
    let names = HEADER.split_ascii_whitespace().chain(["V", "Stdout", "Stderr"]);
    let members =
        names.zip(fields).map(|(name, field)| [format!("\"{name}\": ").into(), field].concat());
    [b"{ ", &members.collect::<Vec<Vec<u8>>>().join(&b", "[..])[..], b" }\n"].concat()
}
