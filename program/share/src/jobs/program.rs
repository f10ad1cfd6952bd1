//! What the command line of a process says about its part in a build.

use std::ffi::OsString;

use tripod_machine::estimates::hash;

use crate::runner::name_of;

const BUILD_TOOLS: &[&str] = &[
    "b2",
    "bmake",
    "cargo",
    "gmake",
    "gnumake",
    "go",
    "make",
    "ninja",
    "ninja-build",
    "samu",
    "xargs",
];
/// With one of these arguments, a build tool also runs programs that may have timeouts.
const RUNNING_VERBS: &[&str] = &["bench", "check", "nextest", "r", "run", "t", "test", "tests"];
const BUILD_SCRIPTS: &[&str] = &["pip", "scons", "setup.py", "waf"];
const COMPILERS: &[&str] = &[
    "as",
    "c++",
    "cc",
    "cc1obj",
    "cc1objplus",
    "cc1plus",
    "cicc",
    "clang",
    "clang++",
    "clang-tidy",
    "clippy-driver",
    "compile",
    "cudafe++",
    "cython",
    "f951",
    "flang",
    "g++",
    "gcc",
    "gfortran",
    "ghc",
    "gnat",
    "ld",
    "ld.bfd",
    "ld.gold",
    "ld.lld",
    "ld.mold",
    "link",
    "lld",
    "lto",
    "mold",
    "nvcc",
    "ptxas",
    "rustc",
    "swift-frontend",
    "tsc",
    "tsgo",
];
const SHELLS: &[&str] = &["ash", "bash", "csh", "dash", "fish", "ksh", "mksh", "sh", "tcsh", "zsh"];
const INTERPRETERS: &[&str] = &["node", "perl", "php", "pypy", "python", "Python", "ruby"];
/// Parts of the names of tests and their runners.
const TESTS: &[&str] = &[
    "ctest", "jest", "mocha", "nextest", "prove", "pytest", "rspec", "test", "tests", "unittest",
    "vitest",
];
/// The tools that run workers, each with its option for their number.
const WORKER_OPTIONS: &[(&str, &str)] = &[
    ("cargo-nextest", "--test-threads N"),
    ("ctest", "-j N"),
    ("jest", "--maxWorkers N"),
    ("lerna", "--concurrency N"),
    ("mocha", "--jobs N"),
    ("nx", "--parallel N"),
    ("playwright", "--workers N"),
    ("pnpm", "--workspace-concurrency N"),
    ("prove", "-j N"),
    ("pytest", "-n N"),
    ("run-clang-tidy", "-j N"),
    ("turbo", "--concurrency N"),
    ("vitest", "--maxWorkers N"),
];
const SOURCE_ENDINGS: &[&str] =
    &["c", "c++", "cc", "cpp", "cu", "cxx", "f", "f90", "go", "m", "mm", "pyx", "rs"];
const TITLE_WIDTH_MAX: usize = 48;
/// Further arguments of a job are not looked up as files, since the job has to be paused at once.
const INPUTS_MAX: usize = 64;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum BuildRole {
    /// Starts jobs, and waits for them without a time limit.
    BuildTool {
        runs_tests: bool,
    },
    /// Builds too, but also downloads or computes. So the program is not stopped to keep it from
    /// starting jobs.
    BuildScript,
    Compiler,
    Shell,
    /// Runs another program, and needs little memory itself.
    Wrapper,
    /// A wrapper that stops itself when its child stops.
    Relay,
    Timeout,
    Test,
    /// A run of Tripod, which pauses its commands itself.
    Tripod,
    #[default]
    Other,
}

#[derive(Debug, Default)]
pub(super) struct Program {
    /// The name of the program, or of the script that it interprets.
    pub(super) name: String,
    pub(super) role: BuildRole,
    arguments: Vec<String>,
}

