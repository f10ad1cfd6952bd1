//! The user's latest commands, for `tripod share ls --ended`: how long each has waited, and what it
//! has used.
//!
//! A command appends its line of JSON in one write, so it needs no lock. When the file is full, it
//! is renamed and replaces the previous full file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tripod_machine::ledger::label::Label;
use tripod_os::{private, user_dirs};
use tripod_text::table::{Cell, Table};
use tripod_text::units::{Elapsed, Size, unix_ms};

use super::notice::VERSION;

const FILE_BYTES_MAX: u64 = 256 << 10;
/// The table shows at most this many commands: the latest ones.
const ROWS_MAX: usize = 40;

/// A command that has ended. It has neither exit code nor signal if it gave up waiting.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct EndedCommand {
    #[serde(flatten)]
    pub(super) label: Label,
    pub(super) exit_code: Option<u8>,
    pub(super) signal: Option<i32>,
    pub(super) waited_ms: u64,
    pub(super) paused_ms: u64,
    pub(super) ran_ms: u64,
    pub(super) processor_ms: u64,
    pub(super) reserved_bytes: u64,
    pub(super) memory_peak_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    v: u32,
    r#type: String,
    ended_unix_ms: u64,
    #[serde(flatten)]
    ended: EndedCommand,
}

/// The paths of the previous full file and of the current file.
fn files() -> Option<[PathBuf; 2]> {
    let folder = user_dirs::data()?;
    Some(["share-ended.1.jsonl", "share-ended.jsonl"].map(|name| folder.join(name)))
}

impl EndedCommand {
    pub(super) fn save(self) {
        let record = Record {
            v: VERSION,
            r#type: "ended".into(),
            ended_unix_ms: unix_ms(SystemTime::now()),
            ended: self,
        };
        if let Err(error) = append(&record) {
            tracing::warn!(%error, "cannot add to the list of ended commands");
        }
    }
}

fn append(record: &Record) -> io::Result<()> {
    let Some([earlier, current]) = files() else { return Ok(()) };
    let open = || private::open_own(&current, File::options().append(true).create(true));
    let mut file = open().or_else(|_| {
        private::create_folders(current.parent().unwrap_or(&current)).and_then(|()| open())
    })?;
    let mut line = serde_json::to_vec(record)?;
    line.push(b'\n');
    file.write_all(&line)?;
    // Only the command whose line has crossed the limit moves the file.
    let end = io::Seek::stream_position(&mut file)?;
    if end > FILE_BYTES_MAX
        && (end - line.len() as u64 <= FILE_BYTES_MAX || end > 2 * FILE_BYTES_MAX)
    {
        fs::rename(current, earlier)?;
    }
    Ok(())
}

pub(super) fn clear() -> io::Result<()> {
    files().into_iter().flatten().filter(|file| file.exists()).try_for_each(fs::remove_file)
}

/// Prints the commands, the latest last. Damaged lines are left out.
pub(super) fn print(out: &mut dyn Write, is_json: bool) -> io::Result<()> {
    let bytes = files()
        .into_iter()
        .flatten()
        .filter_map(|file| fs::read(file).ok())
        .collect::<Vec<_>>()
        .concat();
    let lines = bytes.split(|byte| *byte == b'\n');
    let records: Vec<Record> = lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
    if is_json {
        return records
            .iter()
            .try_for_each(|record| writeln!(out, "{}", serde_json::to_string(record)?));
    }
    let now_ms = unix_ms(SystemTime::now());
    let latest = &records[records.len().saturating_sub(ROWS_MAX)..];
    Table::new(["ENDED", "RESULT", "WAITED", "PAUSED", "RAN", "CPU", "PEAK", "RESERVED", "COMMAND"])
        .write(out, latest.iter().map(|record| record.cells(now_ms)))
}

impl Record {
    fn cells(&self, now_ms: u64) -> [Cell; 9] {
        let ended = &self.ended;
        let time = |ms| {
            if ms == 0 { "-".to_owned() } else { Elapsed(Duration::from_millis(ms)).to_string() }
        };
        let size = |bytes| if bytes == 0 { "-".to_owned() } else { Size(bytes).to_string() };
        let result = match (ended.exit_code, ended.signal) {
            (Some(code), _) => format!("exit {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => "gave up".to_owned(),
        };
        [
            format!("{} ago", time(now_ms.saturating_sub(self.ended_unix_ms).max(1))),
            result,
            time(ended.waited_ms),
            time(ended.paused_ms),
            time(ended.ran_ms),
            time(ended.processor_ms),
            size(ended.memory_peak_bytes),
            size(ended.reserved_bytes),
            format!("{}  in {}", ended.label.command, ended.label.directory),
        ]
        .map(Cell::from)
    }
}
