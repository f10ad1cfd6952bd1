//! Tells a command how many threads to use, through its environment. What the user has set stays.

use std::env;
use std::path::Path;
use std::time::SystemTime;

use tripod_machine::cargo_config::Configuration;
use tripod_machine::thread_variables;
use tripod_os::process::launch::Redirected;

use crate::partial_files::NamedFiles;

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
    let files = NamedFiles {
        words: child.words.clone(),
        directory: directory.to_owned(),
        variables: child.variables.clone(),
        since: SystemTime::UNIX_EPOCH,
    };
    let needs_limit = files.mention_any(&NEED_LIMIT)
        && !BELOW_LIMIT.iter().any(is_set)
        && !files.mention_any(&BELOW_LIMIT);
    let usual = thread_variables::unset(&Configuration::read_in(directory), false);
    let all = usual.into_iter().chain(FURTHER).chain(needs_limit.then_some(OPENMP_LIMIT));
    all.filter(|name| !is_set(name)).collect()
}