impl Program {
    pub(super) fn of(words: &[String]) -> Self {
        let Some(first) = words.first() else { return Self::default() };
        let is_interpreter = INTERPRETERS.contains(&without_version(name_of(first)));
        let mut before_code =
            words.iter().skip(1).take_while(|word| !["-c", "-e"].contains(&word.as_str()));
        let script = before_code.position(|word| !word.starts_with('-')).filter(|_| is_interpreter);
        let at = script.map_or(0, |at| at + 1);
        // The name of a login shell begins with a dash.
        let name = name_of(&words[at]).trim_start_matches('-').to_owned();
        let arguments = words[at + 1..].to_vec();
        Self { role: role_of(&name, &arguments), name, arguments }
    }

    /// A short name for the user, such as `cc1plus parser.cpp`.
    pub(super) fn title(&self) -> String {
        let subject = self.value_of("--crate-name").or(self.source()).or(self.value_of("-o"));
        let rest = match subject.filter(|_| self.role == BuildRole::Compiler) {
            Some(subject) => name_of(subject).to_owned(),
            None => self.arguments.join(" "),
        };
        let title = format!("{} {rest}", self.name);
        tripod_text::printable::label(title.trim_end(), TITLE_WIDTH_MAX)
    }

    /// A hash by which the next build recognises this job. The paths that a compiler gets are often
    /// temporary, so the name and the size of its source file stand for them.
    pub(super) fn fingerprint(&self, file_bytes: impl FnOnce(&str) -> Option<u64>) -> u64 {
        if self.role != BuildRole::Compiler {
            return hash(self.arguments.join("\0").as_bytes());
        }
        let options = self.arguments.iter().filter(|word| !word.contains('/')).map(String::as_str);
        let source_bytes = self.source().and_then(file_bytes).unwrap_or(0);
        hash(format!("{} {source_bytes} {}", self.title(), String::from_iter(options)).as_bytes())
    }

    /// The size of the largest file that the arguments name, or that is standard input. A compiler
    /// reads its files in pieces, or maps them.
    pub(super) fn input_bytes(
        &self,
        file_bytes: impl Fn(&str) -> Option<u64>,
        stdin_bytes: Option<u64>,
    ) -> u64 {
        if self.role == BuildRole::Compiler {
            return 0;
        }
        let paths = self.arguments.iter().take(INPUTS_MAX).map(|word| {
            word.split_once('=').filter(|_| word.starts_with('-')).map_or(&**word, |it| it.1)
        });
        paths.filter_map(file_bytes).chain(stdin_bytes).max().unwrap_or(0)
    }

    /// The name of this tool, and its option for the number of its workers.
    pub(super) fn option_for_workers(&self) -> Option<(&'static str, &'static str)> {
        let stem = without_version(self.name.split('.').next()?);
        // vitest calls its process `node (vitest)`.
        let is_named = |tool: &str| stem == tool || stem.contains(&format!("({tool})"));
        WORKER_OPTIONS.iter().copied().find(|(tool, _)| is_named(tool))
    }

    fn source(&self) -> Option<&str> {
        let is_source = |word: &str| {
            let ending = word.rsplit_once('.').map(|(_, ending)| ending.to_ascii_lowercase());
            !word.starts_with('-') && ending.is_some_and(|it| SOURCE_ENDINGS.contains(&it.as_str()))
        };
        self.arguments.iter().map(String::as_str).find(|word| is_source(word))
    }

    fn value_of(&self, option: &str) -> Option<&str> {
        self.arguments.iter().skip_while(|word| *word != option).nth(1).map(String::as_str)
    }
}

