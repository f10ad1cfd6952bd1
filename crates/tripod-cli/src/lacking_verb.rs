//! Says how to get a verb that the small installation lacks.

use clap::Command;
use clap::error::{ContextKind, ContextValue};
use tripod_text::failure::Failure;

/// The verbs that need the feature `seal`.
const OF_SEAL: [&str; 3] = ["seal", "open", "key"];
/// The verbs that need the feature `serve`.
const OF_SERVE: [&str; 20] = [
    "serve",
    "work",
    "token",
    "cluster",
    "data",
    "add",
    "ls",
    "show",
    "log",
    "wait",
    "cancel",
    "retry",
    "reschedule",
    "prune",
    "queues",
    "pause",
    "resume",
    "schedules",
    "top",
    "dashboard",
];

#[derive(Debug, thiserror::Error)]
#[error(
    "`tripod {verb}` is not in this installation, which was built without the feature `{feature}`"
)]
struct Lacking {
    verb: String,
    feature: &'static str,
}

/// The failure to report instead of `error`, if the user has asked for a verb that only other
/// installations have.
pub(crate) fn failure(error: &clap::Error, definition: &Command) -> Option<Failure> {
    let Some(ContextValue::String(verb)) = error.get(ContextKind::InvalidSubcommand) else {
        return None;
    };
    let features = [("seal", &OF_SEAL[..]), ("serve", &OF_SERVE[..])];
    let (feature, _) = features.into_iter().find(|(_, verbs)| verbs.contains(&verb.as_str()))?;
    definition.find_subcommand(verb).is_none().then(|| {
        Failure::usage(Lacking { verb: verb.clone(), feature })
            .hint("to get all commands, run `cargo install --locked --path crates/tripod-cli` in Tripod's repository")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(verbs: &[&'static str], words: &[&str]) -> Option<String> {
        let definition =
            Command::new("tripod").subcommands(verbs.iter().map(|verb| Command::new(*verb)));
        let error =
            definition.clone().try_get_matches_from([&["tripod"], words].concat()).unwrap_err();
        failure(&error, &definition).map(|failure| failure.to_string())
    }

    #[test]
    fn a_verb_that_was_left_out_names_its_feature() {
        let top =
            "`tripod top` is not in this installation, which was built without the feature `serve`";
        for words in [&["top"][..], &["help", "top"]] {
            assert!(message(&["map"], words).unwrap().starts_with(top));
        }
        assert!(
            message(&["map", "top"], &["open", "file"]).unwrap().contains("the feature `seal`")
        );
        assert_eq!(message(&["map"], &["mpa"]), None);
    }

    #[test]
    #[cfg(all(feature = "seal", feature = "serve"))]
    fn the_lists_have_all_verbs_that_can_be_left_out() {
        let definition = crate::Cli::definition();
        let listed = [&OF_SEAL[..], &OF_SERVE].concat();
        assert!(listed.iter().all(|verb| definition.find_subcommand(verb).is_some()));
        let names = definition.get_subcommands().map(Command::get_name);
        let mut always = Vec::from_iter(names.filter(|verb| !listed.contains(verb)));
        always.sort_unstable();
        assert_eq!(
            always.join(" "),
            "completions config doctor man map parallel replay report run share why xargs"
        );
    }
}
