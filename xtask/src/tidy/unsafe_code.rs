//! The page on unsafe code lists each module that has some, and each proof that a comment names
//! exists.

use super::Finding;
use super::manifests::member_folder;
use super::tree::Tree;

const PAGE: &str = "docs/design/unsafe.md";
const PROPERTIES: &str = "xtask/verify/proofs/properties.rs";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let page = tree.text(PAGE).unwrap_or_default();
    let properties = tree.text(PROPERTIES).unwrap_or_default();
    let mut findings = Vec::new();
    for (path, text) in tree.texts() {
        let Some((name, file)) = library_source(path) else { continue };
        if has_unsafe(text) && !is_listed(page, name, file) {
            let remedy = format!("add it to the table in {PAGE}");
            findings.push(Finding::new(path, "nothing says what covers this unsafe code", remedy));
        }
        for proof in proofs_named_in(text).filter(|it| !properties.contains(&format!("fn {it}("))) {
            let remedy = format!("name a property of {PROPERTIES}");
            findings.push(Finding::new(path, format!("there is no proof `{proof}`"), remedy));
        }
    }
    findings
}

/// Whether the code before the file's loom model uses `unsafe`. A module can inherit the permission
/// from its parent.
fn has_unsafe(text: &str) -> bool {
    let code = text.lines().take_while(|line| !line.starts_with("mod model {"));
    let mut code = code.filter(|line| !line.trim_start().starts_with("//"));
    code.any(|line| {
        ["{", "fn ", "impl", "extern"].iter().any(|it| line.contains(&format!("unsafe {it}")))
    })
}

/// The crate's name without `tripod-`, and the path below its `src`; `None` for tests and other
/// files.
fn library_source(path: &str) -> Option<(&str, &str)> {
    let is_test = path.ends_with("/tests.rs") || path.ends_with("/model.rs");
    let folder = member_folder(path).filter(|folder| *folder != "xtask" && !is_test)?;
    Some((folder.rsplit(['/', '-']).next()?, path[folder.len()..].strip_prefix("/src/")?))
}

/// Whether a row of the crate names the file, or a folder that contains it.
fn is_listed(page: &str, name: &str, file: &str) -> bool {
    let rows = page.lines().filter(|row| row.starts_with(&format!("| {name} |")));
    let mut phrases = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    phrases.any(|it| it == file || (it.ends_with('/') && file.starts_with(it)))
}

fn proofs_named_in(text: &str) -> impl Iterator<Item = &str> {
    text.split("proof `").skip(1).filter_map(|rest| Some(rest.split_once('`')?.0))
}

#[cfg(test)]
mod tests {
    use super::super::assert_places;
    use super::*;

    #[test]
    fn a_module_that_the_table_lacks_is_found() {
        let page = (PAGE, "| os | `a.rs`, `b/` | calls |\n| web | `c.rs` | calls |");
        let files =
            ["a.rs", "b/d.rs", "c.rs", "e/tests.rs"].map(|it| format!("support/os/src/{it}"));
        let [a, b, c, e] = files.each_ref().map(|path| (path.as_str(), "let x = unsafe { *p };"));
        assert_places(check, &[page, a, b, c, e], &[c.0]);
    }

    #[test]
    fn a_proof_that_does_not_exist_is_found() {
        let source = ("support/os/src/a.rs", "// SAFETY: it fits (proof `fits`).");
        assert_places(check, &[source, (PROPERTIES, "fn fits(")], &[]);
        assert_places(check, &[source, (PROPERTIES, "fn fits_well(")], &[source.0]);
    }
}