fn role_of(name: &str, arguments: &[String]) -> BuildRole {
    let plain = without_version(name);
    let is_among = |names: &[&str]| names.contains(&name) || names.contains(&plain);
    // The name of a cross compiler begins with its target.
    let is_compiler =
        is_among(COMPILERS) || plain.rsplit('-').next().is_some_and(|it| COMPILERS.contains(&it));
    match name {
        "tripod" if arguments.first().is_none_or(|verb| verb != "share") => BuildRole::Tripod,
        "tripod" | "tripod-share" | "ccache" | "cmake" | "sccache" => BuildRole::Wrapper,
        "(budget)" | "doas" | "runuser" | "script" | "su" | "sudo" => BuildRole::Relay,
        "timeout" | "gtimeout" => BuildRole::Timeout,
        _ if is_among(BUILD_TOOLS) => BuildRole::BuildTool {
            runs_tests: arguments.iter().any(|word| RUNNING_VERBS.contains(&word.as_str())),
        },
        _ if is_among(BUILD_SCRIPTS) || name.starts_with("build-script-") => BuildRole::BuildScript,
        _ if is_among(SHELLS) => BuildRole::Shell,
        _ if name.split(|c: char| !c.is_alphabetic()).any(|part| TESTS.contains(&part)) => {
            BuildRole::Test
        }
        _ if is_compiler => BuildRole::Compiler,
        _ => BuildRole::Other,
    }
}

fn without_version(name: &str) -> &str {
    name.trim_end_matches(|c: char| c.is_ascii_digit() || ".-".contains(c))
}

/// The options of a `tripod share` within another, which the outer one carries out. They travel in
/// a variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NestedCall {
    pub(crate) pid: u32,
    pub(crate) may_pause: bool,
    pub(crate) given_bytes: Option<u64>,
    pub(crate) pauses_early: bool,
}

impl NestedCall {
    pub(super) const VARIABLE: &str = "TRIPOD_SHARE_NESTED";

    pub(crate) fn variable(self) -> (OsString, OsString) {
        let bytes = self.given_bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
        let Self { pid, may_pause, pauses_early, .. } = self;
        (Self::VARIABLE.into(), format!("{pid}:{may_pause}:{bytes}:{pauses_early}").into())
    }

    pub(super) fn parse(value: &str) -> Option<Self> {
        let mut parts = value.split(':');
        Some(Self {
            pid: parts.next()?.parse().ok()?,
            may_pause: parts.next()?.parse().ok()?,
            given_bytes: parts.next()?.parse().ok(),
            pauses_early: parts.next() == Some("true"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(line: &str) -> Program {
        Program::of(&Vec::from_iter(line.split(' ').map(str::to_owned)))
    }

    #[test]
    fn a_command_line_tells_the_role_and_a_title() {
        for (line, role, title) in [
            ("/usr/lib/gcc/cc1 -quiet src/a.c -o /tmp/x.s", BuildRole::Compiler, "cc1 a.c"),
            ("arm-none-eabi-ld -o out/app a.o", BuildRole::Compiler, "arm-none-eabi-ld app"),
            ("clang++-17 -c test.cpp", BuildRole::Compiler, "clang++-17 test.cpp"),
            ("rustc --crate-name syn src/lib.rs", BuildRole::Compiler, "rustc syn"),
            ("python3.11 -m pytest -n2", BuildRole::Test, "pytest -n2"),
            ("python3 -c test", BuildRole::Other, "python3 -c test"),
            ("python3 /bin/pip3 install .", BuildRole::BuildScript, "pip3 install ."),
            ("./latest", BuildRole::Other, "latest"),
            ("make check", BuildRole::BuildTool { runs_tests: true }, "make check"),
            ("-bash", BuildRole::Shell, "bash"),
        ] {
            assert_eq!((program(line).role, &*program(line).title()), (role, title));
        }
    }

    #[test]
    fn a_compiler_is_recognised_in_another_directory_but_not_with_other_work() {
        let of = |line, bytes| program(line).fingerprint(|_| Some(bytes));
        let first = of("cc1 -O2 /one/a.c -o /tmp/x.s", 9);
        assert_eq!(first, of("cc1 -O2 /two/a.c -o /tmp/y.s", 9));
        assert_ne!(first, of("cc1 -O3 /one/a.c -o /tmp/x.s", 9));
        assert_ne!(first, of("cc1 -O2 /one/b.c -o /tmp/x.s", 9));
        assert_ne!(first, of("cc1 -O2 /one/a.c -o /tmp/x.s", 99));
    }
}
