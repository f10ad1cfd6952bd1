//! Two templates for clap's help: one lists the verbs in groups, the other makes `-h` fit a screen.

use clap::Command;

/// The first verb of each group, and its heading. The verbs that follow it in
/// [`Verb`](crate::verbs::Verb) belong to the same group.
const GROUPS: [(&str, &str); 6] = [
    ("map", "Run commands"),
    ("why", "Look at runs"),
    ("serve", "Run a task server"),
    ("add", "Use a task server"),
    ("seal", "Encrypt files"),
    ("config", "Set up"),
];

/// Lists the verbs in groups; clap itself has one heading for all of them.
pub(crate) fn with_groups(definition: Command) -> Command {
    let styles = definition.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let mut verbs: Vec<_> =
        definition.get_subcommands().filter(|verb| !verb.is_hide_set()).collect();
    verbs.sort_by_key(|verb| verb.get_display_order());
    let mut list = String::new();
    for verb in verbs {
        let name = verb.get_name();
        let about = verb.get_about().unwrap_or_default();
        if let Some((_, heading)) = GROUPS.iter().find(|(first, _)| *first == name) {
            list += &format!("\n{header}{heading}:{header:#}\n");
        }
        list += &format!("  {literal}{name:<11}{literal:#}  {about}\n");
    }
    with_template(definition, &list)
}

/// Lists the options of `verb` without headings, for `-h`.
pub(crate) fn compact(verb: Command) -> Command {
    with_template(verb, "")
}

fn with_template(command: Command, verbs: &str) -> Command {
    let header = *command.get_styles().get_header();
    command.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{verbs}\n\
         {header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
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
        let help = super::compact(map).render_help().to_string();
        assert!(help.contains("--jobs") && help.contains("--mem"), "{help}");
        // The last line is for the prompt.
        assert!(help.trim_end().lines().count() <= 23, "{help}");
    }
}
