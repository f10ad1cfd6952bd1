//! Fixed numbers of jobs and threads, for programs without a jobserver. They never raise a limit that the user has set.

use std::env;
use std::ffi::OsString;
use std::num::NonZeroUsize;

use super::cargo::{self, Configuration};
use super::client::{Tool, make_flags};
use super::{MAKE_VARIABLE, Variables, is_inherited};

const CMAKE_VARIABLE: &str = "CMAKE_BUILD_PARALLEL_LEVEL";
/// The variables of programs that otherwise use all processors. OpenBLAS and MKL follow the variable of OpenMP.
const THREAD_VARIABLES: [&str; 5] = [
    "GOMAXPROCS",
    "OMP_NUM_THREADS",
    "PYTEST_XDIST_AUTO_NUM_WORKERS",
    "RAYON_NUM_THREADS",
    "RUST_TEST_THREADS",
];

/// Passes on the limit of `tripod share -j`, unless the command has a jobserver from elsewhere.
pub(crate) fn of_jobs(words: &mut Vec<OsString>, jobs: Option<NonZeroUsize>) -> Variables {
    let Some(jobs) = jobs.filter(|_| !is_inherited()) else { return Vec::new() };
    let lowest = |own: Option<NonZeroUsize>| own.map_or(jobs, |own| own.min(jobs));
    if let Some(tool) = Tool::of(words)
        && let Some((rest, own)) = tool.split_jobs(words)
        && (own.is_some() || tool == Tool::Ninja)
    {
        *words = rest;
        let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
        words.insert(end, format!("-j{}", lowest(own)).into());
    }
    let flags = make_flags();
    let of_make = lowest(flags.jobs);
    let of_cmake = env::var(CMAKE_VARIABLE).ok().and_then(|jobs| jobs.parse().ok());
    vec![
        (MAKE_VARIABLE.into(), flags.with(of_make, None)),
        number(cargo::JOBS_VARIABLE, lowest(Configuration::read().jobs())),
        number(CMAKE_VARIABLE, lowest(of_cmake.or(Some(of_make)))),
    ]
}

/// Passes on the command's `share` of the processors, to the programs for which the user has set nothing.
pub(super) fn of_threads(
    words: &mut Vec<OsString>,
    share: NonZeroUsize,
    has_jobserver: bool,
) -> Variables {
    let configuration = Configuration::read();
    let is_unset =
        |name: &&str| env::var_os(name).is_none() && configuration.get(&["env", name]).is_none();
    let of_cargo =
        (!has_jobserver && configuration.jobs().is_none()).then_some(cargo::JOBS_VARIABLE);
    if Tool::of(words) == Some(Tool::Ninja)
        && !is_inherited()
        && Tool::Ninja.split_jobs(words).is_some_and(|(_, own)| own.is_none())
    {
        words.insert(1, format!("-j{share}").into());
    }
    THREAD_VARIABLES
        .into_iter()
        .filter(is_unset)
        .chain(of_cargo)
        .map(|name| number(name, share))
        .collect()
}

fn number(name: &str, value: NonZeroUsize) -> (OsString, OsString) {
    (name.into(), value.to_string().into())
}
