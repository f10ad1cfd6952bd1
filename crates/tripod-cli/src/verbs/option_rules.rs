//! Which options of `map` and `run` have no effect beside which others.

use clap::ArgMatches;
use clap::parser::ValueSource;
use tripod_text::no_effect::Condition::{Always, With, Without};
use tripod_text::no_effect::{Rule, apply};

const PIPES: &[&str] = &["pipe", "pipe-part"];

const OF_MAP_AND_RUN: &[Rule] = &[
    (&["allow-insecure"], Without(&["metrics-addr"])),
    (&["line-buffer"], With(&["tty", "keep-order", "json", "results", "ungroup"])),
    (&["ungroup"], With(&["keep-order", "json", "results"])),
    (&["tag"], With(&["tagstring", "json", "results"])),
    (&["tagstring"], With(&["results"])),
    (&["ignore-env", "ignore-file"], Without(&["resume", "resume-failed"])),
    (&["jobs"], With(&["tty"])),
    (&["fail-fast"], With(&["halt"])),
    (&["logs-max"], With(&["no-log", "log"])),
    (&["joblog", "results", "log", "metrics-addr"], With(&["dry-run"])),
];

const OF_MAP: &[Rule] = &[
    (&["block", "recstart", "recend"], Without(PIPES)),
    (&["null", "delimiter", "words", "no-run-if-empty", "colsep", "csv"], With(PIPES)),
    (&["keep-blank", "link", "shuf", "xargs", "I"], With(PIPES)),
    // These two rules do not apply to `run`: tasks can have retries of their own, and `--logs` also
    // chooses the place of the records that show whether tasks are up to date.
    (&["retry-delay"], Without(&["retries"])),
    (&["logs"], With(&["no-log", "log"])),
];

/// Warns about the options of `map` or `run` that have no effect. `typed` is the command line as
/// the user typed it, and `effective` also includes the settings.
pub(crate) fn check_batch(typed: &ArgMatches, effective: &ArgMatches) {
    let Some(((verb, matches), (_, effective))) = typed.subcommand().zip(effective.subcommand())
    else {
        return;
    };
    let [typed, effective] = [matches, effective].map(given_options);
    let typed = Vec::from_iter(typed.iter().map(String::as_str));
    let is_in_force = |name| effective.iter().any(|given| given == name);
    apply(OF_MAP_AND_RUN, &typed, is_in_force);
    if verb == "map" {
        apply(OF_MAP, &typed, is_in_force);
    } else if !matches.contains_id("words") && !typed.contains(&"only") {
        let options = &["force", "resume", "resume-failed", "json", "joblog", "results", "log"];
        apply(&[(options, Always("without a task or a file to run"))], &typed, is_in_force);
    }
}

/// The names of the options in `matches`, without the options that only have their default.
fn given_options(matches: &ArgMatches) -> Vec<String> {
    let ids = matches.ids().map(clap::Id::as_str);
    let given = ids.filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
    given.filter_map(option_name).collect()
}

/// The name of the option that has this ID in clap; `None` for the positional words.
fn option_name(id: &str) -> Option<String> {
    Some(match id {
        "words" => return None,
        "blanks" => "words".to_owned(),
        "fits" => "xargs".to_owned(),
        "mark" => "I".to_owned(),
        _ => id.replace('_', "-"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;

    #[test]
    fn the_rules_name_options_as_they_are_typed() {
        let definition = Cli::definition();
        let map = definition.find_subcommand("map").unwrap();
        for (options, condition) in OF_MAP.iter().chain(OF_MAP_AND_RUN) {
            let others = if let With(others) | Without(others) = *condition { others } else { &[] };
            for name in options.iter().chain(others) {
                let has_name =
                    |arg: &&clap::Arg| option_name(arg.get_id().as_str()).as_deref() == Some(name);
                let arg = map.get_arguments().find(has_name).expect(name);
                assert!(arg.get_long().is_none_or(|long| long == *name), "{name}");
            }
        }
    }
}
