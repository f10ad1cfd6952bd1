//! The wildcards `*`, `?` and `[...]` in the names of `--return`.
//!
//! A name may contain such characters by accident, from the command's argument, as in `scan[1]-*.png`. So a name is
//! first taken literally. If no such file exists, `*` and `?` are wildcards. Only if that matches nothing are brackets
//! a wildcard too.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern};

/// As in the shell, a wildcard does not match the dot of a hidden file.
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

#[derive(Debug, Clone, Copy)]
enum Brackets {
    Text,
    Wildcard,
}

/// The names below `root` that `asked` stands for. If no file matches, that is `asked` itself.
pub(crate) fn expand(root: &Path, asked: &Path) -> Vec<PathBuf> {
    let is_pattern = has_wildcard(asked.as_os_str()) && !root.join(asked).exists();
    let readings = [Brackets::Text, Brackets::Wildcard].into_iter().filter(|_| is_pattern);
    let mut found = readings.map(|brackets| find(root, asked, brackets));
    found.find(|names| !names.is_empty()).unwrap_or_else(|| vec![asked.to_owned()])
}

fn find(root: &Path, asked: &Path, brackets: Brackets) -> Vec<PathBuf> {
    let mut found = vec![OsString::new()];
    // `Path::components` would drop the mark `/./`.
    for (index, part) in asked.as_os_str().as_bytes().split(|byte| *byte == b'/').enumerate() {
        let part = OsStr::from_bytes(part);
        let children = |mut parent: OsString| {
            parent.push(if index == 0 { "" } else { "/" });
            let names = if has_wildcard(part) {
                let entries = Path::new(".").join(root).join(&parent).read_dir();
                let names = entries.into_iter().flatten().flatten().map(|entry| entry.file_name());
                names.filter(|name| !super::is_own(name) && matches(part, name, brackets)).collect()
            } else {
                vec![part.to_owned()]
            };
            names.into_iter().map(move |name| [&*parent, &*name].join(OsStr::new("")))
        };
        found = found.into_iter().flat_map(children).collect();
    }
    found.sort();
    found.into_iter().map(PathBuf::from).filter(|name| root.join(name).exists()).collect()
}

/// Whether `name` is a file that `asked` may stand for, or is below such a directory.
pub(crate) fn covers(asked: &Path, name: &Path) -> bool {
    let is_part = |part: &Component<'_>| *part != Component::CurDir;
    let mut parts = name.components().filter(is_part);
    let is_covered = |wanted: Component<'_>| match parts.next() {
        Some(part) if part == wanted => true,
        Some(Component::Normal(part)) => [Brackets::Text, Brackets::Wildcard]
            .into_iter()
            .any(|brackets| matches(wanted.as_os_str(), part, brackets)),
        _ => false,
    };
    asked.components().filter(is_part).all(is_covered)
        && parts.all(|part| matches!(part, Component::Normal(_)))
}

fn has_wildcard(text: &OsStr) -> bool {
    text.as_bytes().iter().any(|byte| b"*?[".contains(byte))
}

fn matches(part: &OsStr, name: &OsStr, brackets: Brackets) -> bool {
    let mut text = part.to_string_lossy().into_owned();
    if let Brackets::Text = brackets {
        text = text.replace('[', "[[]");
    }
    while text.contains("**") {
        text = text.replace("**", "*");
    }
    Pattern::new(&text).is_ok_and(|pattern| pattern.matches_with(&name.to_string_lossy(), OPTIONS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_itself_before_it_is_a_pattern() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("d1")).unwrap();
        for name in ["a1.png", "a2.png", "a[1].png", "a[1]-x.png", ".a.png", "d1/f", "why?", "whys"]
        {
            std::fs::write(root.path().join(name), "").unwrap();
        }
        for (asked, expected) in [
            ("a?.png", "a1.png a2.png"),
            ("a[12].png", "a1.png a2.png"),
            ("a[1].png", "a[1].png"),
            ("a[1]-*", "a[1]-x.png"),
            ("why?", "why?"),
            ("*a.png", "*a.png"),
            ("d*/./*", "d1/./f"),
        ] {
            let found = expand(root.path(), asked.as_ref());
            assert!(found.iter().all(|name| covers(asked.as_ref(), name)), "{asked}");
            assert_eq!(
                Vec::from_iter(found.iter().map(|it| it.to_str().unwrap())).join(" "),
                expected
            );
        }
    }

    #[test]
    fn no_wildcard_covers_a_name_outside_the_directory() {
        for (asked, name) in [
            ("*", ".."),
            (".*", ".."),
            ("*/x", "../x"),
            ("*/etc", "/etc"),
            ("*", "a/../.."),
            ("*", ".bashrc"),
        ] {
            assert!(!covers(asked.as_ref(), name.as_ref()), "{asked} {name}");
        }
    }
}
