//! Fixed numbers of jobs and threads, for programs without a jobserver. They never raise a limit
//! that the user has set.

use std::env;
use std::ffi::OsString;
use std::num::NonZeroUsize;

use tripod_machine::cargo_config::{self, Configuration};
use tripod_machine::thread_variables;

use super::client::{Tool, make_flags};
use super::{MAKE_VARIABLE, Variables, is_inherited};

const CMAKE_VARIABLE: &str = "CMAKE_BUILD_PARALLEL_LEVEL";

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
        number(cargo_config::JOBS_VARIABLE, lowest(Configuration::read().jobs())),
        number(CMAKE_VARIABLE, lowest(of_cmake.or(Some(of_make)))),
    ]
}

/// Passes on the command's `share` of the processors, to the programs for which the user has set
/// nothing.
pub(super) fn of_threads(
    words: &mut Vec<OsString>,
    share: NonZeroUsize,
    has_jobserver: bool,
) -> Variables {
    if Tool::of(words) == Some(Tool::Ninja)
        && !is_inherited()
        && Tool::Ninja.split_jobs(words).is_some_and(|(_, own)| own.is_none())
    {
        words.insert(1, format!("-j{share}").into());
    }
    let unset = thread_variables::unset(&Configuration::read(), has_jobserver);
    unset.into_iter().map(|name| number(name, share)).collect()
}

fn number(name: &str, value: NonZeroUsize) -> (OsString, OsString) {
    (name.into(), value.to_string().into())
}
