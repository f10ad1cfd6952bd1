//! Runs a command line with the real program and with a link of the same name to `tripod`, and
//! compares what they print, leave behind and exit with.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use regex::bytes::Regex;

use crate::harness::{TestDir, heed_signals, run_on, within_deadline};

/// A command line, and what it finds.
#[derive(Debug, Default)]
pub(crate) struct Case {
    pub(crate) words: Vec<OsString>,
    pub(crate) stdin: Vec<u8>,
    pub(crate) files: Vec<(String, Vec<u8>)>,
    /// Whether the order of lines is left to chance.
    pub(crate) is_unordered: bool,
}

#[derive(Debug, PartialEq, Eq)]
struct Seen {
    code: Option<i32>,
    stdout: String,
    /// The lines of standard error that begin with `E:`, after a tag.
    errors: String,
    files: BTreeMap<PathBuf, String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Same,
    /// The real program does not end.
    Unanswered,
    /// It differs, and a message of `tripod` says why.
    Told(String),
    Silent(String),
}

pub(crate) struct Oracle {
    dir: TestDir,
    patience_seconds: u32,
    /// What differs from run to run, and what replaces it.
    chance: Vec<(Regex, &'static str)>,
}

impl Oracle {
    /// The real program gets `patience_seconds` for a case.
    pub(crate) fn new(patience_seconds: u32) -> Self {
        let dir = TestDir::new();
        for name in ["parallel", "xargs"] {
            symlink(env!("CARGO_BIN_EXE_tripod"), dir.path().join(name)).unwrap();
        }
        let chance = [
            (r#"\d{10}(\.\d+)?([\t,]| *, "JobRuntime": ) *\d+\.\d{3}"#, "TIMES"),
            (r"par\w{5}\.par", "par.par"),
            (r"/par\w{5,6}(/block)?\b", "/par"),
        ];
        let chance =
            chance.map(|(pattern, text)| (Regex::new(&format!("(?-u){pattern}")).unwrap(), text));
        Self { dir, patience_seconds, chance: chance.to_vec() }
    }

    pub(crate) fn judge(&self, case: &Case) -> Verdict {
        let (mut expected, _) = self.run(case, false);
        if expected.code.is_none() {
            return Verdict::Unanswered;
        }
        let (mut seen, messages) = self.run(case, true);
        let common = expected.files.extract_if(.., |name, text| seen.files.get(name) == Some(text));
        common.collect::<Vec<_>>().iter().for_each(|(name, _)| drop(seen.files.remove(name)));
        let note = || {
            let [expected, seen] =
                [&expected, &seen].map(|seen| format!("{seen:?}").replace(r"\\", r"\"));
            let words = &case.words;
            let stdin = shown(&case.stdin);
            format!(
                "{words:?} < \"{stdin:.300}\"\n  real: {expected:.900}\n  ours: {seen:.900}\n  {messages:.300}"
            )
        };
        // Remarks on the input come with any result, and explain no difference.
        let explains = |line: &str| {
            line.starts_with("tripod: ")
                && ![
                    "CR;",
                    "; -0 reads",
                    "exclude each",
                    "has no effect",
                    "add --csv",
                    " failed (exit",
                    " failed (killed",
                    "no more commands",
                ]
                .iter()
                .any(|remark| line.contains(remark))
        };
        match () {
            () if seen == expected => Verdict::Same,
            () if messages.lines().any(explains) => Verdict::Told(note()),
            () => Verdict::Silent(note()),
        }
    }

    /// Also returns all of standard error.
    fn run(&self, case: &Case, is_ours: bool) -> (Seen, String) {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("tmp")).unwrap();
        for (name, text) in &case.files {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let path = std::env::var_os("PATH").unwrap();
        let links = is_ours.then(|| self.dir.path().to_owned());
        let path =
            std::env::join_paths(links.into_iter().chain(std::env::split_paths(&path))).unwrap();
        let mut command = Command::new("timeout");
        let seconds = if is_ours { 100 } else { self.patience_seconds };
        command
            .args(["-s", "KILL", &seconds.to_string()])
            .args(&case.words)
            .current_dir(folder.path())
            .env_clear()
            .env("PATH", path);
        command.env("HOME", self.dir.home()).env("TRIPOD_SHARE_DIR", self.dir.ledger());
        command
            .env("PARALLEL_SHELL", "/bin/bash")
            .env("LC_ALL", "C.UTF-8")
            .env("TMPDIR", folder.path().join("tmp"));
        heed_signals(&mut command);
        let stdin = case.stdin.clone();
        let output = within_deadline(move || run_on(command, &stdin));
        let text = |bytes: &[u8]| self.steady(bytes, folder.path(), case.is_unordered);
        let is_marked =
            |line: &&[u8]| line.starts_with(b"E:") || line.windows(3).any(|at| at == b"\tE:");
        let errors: Vec<_> =
            output.stderr.split_inclusive(|byte| *byte == b'\n').filter(is_marked).collect();
        let mut files = BTreeMap::<PathBuf, String>::new();
        for path in files_below(folder.path()) {
            let name = text(path.as_os_str().as_encoded_bytes());
            // Files with random names count together.
            let all = files.entry(name.into()).or_default();
            let mut texts: Vec<_> = all
                .split('\0')
                .map(str::to_owned)
                .chain([text(&fs::read(&path).unwrap_or_default())])
                .collect();
            texts.sort();
            *all = texts.join("\0");
        }
        let seen = Seen {
            code: output.status.code(),
            stdout: text(&output.stdout),
            errors: text(&errors.concat()),
            files,
        };
        (seen, String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// `bytes` without what is left to chance.
    fn steady(&self, bytes: &[u8], folder: &Path, is_unordered: bool) -> String {
        let replace = |bytes: Vec<u8>, (pattern, text): &(Regex, &str)| {
            pattern.replace_all(&bytes, text.as_bytes()).into_owned()
        };
        let text = shown(&self.chance.iter().fold(bytes.to_vec(), replace))
            .replace(folder.to_str().unwrap(), ".");
        let mut lines: Vec<_> = text.split_inclusive("\\n").collect();
        if is_unordered {
            lines.sort_unstable();
        }
        lines.concat()
    }
}

fn shown(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    entries
        .flat_map(|entry| {
            if entry.file_type().unwrap().is_dir() {
                files_below(&entry.path())
            } else {
                vec![entry.path()]
            }
        })
        .collect()
}

/// Judges `cases` on some threads. Fails if one differs in silence, or fewer than 90 % are the
/// same.
pub(crate) fn hold<N: std::fmt::Display>(
    oracle: &Oracle,
    threads: usize,
    cases: impl Iterator<Item = (N, Case)> + Send,
) {
    let cases = Mutex::new(cases);
    let counts = Mutex::new([0; 4]);
    let next = || cases.lock().unwrap().next();
    let work = || {
        while let Some((name, case)) = next() {
            let (place, note) = match oracle.judge(&case) {
                Verdict::Same => (0, None),
                Verdict::Unanswered => (3, Some(format!("unanswered, {name}: {:?}", case.words))),
                Verdict::Told(note) => (1, Some(format!("told, {name}: {note}"))),
                Verdict::Silent(note) => (2, Some(format!("SILENT, {name}: {note}"))),
            };
            note.iter().for_each(|note| eprintln!("{note}"));
            counts.lock().unwrap()[place] += 1;
        }
    };
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    let [same, told, silent, unanswered] = counts.into_inner().unwrap();
    let counts = format!(
        "{same} the same, {told} differ with a message, {silent} differ in silence; the real program hangs in {unanswered}"
    );
    eprintln!("{counts}");
    assert!(silent == 0 && same > 0 && same * 10 >= (same + told + unanswered) * 9, "{counts}");
}
