//! Tells a command how many threads to use, through its environment. What the user has set stays.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use tripod_machine::cargo_config::Configuration;
use tripod_machine::thread_variables;
use tripod_os::process::launch::Redirected;
use tripod_os::process::open_files;

/// The variable that a script can pass on, as in `samtools sort -@ $TRIPOD_THREADS`.
pub const THREADS: &str = "TRIPOD_THREADS";

/// The variables of joblib, OpenCV, Polars, Apple's Accelerate and libvips, which do not follow the
/// usual ones.
const FURTHER: [&str; 5] = [
    "LOKY_MAX_CPU_COUNT",
    "OPENCV_FOR_THREADS_NUM",
    "POLARS_MAX_THREADS",
    "VECLIB_MAXIMUM_THREADS",
    "VIPS_CONCURRENCY",
];
/// Tesseract asks OpenMP for four threads, and only this variable overrules that. No other program
/// gets it, because one that divides its work among a fixed team would leave a part undone.
const OPENMP_LIMIT: &str = "OMP_THREAD_LIMIT";
const NEED_LIMIT: [&str; 2] = ["tesseract", "tesserocr"];
/// The limit would also overrule the user's number in any of these variables.
const BELOW_LIMIT: [&str; 3] = ["MKL_NUM_THREADS", "OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS"];

/// How many of a command's first names may be scripts, and how much of a script is read.
const NAMES_MAX: usize = 32;
const SCRIPT_BYTES_MAX: u64 = 64 << 10;
const SCRIPT_ENDINGS: [&str; 12] =
    ["awk", "bash", "jl", "js", "lua", "mjs", "php", "pl", "py", "r", "rb", "sh"];

/// The number of threads for a command.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ThreadCount {
    /// The rule has given the command this many threads, under `-j auto` or because the user has
    /// stated them.
    Share(u32),
    /// The processors for each job. Only [`THREADS`] has the number, so programs choose their
    /// threads as without Tripod.
    Hint(u32),
}

impl ThreadCount {
    /// Adds the variables to `child`. It reads files, and so may block.
    pub(crate) fn tell(self, child: &mut Redirected) {
        let (mut names, count) = match self {
            Self::Share(count) => (unset_variables(child), count),
            Self::Hint(count) => (Vec::new(), count),
        };
        names.push(THREADS);
        child
            .variables
            .extend(names.into_iter().map(|name| (name.into(), count.to_string().into())));
    }
}

fn unset_variables(child: &Redirected) -> Vec<&'static str> {
    let directory = child.directory.as_deref().unwrap_or(Path::new("."));
    let is_set = |name: &&str| {
        env::var_os(name).is_some() || child.variables.iter().any(|(own, _)| own == name)
    };
    let text = text_of(child, directory);
    let mentions = |name: &&str| text.contains(name);
    let needs_limit =
        NEED_LIMIT.iter().any(mentions) && !BELOW_LIMIT.iter().any(|it| is_set(it) || mentions(it));
    let usual = thread_variables::unset(&Configuration::read_in(directory), false);
    let all = usual.into_iter().chain(FURTHER).chain(needs_limit.then_some(OPENMP_LIMIT));
    all.filter(|name| !is_set(name)).collect()
}

/// The words of the command, and the scripts that it names.
fn text_of(child: &Redirected, directory: &Path) -> String {
    let words = child.words.iter().map(|word| word.as_bytes());
    let parts = words.clone().flat_map(|it| it.split(|byte| b" \t\n;|&<>()=`\"'".contains(byte)));
    let names = words.clone().chain(parts).filter(|name| !name.is_empty()).take(NAMES_MAX);
    let scripts = names.filter_map(|name| script_at(&directory.join(OsStr::from_bytes(name))));
    let all = Vec::from_iter(words.map(<[u8]>::to_vec).chain(scripts));
    String::from_utf8_lossy(&all.join(&b'\n')).into_owned()
}

/// The beginning of the file at `path`, if that is a script.
fn script_at(path: &Path) -> Option<Vec<u8>> {
    let path = path.canonicalize().ok().filter(|it| open_files::is_of_user(it) && it.is_file())?;
    let mut text = Vec::new();
    File::open(&path).ok()?.take(SCRIPT_BYTES_MAX).read_to_end(&mut text).ok()?;
    let ending = path.extension().unwrap_or_default();
    let has_ending = SCRIPT_ENDINGS.iter().any(|it| ending.eq_ignore_ascii_case(it));
    (has_ending || text.starts_with(b"#!")).then_some(text)
}
