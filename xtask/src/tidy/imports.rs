//! Reads which paths of its own crate a Rust file uses.
//!
//! It sees every path that begins with `crate::` or `super::`, in a `use` or in code, outside of
//! comments and literals. It reads one file at a time, so it does not follow re-exports.

/// A path that a file uses, from the root of its crate.
#[derive(Debug)]
pub(super) struct Import<'a> {
    pub(super) line: usize,
    pub(super) path: Vec<&'a str>,
    /// Whether the import is in an item under `#[cfg(test)]`.
    pub(super) is_in_test: bool,
}

/// A Rust file as a module of its crate.
#[derive(Debug)]
pub(super) struct Module<'a> {
    /// The path from the root of the crate; empty for the root.
    pub(super) path: Vec<&'a str>,
    pub(super) imports: Vec<Import<'a>>,
    /// The modules that the file declares under `#[cfg(test)]`.
    pub(super) test_modules: Vec<Vec<&'a str>>,
}

impl<'a> Module<'a> {
    /// Reads the imports of a file; `None` if it is not a Rust file below the folder `sources`.
    pub(super) fn read(sources: &str, file: &'a str, text: &'a str) -> Option<Self> {
        let path = match file.strip_prefix(sources)?.strip_prefix('/')?.strip_suffix(".rs")? {
            "lib" | "main" => Vec::new(),
            name => name.split('/').collect(),
        };
        let mut module = Self { path, imports: Vec::new(), test_modules: Vec::new() };
        let (lines, tokens): (Vec<_>, Vec<_>) = tokens(text).into_iter().unzip();
        module.read_tokens(&tokens, &lines);
        Some(module)
    }

    fn read_tokens(&mut self, tokens: &[&'a str], lines: &[usize]) {
        // The inline modules around the current token, each with the position of its end.
        let mut inline: Vec<(&str, usize)> = Vec::new();
        let mut test_end = 0;
        for index in 0..tokens.len() {
            inline.retain(|(_, end)| index < *end);
            let here = || self.path.iter().copied().chain(inline.iter().map(|(name, _)| *name));
            let is_in_test = index < test_end;
            match &tokens[index..] {
                ["cfg", "(", "test", ..] | ["cfg", "(", "all", "(", "test", ..] => {
                    let item =
                        index + tokens[index..].iter().take_while(|t| **t != "]").count() + 1;
                    let item = item.min(tokens.len());
                    test_end = test_end.max(item + item_length(&tokens[item..]));
                }
                ["mod", name, "{", ..] => {
                    inline.push((name, index + item_length(&tokens[index..])))
                }
                ["mod", name, ";", ..] if is_in_test => {
                    self.test_modules.push(here().chain([*name]).collect());
                }
                // Match only the start of a path. Skip the second `super` of `super::super::a`, and
                // the visibility `pub(in crate::a)`.
                ["crate" | "super", "::", ..]
                    if !matches!(tokens[..index], [.., "(", "in"] | [.., "::"]) =>
                {
                    let mut paths = Vec::new();
                    read_paths(tokens, index, here().collect(), &mut paths);
                    let import = |(last, path)| Import { line: lines[last], path, is_in_test };
                    self.imports.extend(paths.into_iter().map(import));
                }
                _ => {}
            }
        }
    }
}

/// Returns the number of tokens in the item with which `tokens` begin.
fn item_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    let is_last = |token: &&str| {
        match *token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        depth < 0 || depth == 0 && matches!(*token, ";" | "}")
    };
    tokens.iter().position(is_last).map_or(tokens.len(), |last| last + 1)
}

