//! Relative links of the pages lead to files and headings that exist.
//!
//! The check reads inline links, images and reference definitions, and ignores code and absolute
//! URLs. Headings are lines that begin with `#`, and have the anchors that GitHub gives them.

use std::collections::HashSet;

use super::Finding;
use super::tree::Tree;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (page, text) in tree.texts().filter(|(path, _)| path.ends_with(".md")) {
        for (line, target) in link_targets(text) {
            if let Some(remedy) = remedy_if_broken(tree, page, &target) {
                let problem = format!("the link to `{target}` leads nowhere");
                findings.push(Finding::new(format!("{page}:{line}"), problem, remedy));
            }
        }
    }
    findings
}

fn remedy_if_broken(tree: &Tree, page: &str, target: &str) -> Option<String> {
    let (address, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = address.split('?').next().unwrap_or_default();
    if has_scheme(path) {
        return None;
    }
    let file = if path.is_empty() { Some(page.to_owned()) } else { resolve(page, path) };
    let Some(file) = file.filter(|file| tree.holds(file)) else {
        return Some("mend the path (from the page's own folder), or remove the link".to_owned());
    };
    // In a file that is not Markdown, an anchor names a line, and is not checked.
    let text = tree.text(&file).filter(|_| file.ends_with(".md") && !anchor.is_empty())?;
    (!anchors(text).contains(anchor)).then(|| format!("name a heading that {file} has"))
}

/// The anchors of all headings of a page. A repeated one gets the suffix `-1`, `-2` and so on.
fn anchors(text: &str) -> HashSet<String> {
    let mut anchors = HashSet::new();
    for slug in prose_lines(text).filter_map(|(_, line)| heading(line)).map(slug) {
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// The title of a line that is a heading.
fn heading(line: &str) -> Option<&str> {
    let title = line.trim_start().strip_prefix('#')?.trim_start_matches('#');
    title.starts_with([' ', '\t']).then(|| title.trim())
}

/// A title in lower case, with hyphens for spaces, and without punctuation and the targets of
/// links.
fn slug(title: &str) -> String {
    let mut text = title.to_owned();
    for (start, _) in title.match_indices("](") {
        text = text.replace(&format!("]({})", in_parentheses(&title[start + 2..])), "");
    }
    let text = text.to_lowercase().replace(' ', "-");
    text.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

/// True for `https:`, `mailto:` and the like.
fn has_scheme(target: &str) -> bool {
    let scheme = target.split_once(':').map(|(scheme, _)| scheme);
    scheme.is_some_and(|scheme| scheme.chars().all(|c| c.is_ascii_alphanumeric()))
        || target.starts_with("//")
}

/// Resolves the link `target` of `page` to a path from the root; `None` if it leads out of the
/// tree.
fn resolve(page: &str, target: &str) -> Option<String> {
    let folder = page.rsplit_once('/').map_or("", |(folder, _)| folder);
    // As on GitHub, a leading slash stands for the root of the repository.
    let base = if target.starts_with('/') { "" } else { folder };
    let mut parts = Vec::new();
    for part in base.split('/').chain(target.split('/')) {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// Every link's target with its line, counted from 1.
fn link_targets(text: &str) -> impl Iterator<Item = (usize, String)> {
    prose_lines(text).flat_map(|(number, line)| {
        targets_in_line(&without_code(line)).into_iter().map(move |target| (number, target))
    })
}

/// The lines outside of code blocks, each with its number, counted from 1.
fn prose_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut fence: Option<&str> = None;
    (1..).zip(text.lines()).filter(move |&(_, line)| {
        match (fence, fence_mark(line.trim_start())) {
            (None, None) => return true,
            (None, Some(mark)) => fence = Some(mark),
            (Some(open), Some(mark)) if mark.starts_with(open) && line.trim() == mark => {
                fence = None;
            }
            (Some(_), _) => {}
        }
        false
    })
}

/// The run of three or more backticks or tildes that a line starts with.
fn fence_mark(line: &str) -> Option<&str> {
    let first = line.chars().next().filter(|c| "`~".contains(*c))?;
    let length = line.len() - line.trim_start_matches(first).len();
    (length >= 3).then(|| &line[..length])
}

/// `line` without its code spans; a run of backticks that nothing closes is text.
fn without_code(line: &str) -> String {
    let mut text = String::new();
    let mut rest = line;
    while let Some(start) = rest.find('`') {
        text.push_str(&rest[..start]);
        let behind = rest[start..].trim_start_matches('`');
        let mark = &rest[start..rest.len() - behind.len()];
        rest = behind
            .match_indices(mark)
            .find(|(end, _)| {
                let after = &behind[end + mark.len()..];
                !behind[..*end].ends_with('`') && !after.starts_with('`')
            })
            .map_or(behind, |(end, _)| &behind[end + mark.len()..]);
    }
    text.push_str(rest);
    text
}

fn targets_in_line(line: &str) -> Vec<String> {
    let inline = line.match_indices("](").map(|(start, _)| &line[start + 2..]);
    let definition = line.trim_start().strip_prefix('[').and_then(|rest| {
        let (name, target) = rest.split_once("]:")?;
        (!name.contains(['[', ']', '^'])).then_some(target)
    });
    inline.map(in_parentheses).chain(definition).filter_map(target_of).collect()
}

/// Returns `text` up to the parenthesis that closes the link. Balanced pairs of parentheses belong
/// to the link's target.
fn in_parentheses(text: &str) -> &str {
    let mut depth = 0;
    let end = text.find(|character| {
        depth += match character {
            '(' => 1,
            ')' => -1,
            _ => 0,
        };
        depth < 0
    });
    &text[..end.unwrap_or(text.len())]
}

/// The target without a title or angle brackets.
fn target_of(text: &str) -> Option<String> {
    let text = text.trim();
    let target = match text.strip_prefix('<') {
        Some(quoted) => quoted.split('>').next(),
        None => text.split_whitespace().next(),
    };
    target.filter(|target| !target.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::super::assert_places;
    use super::*;

    #[track_caller]
    fn assert_page(text: &str, places: &[&str]) {
        let files = [
            ("docs/guide/page.md", text),
            ("docs/guide/other.md", "# Part\n```sh\n# comment\n```\n#hashtag\n"),
            ("src/lib.rs", ""),
            ("docs/with (pairs).md", ""),
            ("README.md", ""),
        ];
        assert_places(check, &files, places);
    }

    #[test]
    fn a_link_that_leads_nowhere_is_found_on_its_line() {
        for link in [
            "[a](gone.md)",
            "see [a](other.md) and [b](gone.md#part \"title\")",
            "[`code`](gone.md)",
            "![image](../image.png)",
            "[![badge](https://example.org/b.svg)](gone.md)",
            "[a](../../../README.md)",
            "[a](/docs/other.md)",
            "[a]: gone.md",
            "[a](<gone file.md>)",
            "an unclosed ` before [a](gone.md)",
        ] {
            assert_page(&format!("# Page\n\n{link}\n"), &["docs/guide/page.md:3"]);
        }
    }

    #[test]
    fn links_that_lead_somewhere_and_other_brackets_are_fine() {
        for link in [
            "[a](other.md) [b](./other.md#part) [c](../../README.md) [d](..) [e](../guide/)",
            "[a](/README.md) [b](#) [c](https://example.org/x#y) [d](mailto:a@example.org)",
            "[a](<../with (pairs).md>) [b](other.md 'title')",
            "[a]: other.md \"title\"",
            "[a](/src/lib.rs#L7)",
            "`[a](gone.md)` and ``[b](gone.md) ` ``",
            "```rust\nlet x = y[i](gone);\n[a](gone.md)\n```",
            "~~~~\n```\n[a](gone.md)\n~~~\n[a](gone.md)\n~~~~",
            "[^1]: a footnote",
        ] {
            assert_page(link, &[]);
        }
    }

    #[test]
    fn a_link_to_a_missing_heading_is_found() {
        for target in ["#part", "#page-1", "other.md#page", "other.md#comment", "other.md#hashtag"]
        {
            assert_page(&format!("# Page\n\n[a]({target})\n"), &["docs/guide/page.md:3"]);
        }
    }

    #[test]
    fn headings_have_the_anchors_that_github_gives_them() {
        for (headings, anchor) in [
            (
                "## Records of `tripod map --json`, version 1",
                "records-of-tripod-map---json-version-1",
            ),
            ("### `tokens.json`", "tokensjson"),
            ("# `skipped` & `not_run`?", "skipped--not_run"),
            ("# Größe in **µs**", "größe-in-µs"),
            ("# See [the other](other.md) page", "see-the-other-page"),
            ("# Windows \r", "windows"),
            ("# Limits\n## Limits\n## Limits", "limits-2"),
            ("# Step\n# Step 1\n# Step", "step-2"),
        ] {
            assert_page(&format!("{headings}\n[a](#{anchor}) [b](page.md#{anchor})"), &[]);
        }
    }

    #[test]
    fn text_behind_a_closed_fence_is_read_again() {
        assert_page("```\n```\n[a](gone.md)", &["docs/guide/page.md:3"]);
    }

    #[test]
    fn a_page_at_the_root_resolves_from_there() {
        let text = "[a](docs/a.md) [b](docs/b.md)";
        let files = [("README.md", text), ("docs/a.md", "")];
        assert_places(check, &files, &["README.md:1"]);
    }
}
