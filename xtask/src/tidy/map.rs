//! `ARCHITECTURE.md` names every crate of the workspace, and nothing that does not exist.
//!
//! Only phrases in backticks count, on the whole page: names of crates, and paths from the root or
//! from the folder `src` of a crate. The page has to name each crate by its folder.

use super::Finding;
use super::manifests::{member_folder, members};
use super::tree::Tree;

const FILE: &str = "ARCHITECTURE.md";

/// How the names of our crates begin.
const CRATE_PREFIX: &str = "tripod-";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let Some(text) = tree.text(FILE) else {
        return vec![Finding::new(FILE, "there is no such file", "write it")];
    };
    let members = members(tree);
    let folders: Vec<&str> =
        members.iter().filter_map(|member| member_folder(&member.path)).collect();
    let is_source =
        |path: &str| folders.iter().any(|folder| tree.holds(&format!("{folder}/src/{path}")));
    let exists = |phrase: &str| match path_of(phrase) {
        Some(path) => tree.holds(path) || is_source(path),
        None => !is_crate_name(phrase) || members.iter().any(|member| member.name == phrase),
    };
    let gone = phrases(text).filter(|(_, phrase)| !exists(phrase)).map(|(line, phrase)| {
        Finding::new(
            format!("{FILE}:{line}"),
            format!("the page names `{phrase}`, which does not exist"),
            "name what took its place; a path begins at the root or in the `src` of a crate",
        )
    });
    let is_named = |folder| phrases(text).any(|(_, phrase)| phrase.trim_end_matches('/') == folder);
    let missing = folders.iter().filter(|folder| !is_named(**folder)).map(|folder| {
        let problem = format!("the page does not name the crate in `{folder}`");
        Finding::new(FILE, problem, "add that folder to the table of crates")
    });
    gone.chain(missing).collect()
}

/// The phrases in backticks, each with its line, counted from 1.
fn phrases(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines());
    lines.flat_map(|(number, line)| {
        line.split('`').skip(1).step_by(2).map(move |phrase| (number, phrase))
    })
}

/// The path in a phrase, without any suffix after `:` or `#`; `None` if the phrase is not a path.
fn path_of(phrase: &str) -> Option<&str> {
    let path = phrase.split([':', '#']).next()?;
    let is_file =
        [".rs", ".md", ".toml", ".lock", ".sh"].iter().any(|ending| path.ends_with(ending));
    let is_path = (path.contains('/') || is_file)
        && !path.starts_with('/')
        && !path.contains(char::is_whitespace);
    is_path.then_some(path)
}

fn is_crate_name(phrase: &str) -> bool {
    phrase.starts_with(CRATE_PREFIX) && !phrase.contains(char::is_whitespace)
}

#[cfg(test)]
mod tests {
    use super::super::assert_places;
    use super::*;

    const TEXT: &str = "\
# Architecture
| folder | content |
|---|---|
| `crates/tripod-a` | a `Priority`, a route `GET /tasks`, the command `tripod-a --help` |
| `xtask/` | checks |

`tripod-a` reads no clock; see `crates/tripod-a/src/http.rs::routes` and `http/body.rs`.
";

    const A: (&str, &str) = ("crates/tripod-a/Cargo.toml", "[package]\nname = \"tripod-a\"");
    const XTASK: (&str, &str) = ("xtask/Cargo.toml", "[package]\nname = \"xtask\"");
    const HTTP: (&str, &str) = ("crates/tripod-a/src/http.rs", "");
    const BODY: (&str, &str) = ("crates/tripod-a/src/http/body.rs", "");

    #[test]
    fn a_page_that_names_every_crate_and_what_exists_is_fine() {
        assert_places(check, &[(FILE, TEXT), A, XTASK, HTTP, BODY], &[]);
    }

    #[test]
    fn a_file_folder_or_crate_that_is_gone_is_found_on_its_line() {
        assert_places(check, &[(FILE, TEXT), A, XTASK, BODY], &["ARCHITECTURE.md:7"]);
        assert_places(check, &[(FILE, TEXT), A, XTASK, HTTP], &["ARCHITECTURE.md:7"]);
        let all = [4, 7, 7, 7].map(|line| format!("{FILE}:{line}"));
        assert_places(check, &[(FILE, TEXT), XTASK], &all.each_ref().map(String::as_str));
    }

    #[test]
    fn a_crate_that_the_page_does_not_name_is_found() {
        let b = ("crates/tripod-b/Cargo.toml", "[package]\nname = \"tripod-b\"");
        assert_places(check, &[(FILE, TEXT), A, XTASK, HTTP, BODY, b], &[FILE]);
        // The crate's name alone is not enough, because it does not tell a reader the folder.
        let text = format!("{TEXT}`tripod-b` is new.\n");
        assert_places(check, &[(FILE, &text), A, XTASK, HTTP, BODY, b], &[FILE]);
    }

    #[test]
    fn a_lost_page_is_found() {
        assert_places(check, &[A], &[FILE]);
    }
}
