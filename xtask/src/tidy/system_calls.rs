//! Only `tripod-os` makes system calls, so that a port to another operating system changes a single
//! crate.

use super::Finding;
use super::manifests::member_folder;
use super::tree::Tree;

const OS: &str = "tripod-os";
const SIGNS: [&str; 4] = ["libc::", "rustix::", "\"/proc", "\"/sys"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let is_checked = |file: &str| {
        let folder = member_folder(file).filter(|it| !["support/os", "xtask"].contains(it));
        folder.is_some_and(|folder| file[folder.len()..].starts_with("/src/"))
            && file.ends_with(".rs")
            && !file.ends_with("/tests.rs")
    };
    let mut findings = Vec::new();
    for (file, text) in tree.texts().filter(|(file, _)| is_checked(file)) {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let is_code = |(_, line): &(usize, &str)| !line.trim_start().starts_with("//");
        for (number, line) in (1..).zip(code.lines()).filter(is_code) {
            if let Some(sign) = SIGNS.iter().find(|sign| line.contains(**sign)) {
                findings.push(Finding::new(
                    format!("{file}:{number}"),
                    format!("`{}` is used outside `{OS}`", sign.trim_matches(['"', ':'])),
                    format!("call a function of `{OS}` that is named for its purpose"),
                ));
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
    fn only_the_crate_for_the_system_and_tests_may_call_it() {
        let text = "use libc::SIGINT;\nlet a = 1;\nread(\"/proc/self\");\n#[cfg(test)]\nmod tests {\nuse rustix::fs;";
        let files = [("crates/tripod-memory/src/a.rs", text), ("support/os/src/a.rs", text)];
        assert_places(
            check,
            &files,
            &["crates/tripod-memory/src/a.rs:1", "crates/tripod-memory/src/a.rs:3"],
        );
    }
}
