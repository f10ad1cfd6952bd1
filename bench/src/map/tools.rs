//! The competitors: how to find them, their versions, and equivalent arguments for each.

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::BenchError;
use crate::machine;
use crate::process::{self, Run};

/// The names of rows.
pub(super) const XARGS: &str = "xargs";
pub(super) const XARGS_SHELL: &str = "xargs, sh";
pub(super) const PARALLEL: &str = "parallel";
pub(super) const TRIPOD: &str = "tripod";
const FORGETFUL: &str = "(tripod, storing nothing)";
const FLOOR: &str = "(a bare loop)";

/// The shell for all commands; parallel would use the user's shell, which may be slower.
const SHELL: &str = "/bin/sh";
/// Environment variables that would change the behaviour of a tool.
const UNSET: [&str; 5] = ["PARALLEL", "TRIPOD_LOG", "XZ_OPT", "XZ_DEFAULTS", "POSIXLY_CORRECT"];

/// The tools on this machine.
#[derive(Debug)]
pub(super) struct Tools {
    tripod: PathBuf,
    jobs: NonZeroUsize,
    versions: String,
}

/// A tool with its arguments.
#[derive(Debug)]
pub(super) struct Contender {
    pub(super) name: &'static str,
    /// The displayed name.
    tool: &'static str,
    program: PathBuf,
    arguments: Vec<String>,
}

impl Tools {
    /// Determines the version of each tool; builds tripod unless its path is given.
    ///
    /// # Errors
    /// If a tool is missing or another program has its name, or tripod cannot be built.
    pub(super) fn find(tripod: Option<PathBuf>) -> Result<Self, BenchError> {
        let mut versions = vec![
            version("xargs", "GNU findutils", "findutils")?,
            version("parallel", "GNU parallel", "parallel")?,
            version("xz", "XZ Utils", "xz-utils")?,
        ];
        let tripod = find_tripod(tripod.as_deref())?;
        versions.insert(0, first_line(&tripod, "--version")?);
        Ok(Self { tripod, jobs: machine::processors(), versions: versions.join("; ") })
    }

    pub(super) fn versions(&self) -> &str {
        &self.versions
    }

    pub(super) fn jobs(&self) -> NonZeroUsize {
        self.jobs
    }

    /// Runs `word ARGUMENT` for each line. The rows with a shell use the `true` and `echo` that are
    /// built into it.
    pub(super) fn each_argument(&self, word: &str) -> [Contender; 5] {
        let jobs = self.jobs.to_string();
        let script = format!("{word} \"$1\"");
        [
            self.contender(XARGS, &["-P", &jobs, "-n1", word]),
            self.contender(XARGS_SHELL, &["-P", &jobs, "-n1", SHELL, "-c", &script, "sh"]),
            self.contender(PARALLEL, &["--plain", "-j", &jobs, word]),
            self.contender(TRIPOD, &["map", word]),
            self.contender(FLOOR, &["alone", "map", &jobs, &format!("/usr/bin/{word}")]),
        ]
    }

    /// The least that a program takes, `map` with its defaults, and what lies between.
    pub(super) fn one_command(&self) -> [Contender; 4] {
        [
            self.contender("true", &[]),
            self.contender(TRIPOD, &["map", "echo"]),
            self.contender(FORGETFUL, &["map", "--no-log", "--no-learn", "echo"]),
            self.contender(XARGS, &["echo"]),
        ]
    }

    /// Compresses each file and prints its new size.
    pub(super) fn compress(&self) -> [Contender; 3] {
        let jobs = self.jobs.to_string();
        let own = r#"xz -9 -c "$1" | wc -c"#;
        let template = "xz -9 -c {} | wc -c";
        [
            self.contender(XARGS, &["-P", &jobs, "-d", "\\n", "-n1", SHELL, "-c", own, "sh"]),
            self.contender(PARALLEL, &["--plain", "-j", &jobs, template]),
            self.contender(TRIPOD, &["map", "--jobs", &jobs, template]),
        ]
    }

    /// Counts the lines of standard input in parts.
    pub(super) fn count_lines(&self) -> [Contender; 2] {
        let jobs = self.jobs.to_string();
        [
            self.contender(PARALLEL, &["--plain", "--pipe", "-j", &jobs, "wc -l"]),
            self.contender(TRIPOD, &["map", "-q", "--pipe", "--jobs", &jobs, "wc -l"]),
        ]
    }

    fn contender(&self, name: &'static str, arguments: &[&str]) -> Contender {
        let (tool, program) = match name {
            XARGS_SHELL => (XARGS, XARGS.into()),
            TRIPOD | FORGETFUL => (TRIPOD, self.tripod.clone()),
            FLOOR => ("tripod-bench", env::current_exe().unwrap_or_default()),
            _ => (name, name.into()),
        };
        let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        Contender { name, tool, program, arguments }
    }
}

