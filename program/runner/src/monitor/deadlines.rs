//! Whether a command has a time limit of its own that a pause could use up.
//!
//! The kernel shows that a process waits for its child with a limit, but not how long that is. Only
//! `timeout` tells, in its arguments.

use std::path::Path;
use std::time::Duration;

use tripod_os::process::table::{self, Process};
use tripod_os::process::timers;
use tripod_os::process::tree::Tree;

/// Pauses may take a known limit divided by this. A busy machine delays a command by more.
const LIMIT_PARTS: u32 = 10;

/// Whether a command that was `paused` for so long should not be paused any longer; `None` if that
/// cannot be told at this moment.
pub(super) fn is_pressed(tree: &Tree, paused: Duration) -> Option<bool> {
    let presses = |parent: &Process| match limit_of_timeout(&table::words(parent.pid)) {
        Some(limit) => Some(!limit.is_zero() && paused >= limit / LIMIT_PARTS),
        None => timers::has_deadline(parent),
    };
    let answers =
        Vec::from_iter(tree.processes().filter(|it| !it.children.is_empty()).map(presses));
    [Some(true), None].into_iter().find(|it| answers.contains(it)).unwrap_or(Some(false))
}

/// The limit in a command line of timeout(1), where zero means none.
fn limit_of_timeout(words: &[impl AsRef<str>]) -> Option<Duration> {
    let mut words = words.iter().map(AsRef::as_ref);
    words.next().filter(|program| Path::new(program).ends_with("timeout"))?;
    let limit = loop {
        match words.next()? {
            "-k" | "-s" | "--kill-after" | "--signal" => _ = words.next(),
            option if option.starts_with('-') => {}
            limit => break limit,
        }
    };
    let units = [("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", 86_400.0), ("", 1.0)];
    let (number, seconds) =
        units.into_iter().find_map(|(unit, seconds)| Some((limit.strip_suffix(unit)?, seconds)))?;
    Duration::try_from_secs_f64(number.parse::<f64>().ok()? * seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_timeout_follows_its_options() {
        let seconds = |line: &str| {
            limit_of_timeout(&Vec::from_iter(line.split(' '))).map(|it| it.as_secs_f64())
        };
        assert_eq!(seconds("timeout 1.5 job 7"), Some(1.5));
        assert_eq!(seconds("/usr/bin/timeout -k 5 --signal=INT -s 9 -v 2h job"), Some(7200.0));
        assert_eq!(seconds("timeout soon job"), None);
        assert_eq!(seconds("sleep 5"), None);
    }
}
