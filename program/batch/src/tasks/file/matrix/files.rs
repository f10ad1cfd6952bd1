//! The values of a matrix from the names of files.
//!
//! With the pattern `reads/{sample}.fq`, the file `reads/a.fq` gives the variable `sample` the
//! value `a`. A variable that the pattern does not name gets the whole path.

use std::collections::BTreeSet;
use std::path::Path;

use regex::Regex;

use super::Combination;
use crate::tasks::file::error::SourceError;
use crate::tasks::freshness::{FileSet, PatternError};

/// A combination for each distinct set of values that the files have for these `names`, in
/// alphabetical order.
pub(super) fn combinations(
    patterns: &[String],
    names: &[String],
) -> Result<Vec<Combination>, SourceError> {
    let problem = |text: String| SourceError::Files { patterns: patterns.join(", "), text };
    let set = file_set(patterns, names).map_err(|error| problem(error.to_string()))?;
    let paths = set.try_files(Path::new("")).map_err(|error| problem(error.to_string()))?;
    let including = patterns.iter().filter(|pattern| !pattern.starts_with('!'));
    let matchers = including.map(|pattern| Matcher::of(pattern, names));
    let matchers: Vec<_> = matchers.collect::<Result<_, _>>().map_err(|_| {
        problem("the pattern cannot be used here; write one such as \"in/{name}.csv\"".into())
    })?;
    let mut found = BTreeSet::new();
    for path in &paths {
        let not_text = || problem(format!("the name of {} is not UTF-8", path.display()));
        let path = path.to_str().ok_or_else(not_text)?;
        found.extend(matchers.iter().find_map(|matcher| matcher.values(path, names.len())));
    }
    if found.is_empty() {
        return Err(problem(format!(
            "no file matches; the matrix takes {} from these names",
            names.join(", ")
        )));
    }
    let named = |values| Combination::of(names.iter().cloned().zip(values).collect());
    Ok(found.into_iter().map(named).collect())
}

/// The files that the patterns match with any values for these `names`.
pub(super) fn file_set(patterns: &[String], names: &[String]) -> Result<FileSet, PatternError> {
    let with_stars = |pattern: &String| {
        names.iter().fold(pattern.clone(), |text, name| text.replace(&format!("{{{name}}}"), "?*"))
    };
    FileSet::parse(patterns.iter().map(with_stars).collect())
}

/// A pattern as a regular expression. Its first group is the path, which may also be that of a
/// file's folder.
struct Matcher {
    regex: Regex,
    /// For each further group, the position of its variable among the names.
    variables: Vec<usize>,
}

impl Matcher {
    fn of(pattern: &str, names: &[String]) -> Result<Self, regex::Error> {
        let root = if pattern.starts_with('/') { "/" } else { "" };
        let mut parts = pattern.split('/').filter(|part| !["", "."].contains(part)).peekable();
        let (mut text, mut variables) = (root.to_owned(), Vec::new());
        while let Some(part) = parts.next() {
            let is_last = parts.peek().is_none();
            text += &match part {
                "**" if is_last => "(?:[^./][^/]*/)*[^./][^/]*".to_owned(),
                "**" => "(?:[^./][^/]*/)*".to_owned(),
                _ => translate(part, names, &mut variables) + if is_last { "" } else { "/" },
            };
        }
        Ok(Self { regex: Regex::new(&format!("(?s)^({text})(?:/.*)?$"))?, variables })
    }

    /// The values of `count` variables in `path`; `None` if it does not match. A variable that the
    /// pattern names twice must have the same value in both places.
    fn values(&self, path: &str, count: usize) -> Option<Vec<String>> {
        let groups = self.regex.captures(path)?;
        let value_of = |variable: usize| {
            let own = self.variables.iter().zip(2..).filter(|(it, _)| **it == variable);
            let mut values = own.filter_map(|(_, group)| groups.get(group)).map(|it| it.as_str());
            let first = values.next().unwrap_or(&groups[1]);
            values.all(|value| value == first).then(|| first.to_owned())
        };
        (0..count).map(value_of).collect()
    }
}

/// Translates one `part` of a path, and adds the `variables` that it names. As in a shell, a
/// wildcard at the start of a name does not match a dot, so files such as the `._a.fq` of macOS are
/// no samples.
fn translate(part: &str, names: &[String], variables: &mut Vec<usize>) -> String {
    let (mut text, mut rest, mut depth) = (String::new(), part, 0);
    while let Some(letter) = rest.chars().next() {
        let first = if rest.len() == part.len() { "[^./]" } else { "[^/]" };
        rest = &rest[letter.len_utf8()..];
        let enclosed = rest.split_once(if letter == '[' { ']' } else { '}' });
        let variable = enclosed.and_then(|(inner, _)| names.iter().position(|name| name == inner));
        text += &match (letter, enclosed, variable) {
            ('{', Some((_, after)), Some(variable)) => {
                rest = after;
                variables.push(variable);
                format!("({first}[^/]*)")
            }
            ('[', Some((set, after)), _) => {
                rest = after;
                let (not, set) = set.strip_prefix('!').map_or(("", set), |set| ("^", set));
                format!("[{not}{}]", regex::escape(set).replace(r"\-", "-"))
            }
            ('{', Some((inner, _)), _) if inner.contains(',') => {
                depth += 1;
                "(?:".to_owned()
            }
            (',', ..) if depth > 0 => "|".to_owned(),
            ('}', ..) if depth > 0 => {
                depth -= 1;
                ")".to_owned()
            }
            ('*', ..) => format!("(?:{first}[^/]*)?"),
            ('?', ..) => first.to_owned(),
            _ => regex::escape(letter.encode_utf8(&mut [0; 4])),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_get_their_parts_of_a_path() {
        let names = ["a".to_owned(), "b".to_owned()];
        for (pattern, path, expected) in [
            ("./in//{a}_{b}.fq", "in/x_y_1.fq", Some(["x_y", "1"])),
            ("in/{a}.{csv,tsv}", "in/x y.tsv", Some(["x y", "in/x y.tsv"])),
            ("/d/**/{b}/{a}_R[12].?q", "/d/e/f/g/x_R2.fq", Some(["x", "g"])),
            ("runs/{a}", "runs/x/deep/file", Some(["x", "runs/x"])),
            ("{a}/{a}.fq", "x/x.fq", Some(["x", "x/x.fq"])),
            ("{a}/{a}.fq", "x/y.fq", None),
            ("in/{a}.fq", "in/._x.fq", None),
            ("in/*.fq", "in/._x.fq", None),
            ("in/[!x]+(1).fq", "in/y+(1).fq", Some(["in/y+(1).fq"; 2])),
        ] {
            let found = Matcher::of(pattern, &names).unwrap().values(path, 2);
            assert_eq!(found, expected.map(|it| it.map(String::from).to_vec()), "{pattern} {path}");
        }
    }
}