impl Contender {
    /// Runs the tool with the file as standard input.
    ///
    /// # Errors
    /// If it cannot be started or fails.
    pub(super) fn run(&self, input: &Path) -> Result<Run, BenchError> {
        let input = File::open(input).map_err(BenchError::prepare("read the arguments"))?;
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).stdin(Stdio::from(input)).env("PARALLEL_SHELL", SHELL);
        for name in UNSET {
            command.env_remove(name);
        }
        let run = process::measure(&mut command);
        let run =
            run.map_err(|source| BenchError::Start { command: self.command_line(), source })?;
        if run.status.success() {
            return Ok(run);
        }
        let Run { status, stderr, .. } = run;
        Err(BenchError::Failed { command: self.command_line(), status, stderr })
    }

    /// The command line as a user would type it.
    pub(super) fn command_line(&self) -> String {
        let words = self.arguments.iter().map(|word| quoted(word));
        std::iter::once(self.tool.to_owned()).chain(words).collect::<Vec<_>>().join(" ")
    }

    /// The error for a tool that did different work.
    pub(super) fn differs(&self, how: String) -> BenchError {
        BenchError::Differs { command: self.command_line(), how }
    }
}

/// Quotes a word for a shell if necessary; none of ours contains a single quote.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./,".contains(c);
    if word.chars().all(is_plain) { word.to_owned() } else { format!("'{word}'") }
}

/// The first line of the tool's version output, which must contain `maker`.
fn version(tool: &str, maker: &'static str, package: &'static str) -> Result<String, BenchError> {
    let said = first_line(Path::new(tool), "--version").map_err(|error| match error {
        BenchError::Start { source, .. } if source.kind() == std::io::ErrorKind::NotFound => {
            BenchError::Missing { tool: tool.to_owned(), package }
        }
        other => other,
    })?;
    if said.contains(maker) {
        return Ok(said);
    }
    Err(BenchError::Lookalike { tool: tool.to_owned(), said, package })
}

fn first_line(program: &Path, argument: &str) -> Result<String, BenchError> {
    let mut command = Command::new(program);
    command.arg(argument).stdin(Stdio::null());
    let output = command
        .output()
        .map_err(|source| BenchError::Start { command: program.display().to_string(), source })?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// The absolute path of the `given` binary, since some tools run in another directory, or that of a
/// new build.
pub(crate) fn find_tripod(given: Option<&Path>) -> Result<PathBuf, BenchError> {
    given.map_or_else(build_tripod, |path| Ok(path.canonicalize().unwrap_or_else(|_| path.into())))
}

/// Builds the release binary in the target directory of this program, and returns its path.
fn build_tripod() -> Result<PathBuf, BenchError> {
    let own = env::current_exe().map_err(BenchError::prepare("find the target folder"))?;
    let no_folder = || std::io::Error::other("this program lies in no target folder");
    let target = own.ancestors().nth(2).ok_or_else(no_folder);
    let target = target.map_err(BenchError::prepare("find the target folder"))?;
    eprintln!("building tripod, which takes minutes the first time");
    let cargo = env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(&cargo);
    command.args(["build", "--release", "--quiet", "--package", "tripod-cli", "--target-dir"]);
    command
        .arg(target)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .stdin(Stdio::null());
    let output = command.output().map_err(|source| BenchError::Start {
        command: cargo.to_string_lossy().into_owned(),
        source,
    })?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(BenchError::Build { status: output.status, stderr });
    }
    Ok(target.join("release").join("tripod"))
}

#[cfg(test)]
impl Tools {
    /// Three jobs, and the names of the tools without looking for them.
    pub(super) fn of_names() -> Self {
        let jobs = NonZeroUsize::new(3).unwrap();
        Self { tripod: PathBuf::from("target/release/tripod"), jobs, versions: String::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tool_is_asked_for_the_same_in_its_own_words() {
        let lines =
            Tools::of_names().each_argument("true").map(|contender| contender.command_line());
        assert_eq!(
            lines,
            [
                "xargs -P 3 -n1 true",
                "xargs -P 3 -n1 /bin/sh -c 'true \"$1\"' sh",
                "parallel --plain -j 3 true",
                "tripod map true",
                "tripod-bench alone map 3 /usr/bin/true",
            ]
        );
        let lines = Tools::of_names().compress().map(|contender| contender.command_line());
        assert_eq!(
            lines,
            [
                r#"xargs -P 3 -d '\n' -n1 /bin/sh -c 'xz -9 -c "$1" | wc -c' sh"#,
                "parallel --plain -j 3 'xz -9 -c {} | wc -c'",
                "tripod map --jobs 3 'xz -9 -c {} | wc -c'",
            ]
        );
    }

    #[test]
    fn a_missing_tool_is_named_with_its_package() {
        let error = version("no-such-tool", "GNU", "some-package").expect_err("it is missing");
        let text = error.to_string();
        assert!(text.contains("`no-such-tool`") && text.contains("some-package"), "{text}");
    }

    #[test]
    fn another_tool_of_the_same_name_is_refused() {
        let error = version("sh", "no shell says this", "dash").expect_err("it is another");
        assert!(matches!(error, BenchError::Lookalike { .. }), "{error:?}");
    }
}
