//! What clap's help cannot do: verbs in groups, where clap has one heading for all of them, and a short help that fits
//! a screen.

use std::fmt::Write;

use clap::Command;
use clap::builder::StyledStr;

/// Every verb that is not hidden, by purpose.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Run commands", &["map", "run", "share", "parallel", "xargs"]),
    ("Look at runs", &["why", "report", "replay"]),
    ("Run a task server", &["serve", "token", "cluster", "data"]),
    (
        "Use a task server",
        &[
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
        ],
    ),
    ("Encrypt files", &["seal", "open", "key"]),
    ("Set up", &["config", "completions"]),
];

pub(crate) fn with_groups(definition: Command) -> Command {
    let template = template(&definition);
    definition.help_template(StyledStr::from(template))
}

/// Lists the options of `verb` without headings, for `-h`.
pub(crate) fn on_a_screen(verb: Command) -> Command {
    let header = *verb.get_styles().get_header();
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    verb.help_template(StyledStr::from(template))
}

fn template(definition: &Command) -> String {
    let styles = definition.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (group, names) in GROUPS {
        let verbs = names.iter().filter_map(|name| definition.find_subcommand(name));
        let lines: String = verbs
            .map(|verb| {
                let about = verb.get_about().map(ToString::to_string).unwrap_or_default();
                format!("  {literal}{:<11}{literal:#}  {about}\n", verb.get_name())
            })
            .collect();
        // Without some features, a group has no verbs.
        if !lines.is_empty() {
            let _ = write!(text, "\n{header}{group}:{header:#}\n{lines}");
        }
    }
    text + &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

#[cfg(test)]
mod tests {
    use crate::Cli;

    #[test]
    fn every_verb_is_in_one_group_and_fits_a_line() {
        let mut definition = Cli::definition();
        let help = definition.render_help().to_string();
        for verb in definition.get_subcommands().filter(|verb| !verb.is_hide_set()) {
            let name = verb.get_name();
            let lines = help.lines().filter(|line| line.starts_with(&format!("  {name} ")));
            // clap adds the verb `help`, which the last line names.
            assert_eq!(lines.count(), usize::from(name != "help"), "{name}\n{help}");
        }
        let longest = help.lines().max_by_key(|line| line.chars().count()).unwrap();
        assert!(longest.chars().count() <= 80, "{longest}");
    }

    #[test]
    fn the_short_help_of_map_fits_a_terminal_of_24_lines() {
        let mut definition = Cli::definition().term_width(80);
        definition.build();
        let map = definition.find_subcommand("map").unwrap().clone();
        let help = super::on_a_screen(map).render_help().to_string();
        assert!(help.contains("--jobs") && help.contains("--mem"), "{help}");
        // The last line is for the prompt.
        assert!(help.trim_end().lines().count() <= 23, "{help}");
    }
}
