//! Warns about the options that have no effect in a command line.
//!
//! Such options are not refused, since scripts pass them. Only typed options cause a warning,
//! because a setting or a profile is meant for many command lines.

use std::fmt::Display;

use crate::console::say;
use Condition::{Always, With, Without};

/// Some options, and the condition under which they have no effect.
pub type Rule = (&'static [&'static str], Condition);

#[derive(Debug, Clone, Copy)]
pub enum Condition {
    /// One of these options is in force.
    With(&'static [&'static str]),
    /// None of these options is in force. The message names the first of them.
    Without(&'static [&'static str]),
    /// The option never has an effect. The text ends the message.
    Always(&'static str),
}

/// Says that `option` has no effect. `when` is for example "without --pipe".
pub fn warn(option: &str, when: impl Display) {
    say(format_args!("{option} has no effect {when}"));
}

/// Warns of the `typed` options that the `rules` make useless.
pub fn apply(rules: &[Rule], typed: &[&str], is_in_force: impl Fn(&'static str) -> bool) {
    for (options, condition) in rules {
        let in_force = |names: &[&'static str]| names.iter().copied().find(|it| is_in_force(it));
        for option in options.iter().filter(|option| typed.contains(option)) {
            let when = match *condition {
                With(others) => in_force(others).map(|other| format!("with {}", flag(other))),
                Without(others) => {
                    in_force(others).is_none().then(|| format!("without {}", flag(others[0])))
                }
                Always(text) => Some(text.to_owned()),
            };
            if let Some(when) = when {
                warn(&flag(option), when);
            }
        }
    }
}

/// An option as it is typed.
pub fn flag(name: &str) -> String {
    format!("{}{name}", if name.len() == 1 { "-" } else { "--" })
}
