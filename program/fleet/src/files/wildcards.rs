//! The wildcards `*`, `**`, `?` and `[...]` in the names of `--return`.
//!
//! A name may contain such characters by accident, from the command's argument, as in
//! `scan[1]-*.png`. So a name is first taken literally. If no such file exists, `*` and `?` are
//! wildcards. Only if that matches nothing are brackets a wildcard too.

use std::ffi::{OsStr, OsString};
use std::fs::DirEntry;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern};

/// As in the shell, a wildcard does not match the dot of a hidden file.
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// Stands for any number of directories.
const DEEP: &str = "**";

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
        let children = |parent: OsString| {
            let is_top = index == 0 || (parent.is_empty() && asked.is_relative());
            let below = |name: &OsStr| {
                if is_top { name.to_owned() } else { [&*parent, name].join(OsStr::new("/")) }
            };
            if part == DEEP {
                let mut folders = vec![parent.clone()];
                add_folders(root, &parent, &mut folders);
                folders
            } else if has_wildcard(part) {
                let names = entries(root, &below("".as_ref())).map(|entry| entry.file_name());
                names
                    .filter(|name| matches(part, name, brackets))
                    .map(|name| below(&name))
                    .collect()
            } else {
                vec![below(part)]
            }
        };
        found = found.into_iter().flat_map(children).collect();
    }
    found.sort();
    found.dedup();
    // A name that ends with `**` has found the root itself, which is empty text.
    found.iter_mut().filter(|name| name.is_empty()).for_each(|name| name.push("."));
    found.into_iter().map(PathBuf::from).filter(|name| root.join(name).exists()).collect()
}

/// Whether `name` is a file that `asked` may stand for, or is below such a directory.
pub(crate) fn covers(asked: &Path, name: &Path) -> bool {
    let [asked, name] = [asked, name]
        .map(|path| Vec::from_iter(path.components().filter(|part| *part != Component::CurDir)));
    let is_below =
        |parts: &[Component<'_>]| parts.iter().all(|part| matches!(part, Component::Normal(_)));
    // The numbers of leading parts of the name that the parts of `asked` have covered so far.
    let mut covered = vec![0];
    for wanted in asked {
        let fits = |part: &Component<'_>| {
            let is_match = |brackets| matches(wanted.as_os_str(), part.as_os_str(), brackets);
            *part == wanted
                || (is_below(&[*part])
                    && (is_match(Brackets::Text) || is_match(Brackets::Wildcard)))
        };
        covered = match covered.first() {
            Some(&first) if wanted.as_os_str() == DEEP => (first
                ..=first + name[first..].iter().take_while(|part| fits(part)).count())
                .collect(),
            _ => covered
                .into_iter()
                .filter(|count| name.get(*count).is_some_and(fits))
                .map(|count| count + 1)
                .collect(),
        };
    }
    covered.into_iter().any(|count| is_below(&name[count..]))
}

/// The entries of a `folder` below `root`, without Tripod's own files.
fn entries(root: &Path, folder: &OsStr) -> impl Iterator<Item = DirEntry> + use<> {
    let all = Path::new(".").join(root).join(folder).read_dir().into_iter().flatten().flatten();
    all.filter(|entry| !super::is_own(&entry.file_name()))
}

/// Adds all directories below `parent`. As in the shell, hidden directories and links are left out.
fn add_folders(root: &Path, parent: &OsStr, folders: &mut Vec<OsString>) {
    for entry in
        entries(root, parent).filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
    {
        if !entry.file_name().as_bytes().starts_with(b".") {
            let folder = Path::new(parent).join(entry.file_name()).into_os_string();
            add_folders(root, &folder, folders);
            folders.push(folder);
        }
    }
}

pub(crate) fn has_wildcard(text: &OsStr) -> bool {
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
        std::fs::create_dir_all(root.path().join("d1/x/y")).unwrap();
        for name in [
            "a1.png",
            "a2.png",
            "a[1].png",
            "a[1]-x.png",
            ".a.png",
            "d1/f",
            "d1/x/y/f",
            "f",
            "why?",
            "whys",
        ] {
            std::fs::write(root.path().join(name), "").unwrap();
        }
        for (asked, expected) in [
            ("a?.png", "a1.png a2.png"),
            ("a[12].png", "a1.png a2.png"),
            ("a[1].png", "a[1].png"),
            ("a[1]-*", "a[1]-x.png"),
            ("why?", "why?"),
            ("*a.png", "*a.png"),
            ("d*/./f*", "d1/./f"),
            ("d1/**/f", "d1/f d1/x/y/f"),
            ("**/f", "d1/f d1/x/y/f f"),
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
            ("**/x", "a/../../x"),
            ("*/etc", "/etc"),
            ("*", "a/../.."),
            ("*", ".bashrc"),
        ] {
            assert!(!covers(asked.as_ref(), name.as_ref()), "{asked} {name}");
        }
    }
}