/// Continues `path` with the tokens from `index` on, such as `a::{b, c::d}`. Adds each path that
/// results to `paths`, with the position of its last token, and returns the position after them
/// all.
fn read_paths<'a>(
    tokens: &[&'a str],
    mut index: usize,
    mut path: Vec<&'a str>,
    paths: &mut Vec<(usize, Vec<&'a str>)>,
) -> usize {
    match tokens[index] {
        "{" => {
            index += 1;
            while tokens.get(index).is_some_and(|token| *token != "}") {
                index = match tokens[index] {
                    "," => index + 1,
                    "as" => index + 2,
                    _ => read_paths(tokens, index, path.clone(), paths),
                };
            }
            return index + 1;
        }
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        // `<` is the beginning of a turbofish.
        "self" | "*" | "<" => {}
        name => path.push(name),
    }
    if let ["::", _, ..] = tokens[index + 1..] {
        return read_paths(tokens, index + 2, path, paths);
    }
    paths.push((index, path));
    index + 1
}

/// Splits source code into words, `::` and single punctuation characters, each with its line.
/// Leaves out comments and literals.
fn tokens(text: &str) -> Vec<(usize, &str)> {
    let mut rest = text;
    let mut line = 1;
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let skipped = comment_length(rest).or_else(|| literal_length(rest));
        let length = match skipped {
            Some(length) => length,
            None if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            None if rest.starts_with("::") => 2,
            None => first.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        if skipped.is_none() && !first.is_whitespace() {
            tokens.push((line, token));
        }
        line += token.matches('\n').count();
        rest = after;
    }
    tokens
}

/// Returns the length of the comment with which `text` begins.
fn comment_length(text: &str) -> Option<usize> {
    let end = match text.get(..2)? {
        "//" => "\n",
        "/*" => "*/",
        _ => return None,
    };
    Some(text.find(end).map_or(text.len(), |index| index + end.len()))
}

/// Returns the length of the string or character with which `text` begins.
fn literal_length(text: &str) -> Option<usize> {
    if let Some(raw) = ["r", "br", "cr"].iter().find_map(|prefix| text.strip_prefix(prefix)) {
        let hashes = &raw[..raw.len() - raw.trim_start_matches('#').len()];
        let content = raw[hashes.len()..].strip_prefix('"')?;
        let (_, after) = content.split_once(&format!("\"{hashes}"))?;
        return Some(text.len() - after.len());
    }
    let mut characters = text.chars();
    let quote = characters.next().filter(|c| matches!(c, '"' | '\''))?;
    let is_lifetime =
        quote == '\'' && !text.starts_with("'\\") && text.chars().nth(2) != Some('\'');
    if is_lifetime {
        return None;
    }
    loop {
        match characters.next()? {
            '\\' => drop(characters.next()),
            c if c == quote => return Some(text.len() - characters.as_str().len()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts the imports of the module `a::b`, each as its line and path, with a `?` if only
    /// tests have it.
    #[track_caller]
    fn assert_imports(text: &str, expected: &[&str]) {
        let module = Module::read("src", "src/a/b.rs", text).unwrap();
        let show = |Import { line, path, is_in_test }: &Import| {
            format!("{line} {}{}", path.join("::"), if *is_in_test { "?" } else { "" })
        };
        assert_eq!(module.imports.iter().map(show).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn groups_are_expanded_over_several_lines() {
        assert_imports(
            "use crate::{\n    c::{self, D as E},\n    f::*,\n};\nuse std::fmt;",
            &["2 c", "2 c::D", "3 f"],
        );
    }

    #[test]
    fn super_starts_from_the_module_around_it() {
        assert_imports("use super::c;\nuse super::super::d::E;", &["1 a::c", "2 d::E"]);
        assert_imports("mod c { use super::D; }\nuse super::E;", &["1 a::b::D", "2 a::E"]);
    }

    #[test]
    fn paths_in_code_count_and_visibilities_do_not() {
        assert_imports("pub(in crate::a) fn f() { crate::c::d::<u8>(1) }", &["1 c::d"]);
        assert_imports("pub(super) fn f() { for _ in crate::c::ALL {} }", &["1 c::ALL"]);
    }

    #[test]
    fn comments_and_literals_hide_paths_and_nothing_after_them() {
        for hiding in [
            "/* crate::x */",
            r#""crate::x \" // ""#,
            r##"br#"" crate::x \"#"##,
            r#"['"', '\'', 'é', '\u{22}']"#,
            "&'a str",
        ] {
            assert_imports(&format!("{hiding} crate::c; // crate::x"), &["1 c"]);
        }
        assert_imports("\"one\ntwo\" crate::c", &["2 c"]);
    }

    #[test]
    fn cfg_test_covers_exactly_one_item() {
        assert_imports("#[cfg(test)]\nuse crate::c;\nuse crate::d;", &["2 c?", "3 d"]);
        assert_imports(
            "#[cfg(test)]\nmod t { fn f() {} use crate::c; }\nuse crate::d;",
            &["2 c?", "3 d"],
        );
        assert_imports("#[cfg(not(test))]\nuse crate::c;", &["2 c"]);
        let text = "#[cfg(all(test, loom))]\npub(crate) mod model;\nmod c;";
        assert_eq!(Module::read("src", "src/lib.rs", text).unwrap().test_modules, [["model"]]);
    }
}
