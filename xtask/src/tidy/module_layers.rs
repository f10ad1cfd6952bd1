//! Modules of the scheduler, the memory manager and the machine's rules import only what is below
//! them.
//!
//! This keeps state machines free of locks, clocks and tokio. It lets the memory's engine use only
//! buffers and errors of the API. It also lets the code that decodes a collector's frames run in a
//! browser.

use super::Finding;
use super::imports::{Import, Module};
use super::tree::Tree;

const SCHEDULER: &str = "crates/tripod-scheduler/src";
const MEMORY: &str = "crates/tripod-memory/src";

/// A top-level module, and what it may import of its crate besides itself. Modules that are not
/// here may import everything.
type Layer = (&'static str, &'static [&'static str]);

const LAYERS: [(&str, &[Layer]); 3] = [
    (
        "program/machine/src",
        &[
            ("resources", &[]),
            ("tuning", &[]),
            ("estimates", &["tuning"]),
            ("rules", &["estimates", "resources", "tuning"]),
        ],
    ),
    (
        SCHEDULER,
        &[
            ("queue", &[]),
            ("heap", &["queue::TaskId"]),
            ("reports", &["queue", "adaptive"]),
            ("admission", &["queue", "heap", "reports", "sync"]),
            ("engine", &["queue", "heap", "reports", "admission", "adaptive", "sync"]),
        ],
    ),
    (
        MEMORY,
        &[
            ("sync", &[]),
            ("sys", &[]),
            ("accounting", &["sys"]),
            ("cache", &["accounting", "sync", "sys"]),
            ("pressure", &["sync"]),
            (
                "engine",
                &[
                    "accounting",
                    "cache",
                    "pressure",
                    "sync",
                    "sys",
                    "api::budget::BudgetError",
                    "api::buffer::AcquireError",
                    "api::buffer::Buffer",
                    "api::reserve::ReserveError",
                ],
            ),
            ("api", &["accounting", "cache", "engine", "pressure", "sync", "sys"]),
        ],
    ),
];

/// Tests that drive the engine through the API.
const EXEMPT: [&str; 4] = [
    "crates/tripod-memory/src/engine/header/tests.rs",
    "crates/tripod-memory/src/engine/local/tests.rs",
    "crates/tripod-memory/src/engine/model.rs",
    "crates/tripod-memory/src/engine/tests.rs",
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let files = tree.texts().filter(|(file, _)| !EXEMPT.contains(file));
    let findings = files.filter_map(|(file, text)| {
        let (sources, layers) = LAYERS.iter().find(|(sources, _)| file.starts_with(sources))?;
        let module = Module::read(sources, file, text)?;
        let layer = layers.iter().find(|(name, _)| module.path.first() == Some(name))?;
        let mut findings = check_file(file, &module.imports, layer);
        if *sources == SCHEDULER {
            findings.extend(check_engine(file, &module));
        }
        Some(findings)
    });
    findings.flatten().collect()
}

/// The layer of a module of the scheduler's engine. The parts of the engine are below `shared`, and
/// the loops that run the engine are above `shared`.
fn engine_layer(path: &[&str]) -> Option<u8> {
    match path {
        // Tests and their fixture drive the parts through the whole engine.
        [.., "tests" | "model" | "fixture"] => Some(3),
        ["engine", "driver" | "alarm" | "patrol", ..] => Some(2),
        ["engine", "shared", ..] => Some(1),
        ["engine", _, ..] => Some(0),
        _ => None,
    }
}

fn check_engine(file: &str, module: &Module) -> Vec<Finding> {
    let Some(own) = engine_layer(&module.path) else { return Vec::new() };
    // The waker of a task can reach the scheduler only through the task's cell, so `cell` may
    // import `shared`.
    let highest = if module.path.starts_with(&["engine", "cell"]) { own.max(1) } else { own };
    let upward = module.imports.iter().filter(|it| engine_layer(&it.path) > Some(highest));
    let findings = upward.map(|Import { line, path, .. }| {
        let problem = format!("`crate::{}` is in a higher layer of the engine", path.join("::"));
        let remedy = "pass in a value or a job; `engine.rs` describes the layers";
        Finding::new(format!("{file}:{line}"), problem, remedy)
    });
    findings.collect()
}

fn check_file(file: &str, imports: &[Import], (module, below): &Layer) -> Vec<Finding> {
    let is_allowed = |import: &Import| {
        let mut allowed = below.iter().chain([module]);
        allowed.any(|allowed| import.path.starts_with(&allowed.split("::").collect::<Vec<_>>()))
    };
    imports
        .iter()
        .filter(|import| !is_allowed(import))
        .map(|Import { line, path, .. }| {
            let path = path.join("::");
            let problem = format!("`{module}` uses `crate::{path}`, which is not below it");
            let remedy = match below {
                [] => format!("pass it in as a value, or move it into `{module}`"),
                some => format!("`{module}` may import: {}", some.join(", ")),
            };
            Finding::new(format!("{file}:{line}"), problem, remedy)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::assert_places;
    use super::*;

    #[track_caller]
    fn assert_lines(file: &str, text: &str, lines: &[usize]) {
        assert_lines_of(SCHEDULER, file, text, lines);
    }

    #[track_caller]
    fn assert_lines_of(folder: &str, file: &str, text: &str, lines: &[usize]) {
        let path = format!("{folder}/{file}");
        let places: Vec<String> = lines.iter().map(|line| format!("{path}:{line}")).collect();
        let places: Vec<&str> = places.iter().map(String::as_str).collect();
        assert_places(check, &[(&path, text)], &places);
    }

    #[test]
    fn the_state_machine_imports_only_itself() {
        let text = "use crate::queue::TaskId;\nuse crate::engine::clock::Clock;\nuse std::fmt;\n";
        assert_lines("queue.rs", text, &[2]);
        assert_lines("queue/gate/tests.rs", text, &[2]);
        assert_lines(
            "queue/a.rs",
            "let a = b(crate::sync::lock(c));\nuse crate::{engine};",
            &[1, 2],
        );
        assert_lines("queue/a.rs", "use crate::queue_like::A;", &[1]);
        assert_lines("queue/a.rs", "use super::A;\nuse super::super::engine::B;", &[2]);
    }

    #[test]
    fn the_engine_imports_reports_and_nothing_of_the_api() {
        let text = "use crate::reports::error::TaskError;\nuse crate::api::handle::TaskHandle;";
        assert_lines("engine/cell.rs", text, &[2]);
    }

    #[test]
    fn within_the_engine_only_the_cell_imports_upward() {
        let text = "use crate::engine::shared::Shared;\nuse crate::engine::driver::Driver;";
        assert_lines("engine/watchdog.rs", text, &[1, 2]);
        assert_lines("engine/cell/new_task.rs", text, &[2]);
        assert_lines("engine/shared/run.rs", text, &[2]);
        assert_lines("engine/alarm.rs", text, &[]);
        assert_lines("engine/run_queue/model.rs", text, &[]);
        assert_lines("admission/requester.rs", text, &[1, 2]);
    }

    #[test]
    fn the_memory_engine_keeps_buffers_and_returns_errors_of_the_api() {
        let text = "use crate::api::buffer::Buffer;\nuse crate::api::budget::Budget;";
        assert_lines_of(MEMORY, "engine/housekeeping/leases.rs", text, &[2]);
        assert_lines_of(MEMORY, "cache.rs", text, &[1, 2]);
        assert_lines_of(MEMORY, "engine/tests.rs", text, &[]);
        assert_lines_of(MEMORY, "sealed/pool.rs", text, &[]);
    }

    #[test]
    fn links_in_comments_and_the_layers_above_are_free() {
        assert_lines("queue/a.rs", "/// See [`Task`](crate::Task).\n    // crate::engine\n", &[]);
        assert_lines("api/task.rs", "use crate::engine::shared::Shared;", &[]);
        assert_lines("queued.rs", "use crate::engine::shared::Shared;", &[]);
    }
}
