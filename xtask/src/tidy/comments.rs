//! Comments wrap where the code does. The stable rustfmt leaves them alone.

use super::Finding;
use super::tree::Tree;

/// As `max_width` in `rustfmt.toml`.
const COLUMNS_MAX: usize = 100;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts().filter(|(path, _)| path.ends_with(".rs")) {
        let mut is_in_example = false;
        for (number, line) in (1..).zip(text.lines()) {
            let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
            let words = comment.trim_start_matches(['/', '!']).trim_start();
            is_in_example ^= words.starts_with("```");
            // A row of a table cannot be broken, and neither can a long link.
            let can_wrap = !is_in_example && !words.starts_with('|') && words.contains(' ');
            if can_wrap && line.chars().count() > COLUMNS_MAX {
                let remedy = format!("wrap it at {COLUMNS_MAX} columns");
                findings.push(Finding::new(format!("{path}:{number}"), "a long comment", remedy));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::assert_places;
    use super::*;

    #[test]
    fn long_prose_is_found_but_no_example_table_or_link() {
        let (words, link) = ("word ".repeat(20), "a".repeat(COLUMNS_MAX));
        let text = format!("/// ```\n/// {words}\n/// ```\n//! | {words}\n// {link}\n// {words}");
        assert_places(check, &[("a.rs", &text), ("a.md", &text)], &["a.rs:6"]);
    }
}
