//! The files of earlier runs. All runs of a project are in one file, so a start reads only one.
//!
//! `~/.local/share/tripod/learned-share/NN.runs` has the runs of the projects whose hash is `NN`
//! modulo 64: the bytes `TRIPODR1`, up to 1024 runs with the oldest first, and a CRC-32C of all
//! that. A damaged file counts as empty. Numbers are little-endian, and a run consists of nine
//! 64-bit fields:
//!
//! | field | content |
//! |---|---|
//! | 1 to 4 | FNV-1a hashes of the project (its git directory, or else the working directory), of the place in it with program and verb, of all words, and of the working directory |
//! | 5 | 0 for a complete run, 1 for a killed one, 2 for a mark of `forget` |
//! | 6 to 9 | the end since 1970, the duration, the peak in bytes, and the processor time; times are in milliseconds |
//!
//! A record with a 3 in field 5 is a note on the run before it, which older releases skip. Field 8
//! is the peak outside of the jobs that can wait, and field 9 is 1 if the jobs did not fit
//! together.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use tripod_os::replace::{Durability, PRIVATE, replace_file};
use tripod_os::{private, user_dirs};
use tripod_text::units::whole_ms;

use super::identity::CommandIdentity;

const MAGIC: &[u8; 8] = b"TRIPODR1";
const FILES: u64 = 64;
const FIELDS: usize = 9;
const NOTE: u64 = 3;
/// How many runs are kept of one command in one directory. `RUNS_MAX` limits the runs in a whole
/// file.
const RUNS_OF_COMMAND_MAX: usize = 32;
const RUNS_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunEnding {
    Complete = 0,
    /// The run was ended early, so it might have needed more memory.
    Killed = 1,
    /// Not a run, but a mark that `tripod share forget` has left. It hides the estimates in the
    /// files of the older format.
    Forgotten = 2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LearnedRun {
    pub(super) identity: CommandIdentity,
    pub(super) outcome: RunEnding,
    /// When the run ended, as the time since 1970.
    pub(super) ended: Duration,
    pub(super) ran: Duration,
    pub(super) peak_bytes: u64,
    /// The peak outside of the jobs that can wait.
    pub(super) base_bytes: u64,
    /// Whether the run was killed for memory, or would have been without pauses of its jobs.
    pub(super) jobs_exceed_memory: bool,
    /// The processor time of the run; zero if it was not measured.
    pub(super) processor_time: Duration,
}

impl LearnedRun {
    pub(super) fn forgets(&self, other: &CommandIdentity) -> bool {
        let CommandIdentity { project, verb, .. } = self.identity;
        self.outcome == RunEnding::Forgotten
            && project == other.project
            && [0, other.verb].contains(&verb)
    }
}

pub(super) fn folder() -> Option<PathBuf> {
    Some(user_dirs::data()?.join("learned-share"))
}

#[derive(Debug, Clone)]
pub(super) struct RunFile(PathBuf);

impl RunFile {
    pub(super) fn of(identity: &CommandIdentity) -> Option<Self> {
        Some(Self(folder()?.join(format!("{:02}.runs", identity.project % FILES))))
    }

    /// Reads the runs, oldest first. A damaged file counts as empty.
    pub(super) fn read(&self) -> Vec<LearnedRun> {
        fs::read(&self.0).ok().and_then(|bytes| decode(&bytes)).unwrap_or_default()
    }

    pub(super) fn peaks_path(&self) -> PathBuf {
        self.0.with_extension("peaks")
    }

    /// Keeps other callers from changing the runs and the peaks, until the returned file is
    /// dropped.
    pub(super) fn lock(&self) -> io::Result<File> {
        private::create_folders(self.0.parent().unwrap_or(&self.0))?;
        let lock = private::open_own(
            &self.0.with_extension("lock"),
            File::options().write(true).create(true).truncate(true),
        )?;
        tripod_os::files::lock_if_possible(&lock)?;
        Ok(lock)
    }

    /// Changes the runs, and drops the oldest if there are too many.
    pub(super) fn update(&self, change: impl FnOnce(&mut Vec<LearnedRun>)) -> io::Result<()> {
        let _lock = self.lock()?;
        let mut runs = self.read();
        change(&mut runs);
        let mut counts = HashMap::new();
        runs.reverse();
        runs.retain(|LearnedRun { identity, outcome, .. }| {
            let count =
                counts.entry((identity.words, identity.directory, *outcome as u8)).or_insert(0);
            *count += 1;
            *count <= RUNS_OF_COMMAND_MAX
        });
        runs.truncate(RUNS_MAX);
        runs.reverse();
        replace_file(&self.0, PRIVATE, Durability::Unsynced, |file| file.write_all(&encode(&runs)))
    }
}

fn encode(runs: &[LearnedRun]) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    for run in runs {
        let CommandIdentity { project, verb, words, directory } = run.identity;
        let fields: [u64; FIELDS] = [
            project,
            verb,
            words,
            directory,
            run.outcome as u64,
            whole_ms(run.ended),
            whole_ms(run.ran),
            run.peak_bytes,
            whole_ms(run.processor_time),
        ];
        bytes.extend(fields.into_iter().flat_map(u64::to_le_bytes));
        if run.base_bytes != run.peak_bytes || run.jobs_exceed_memory {
            let note: [u64; FIELDS] =
                [0, 0, 0, 0, NOTE, 0, 0, run.base_bytes, run.jobs_exceed_memory.into()];
            bytes.extend(note.into_iter().flat_map(u64::to_le_bytes));
        }
    }
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<Vec<LearnedRun>> {
    let (body, sum) = bytes.split_last_chunk()?;
    let records =
        body.strip_prefix(MAGIC).filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*sum))?;
    let run = |fields: &[[u8; 8]; FIELDS]| {
        let [project, verb, words, directory, outcome, ended_ms, ran_ms, peak_bytes, processor_ms] =
            fields.map(u64::from_le_bytes);
        let outcomes = [RunEnding::Complete, RunEnding::Killed, RunEnding::Forgotten];
        Some(LearnedRun {
            identity: CommandIdentity { project, verb, words, directory },
            outcome: outcomes.into_iter().find(|known| *known as u64 == outcome)?,
            ended: Duration::from_millis(ended_ms),
            ran: Duration::from_millis(ran_ms),
            peak_bytes,
            base_bytes: peak_bytes,
            jobs_exceed_memory: false,
            processor_time: Duration::from_millis(processor_ms),
        })
    };
    let mut runs: Vec<LearnedRun> = Vec::new();
    for fields in records.as_chunks().0.as_chunks::<FIELDS>().0 {
        match (fields.map(u64::from_le_bytes), runs.last_mut()) {
            ([.., NOTE, _, _, base_bytes, jobs_exceed_memory], Some(last)) => {
                (last.base_bytes, last.jobs_exceed_memory) = (base_bytes, jobs_exceed_memory == 1);
            }
            _ => runs.extend(run(fields)),
        }
    }
    Some(runs)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: LearnedRun = LearnedRun {
        identity: CommandIdentity { project: 1, verb: 2, words: 3, directory: 4 },
        outcome: RunEnding::Killed,
        ended: Duration::from_millis(6),
        ran: Duration::from_millis(7),
        peak_bytes: 8,
        base_bytes: 8,
        jobs_exceed_memory: false,
        processor_time: Duration::from_millis(9),
    };

    #[test]
    fn the_format_is_as_documented_and_damage_is_noticed() {
        let mut bytes = b"TRIPODR1".to_vec();
        bytes.extend([1_u64, 2, 3, 4, 1, 6, 7, 8, 9].into_iter().flat_map(u64::to_le_bytes));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        assert_eq!((encode(&[RUN]), decode(&bytes)), (bytes.clone(), Some(vec![RUN])));
        bytes[70] ^= 1;
        assert!((0..=bytes.len()).all(|len| decode(&bytes[..len]).is_none()));
    }

    #[test]
    fn a_note_follows_its_run_as_a_record_that_older_releases_skip() {
        let runs = [LearnedRun { base_bytes: 5, jobs_exceed_memory: true, ..RUN }, RUN];
        let bytes = encode(&runs);
        assert_eq!(bytes[..80], encode(&[RUN])[..80]);
        assert_eq!(bytes[80..152], [0_u64, 0, 0, 0, 3, 0, 0, 5, 1].map(u64::to_le_bytes).concat());
        assert_eq!(decode(&bytes).unwrap(), runs);
    }

    #[test]
    fn a_frequent_command_does_not_displace_the_others() {
        let folder = tempfile::tempdir().unwrap();
        let file = RunFile(folder.path().join("00.runs"));
        let rare = LearnedRun { identity: CommandIdentity { words: 9, ..RUN.identity }, ..RUN };
        file.update(|runs| runs.extend([rare].into_iter().chain(vec![RUN; 2 * RUNS_MAX]))).unwrap();
        assert_eq!((file.read()[0], file.read().len()), (rare, 1 + RUNS_OF_COMMAND_MAX));
    }
}
