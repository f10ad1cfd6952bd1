//! Checks that `claims.toml` lists the claims of the docs, and that the docs and the source still
//! contain the text that it quotes.
//!
//! A claim is recognised by a word that promises an exhaustive check. Only `docs`, README.md and
//! ARCHITECTURE.md are searched for these words.

use super::{Finding, Tree};
use crate::claims::ClaimsFile;

/// Words, in lower case, that the docs may use only within a claim of `claims.toml`.
const WORDS: [&str; 8] = [
    "model-checked",
    "stateright",
    "exhaustively",
    "every interleaving",
    "formally",
    "proved",
    "proven",
    "miri",
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let Some(text) = tree.text(ClaimsFile::FILE) else { return Vec::new() };
    let claims_file = match ClaimsFile::parse(text) {
        Ok(claims_file) => claims_file,
        Err(problem) => return vec![Finding::new(ClaimsFile::FILE, problem, "mend it")],
    };
    let mut findings = check_controls(tree, &claims_file);
    for (name, claim) in &claims_file.claims {
        let place = tree.text(&claim.place).map(on_one_line).unwrap_or_default();
        if !place.contains(&on_one_line(&claim.says)) {
            let problem = format!("{} does not say what claim {name} says", claim.place);
            let remedy = "write it there as it is here, or here as it is there";
            findings.push(Finding::new(ClaimsFile::FILE, problem, remedy));
        }
    }
    for (path, text) in tree.texts().filter(|(path, _)| is_read_by_users(path)) {
        let mut rest = on_one_line(text);
        for claim in claims_file.claims.values().filter(|claim| claim.place == path) {
            rest = rest.replace(&on_one_line(&claim.says), "");
        }
        for word in find_words(&rest) {
            let problem = format!("`{word}` is said of something that no claim covers");
            findings.push(Finding::new(path, problem, "add a claim to claims.toml, or say less"));
        }
    }
    findings
}

fn check_controls(tree: &Tree, claims_file: &ClaimsFile) -> Vec<Finding> {
    let controls = claims_file
        .claims
        .iter()
        .flat_map(|(name, claim)| claim.controls.iter().map(move |control| (name, control)));
    let problems = controls.filter_map(|(name, control)| {
        let planted = control.plant_in(tree.text(&control.file).unwrap_or_default());
        let problem = format!("claim {name}, bug `{}`: {}", control.bug, planted.err()?);
        Some(Finding::new(ClaimsFile::FILE, problem, "plant it where that code is now"))
    });
    problems.collect()
}

fn is_read_by_users(path: &str) -> bool {
    path.ends_with(".md")
        && (path.starts_with("docs/") || path == "README.md" || path == "ARCHITECTURE.md")
}

/// The words of a page or of comments, wherever their lines are broken.
fn on_one_line(text: &str) -> String {
    let words = text.split_whitespace().filter(|word| !["//", "///", "//!"].contains(word));
    Vec::from_iter(words).join(" ")
}

/// The entries of `WORDS` that occur in `text` as whole words.
fn find_words(text: &str) -> impl Iterator<Item = &'static str> {
    let text = text.to_lowercase();
    let is_alone = |text: &str, word: &str| {
        text.match_indices(word).any(|(at, _)| {
            let around = [text[..at].chars().next_back(), text[at + word.len()..].chars().next()];
            !around.into_iter().flatten().any(char::is_alphanumeric)
        })
    };
    WORDS.into_iter().filter(move |word| is_alone(&text, word))
}

#[cfg(test)]
mod tests {
    use super::super::assert_places;
    use super::*;
    use crate::claims::EXAMPLE;

    const SOURCE: (&str, &str) = ("src/lib.rs", "a + b");

    #[test]
    fn what_is_claimed_and_where_a_bug_goes_is_still_there() {
        let claims_file = (ClaimsFile::FILE, EXAMPLE);
        assert_places(check, &[claims_file, ("README.md", "All sums\nare right."), SOURCE], &[]);
        let changed = ("README.md", "Some sums may be right.");
        assert_places(check, &[claims_file, changed, SOURCE], &[ClaimsFile::FILE]);
        assert_places(check, &[claims_file, changed, ("src/lib.rs", "")], &[ClaimsFile::FILE; 2]);
        assert_places(check, &[(ClaimsFile::FILE, "[claim.x]"), SOURCE], &[ClaimsFile::FILE]);
    }

    #[test]
    fn no_doc_claims_a_check_that_is_not_in_the_claims_file() {
        let claims_file = EXAMPLE.replace("sums are right", "sums are model-checked");
        let files = |more| {
            let text = ("README.md", "Our sums are\nmodel-checked.");
            [(ClaimsFile::FILE, claims_file.as_str()), text, SOURCE, ("docs/a.md", more)]
        };
        assert_places(check, &files("Nobody has improved or disproved it."), &[]);
        assert_places(check, &files("All of it is Model-checked."), &["docs/a.md"]);
    }
}
