//! Finds options of `tripod parallel` that cannot be combined, in GNU parallel or here, and options
//! that have no effect.

use super::error::ParallelError;
use crate::getopt::GivenOptions;
use tripod_text::no_effect::Condition::{Always, With, Without};
use tripod_text::no_effect::{self, Rule};

/// Each entry has some options, the options that they cannot be combined with, and a hint.
const CONFLICTS: [(&[&str], &[&str], &str); 11] = [
    (&["group"], &["ungroup", "line-buffer"], "choose one"),
    (&["ungroup"], &["line-buffer"], "choose one"),
    (&["L"], &["max-lines"], "choose one"),
    (&["cat"], &["fifo"], "choose one"),
    (
        &["pipe-part"],
        &["L", "max-lines", "max-args", "max-replace-args", "remove-rec-sep"],
        "use --pipe",
    ),
    (
        &["round-robin"],
        &["retries", "resume", "resume-failed", "cat", "fifo", "tee"],
        "use --pipe alone",
    ),
    (&["tee"], &["cat", "fifo"], "use --pipe alone"),
    (&["compress"], &["results", "files"], "end the command with a pipe to gzip"),
    (&["pipe", "pipe-part", "cat", "fifo"], &["csv", "shuf", "retry-failed"], "leave that out"),
    (&["retry-failed"], &["shuf", "header", "colsep"], "leave that out"),
    (&["csv"], &["L", "max-lines"], "use -N"),
];

const PIPES: &[&str] = &["pipe", "pipe-part", "cat", "fifo"];
const LOGINS: &[&str] = &["sshlogin", "sshloginfile"];

const UNUSED: &[Rule] = &[
    crate::METRICS_RULE,
    (&["block", "recstart", "recend", "regexp", "remove-rec-sep"], Without(PIPES)),
    (&["transfer", "transferfile", "return", "trc", "basefile", "ssh"], Without(LOGINS)),
    (&["cleanup"], Without(&["sshlogin", "sshloginfile", "template"])),
    (&["null"], With(&["delimiter"])),
    (&["controlmaster", "ssh-delay"], Always("here: each host gets one connection")),
    (&["filter-hosts"], Always("here: hosts that fail are always left out")),
    (&["compress"], Always("here: output is not compressed")),
];

/// Warns about the `typed` options that have no effect.
pub(super) fn warn_of_unused(given: &GivenOptions, typed: &[&str]) {
    let apply = |rules: &[Rule]| no_effect::apply(rules, typed, |name| given.has(name));
    apply(UNUSED);
    if !given.has("tee") {
        apply(&[(&["colsep", "trim", "link", "null", "delimiter"], With(PIPES))]);
    }
    // Only local commands print directly.
    if !LOGINS.iter().any(|name| given.has(name)) && !given.has("dry-run") {
        apply(&[(&["tag", "tagstring", "keep-order"], With(&["ungroup"]))]);
    }
}

pub(super) fn check(given: &GivenOptions) -> Result<(), ParallelError> {
    for (some, others, hint) in CONFLICTS {
        let [one, other] = [some, others].map(|names| names.iter().find(|name| given.has(name)));
        if let Some((one, other)) = one.zip(other) {
            return Err(ParallelError::Conflict { one, other, hint });
        }
    }
    let ends_with = |name, end: &[u8]| given.value(name).is_some_and(|value| value.ends_with(end));
    let pipes = given.has("pipe") || given.has("pipe-part");
    let (reason, hint) = if ends_with("timeout", b"%") {
        return Err(ParallelError::Needs("--timeout", "a time here, such as 90 or 5m"));
    } else if given.has("resume") && ends_with("results", b".json") {
        ("--resume cannot add to a .json table", "use --results DIR")
    } else if ends_with("delay", b"auto") {
        ("--delay needs a fixed time here", "leave out `auto`")
    } else if given.value("workdir") == Some(b"...")
        && !given.has("sshlogin")
        && !given.has("sshloginfile")
    {
        ("--workdir ... is missing here", "begin the command with cd \"$(mktemp -d)\"")
    } else if given.all("v").count() > 1 {
        ("-vv has no wrapper to show here", "use -v")
    } else if given.has("round-robin") && given.has("keep-order") && !given.has("pipe-part") {
        ("--round-robin cannot keep an order", "use --pipe alone")
    } else if !pipes && (given.has("round-robin") || given.has("tee")) {
        return Err(ParallelError::NoPipe);
    } else {
        return Ok(());
    };
    Err(ParallelError::Refused { reason, hint })
}
