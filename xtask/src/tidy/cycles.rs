//! No import cycle crosses a folder, in the crates of the program.
//!
//! Modules with the same parent are siblings. One sibling imports another if any file of it uses
//! anything inside the other. Siblings that are single files may import each other, but a folder is
//! part of no cycle, so that it can be read without the code that uses it. A module may use the
//! items of its ancestors, and tests may use everything. In the runner, not even single files form
//! a cycle.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Finding;
use super::imports::Module;
use super::manifests::member_folder;
use super::tree::Tree;

/// The crates outside `program/` that are checked too.
const OTHERS: [&str; 4] =
    ["crates/tripod-cli", "crates/tripod-client", "support/os", "support/text"];

/// The crate in which no two siblings import each other.
const WITHOUT_CYCLES: &str = "program/runner/src";

/// The path of a module from the root of its crate.
type Path<'a> = &'a [&'a str];

/// For each module the siblings that it imports, each with the file and line of the first such
/// import.
type Graph<'a> = BTreeMap<Path<'a>, BTreeMap<Path<'a>, String>>;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let folders = BTreeSet::from_iter(tree.paths().filter_map(member_folder));
    let checked =
        folders.into_iter().filter(|it| it.starts_with("program/") || OTHERS.contains(it));
    checked.flat_map(|folder| check_crate(tree, &format!("{folder}/src"))).collect()
}

fn check_crate(tree: &Tree, sources: &str) -> Vec<Finding> {
    let read = |(file, text)| Some((file, Module::read(sources, file, text)?));
    let mut modules: Vec<_> = tree.texts().filter_map(read).collect();
    let tests: Vec<_> =
        modules.iter().flat_map(|(_, module)| module.test_modules.clone()).collect();
    modules.retain(|(_, module)| !tests.iter().any(|test| module.path.starts_with(test)));

    let graph = graph(&modules);
    let folders = modules.iter().filter_map(|(_, module)| Some(module.path.split_last()?.1));
    let files = graph.keys().copied().filter(|_| sources == WITHOUT_CYCLES);
    let starts: BTreeSet<Path> = folders.chain(files).collect();
    let mut reported = BTreeSet::new();
    starts
        .into_iter()
        .filter_map(|start| shortest_cycle(&graph, start))
        .filter(|cycle| reported.insert(cycle.iter().copied().collect::<BTreeSet<_>>()))
        .map(|cycle| finding(&graph, &cycle))
        .collect()
}

fn graph<'a>(modules: &'a [(&str, Module)]) -> Graph<'a> {
    let mut graph = Graph::new();
    for (file, module) in modules {
        for import in module.imports.iter().filter(|import| !import.is_in_test) {
            // At the first level where the two paths differ, they name siblings. If they do not
            // differ, the import is an item of an ancestor, which cannot be part of a cycle.
            if let Some(level) = module.path.iter().zip(&import.path).position(|(a, b)| a != b) {
                let imported = graph.entry(&module.path[..=level]).or_default();
                let place = || format!("{file}:{}", import.line);
                imported.entry(&import.path[..=level]).or_insert_with(place);
            }
        }
    }
    graph
}

/// Returns the modules on the shortest way from `start` back to it, with `start` at both ends.
fn shortest_cycle<'a>(graph: &Graph<'a>, start: Path<'a>) -> Option<Vec<Path<'a>>> {
    let mut seen = BTreeSet::new();
    let mut ways = VecDeque::from([vec![start]]);
    while let Some(way) = ways.pop_front() {
        let Some(imported) = graph.get(way.last()?) else { continue };
        for next in imported.keys().copied().filter(|next| seen.insert(*next)) {
            let longer = [&way[..], &[next]].concat();
            if next == start {
                return Some(longer);
            }
            ways.push_back(longer);
        }
    }
    None
}

fn finding(graph: &Graph, cycle: &[Path]) -> Finding {
    let step = |pair: &[Path]| {
        let from = pair[0];
        let to = pair[1];
        format!("\n    `{}` imports `{}` at {}", from.join("::"), to.join("::"), graph[from][to])
    };
    let steps: String = cycle.windows(2).map(step).collect();
    Finding::new(
        &graph[cycle[0]][cycle[1]],
        format!("an import cycle crosses the folder `{}`:{steps}", cycle[0].join("/")),
        "move what both need into a module below them, or pass it in as a value",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the findings in a crate with these files, without the crate's folder.
    fn findings(files: &[(&str, &str)]) -> Vec<String> {
        const SOURCES: &str = "support/os/src/";
        let paths: Vec<_> = files.iter().map(|(file, _)| format!("{SOURCES}{file}")).collect();
        let files: Vec<_> = paths.iter().zip(files).map(|(path, file)| (&**path, file.1)).collect();
        let findings = check(&Tree::of(&files));
        findings.iter().map(|finding| finding.problem.replace(SOURCES, "")).collect()
    }

    #[test]
    fn a_cycle_through_a_folder_is_named_with_every_import() {
        let files = [
            ("a/deep/x.rs", "\nuse crate::{b::B, d};"),
            ("a/deep.rs", ""),
            ("b.rs", "use super::c::C;"),
            ("c.rs", "fn f() { crate::a::deep::x::f() }"),
            ("d.rs", ""),
        ];
        let expected = "an import cycle crosses the folder `a`:
    `a` imports `b` at a/deep/x.rs:2
    `b` imports `c` at b.rs:1
    `c` imports `a` at c.rs:1";
        assert_eq!(findings(&files), [expected]);
        assert!(findings(&files[..3]).is_empty());
    }

    #[test]
    fn a_cycle_of_two_folders_is_found_once_at_any_level() {
        let files = [("p/a/x.rs", "use super::super::b::y;"), ("p/b/y.rs", "use crate::p::a::x;")];
        assert_eq!(findings(&files).len(), 1);
    }

    #[test]
    fn single_files_may_import_each_other_even_with_a_file_of_tests() {
        let files = [
            ("a.rs", "use crate::b::B;\n#[cfg(test)]\nmod tests;"),
            ("a/tests.rs", ""),
            ("b.rs", "use crate::a::A;"),
        ];
        assert!(findings(&files).is_empty());
    }

    #[test]
    fn a_child_may_use_its_ancestors_and_tests_may_use_everything() {
        let files = [
            ("lib.rs", "use crate::a::x::X;"),
            ("a.rs", "use crate::a::x::X;\n#[cfg(test)]\nmod tests;"),
            ("a/x.rs", "use super::A;\nuse crate::Root;\n#[cfg(test)]\nuse crate::b::B;"),
            ("a/tests/more.rs", "use crate::b::B;"),
            ("b.rs", "use crate::a::A;"),
        ];
        assert!(findings(&files).is_empty());
    }

    #[test]
    fn the_files_of_the_runner_form_no_cycle() {
        let count = |sources: &str| {
            let [a, b] = ["a", "b"].map(|name| format!("{sources}/{name}.rs"));
            check(&Tree::of(&[(&a, "use crate::b::B;"), (&b, "use crate::a::A;")])).len()
        };
        assert_eq!([WITHOUT_CYCLES, "program/batch/src"].map(count), [1, 0]);
    }
}
