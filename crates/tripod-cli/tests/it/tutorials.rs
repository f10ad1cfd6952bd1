//! Follows the tutorials in `docs/tutorial`, and compares the output that they show with the real
//! output.
//!
//! In a `console` block, a line that begins with `$ ` is a command, and the lines below it are its
//! output.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use tripod_testing::{is_installed, skip};

use crate::browser::Browser;
use crate::harness::server::Server;
use crate::harness::{TestDir, within_deadline};

const COMMANDS: &str = include_str!("../../../../docs/tutorial/commands.md");
const LIBRARY: &str = include_str!("../../../../docs/tutorial/library.md");
const SERVICE: &str = include_str!("../../../tripod/examples/overload.rs");

/// Patterns for the times and sizes that differ between runs, each with its replacement.
const MASKS: &[(&str, &str)] = &[
    (r"\b\d+(\.\d+)? m?s\b", "[TIME]"),
    (r"\b\d+(\.\d+)? ([KMG]iB|B|bytes)\b", "[SIZE]"),
    // A peak is left out if the commands have ended before they were measured.
    (r"peak memory \[SIZE\] of", "memory budget"),
    (r"(It took \[TIME\]) and \[SIZE\]", "$1"),
    // On a busy machine, a start can take over 100 ms. `why` then lists that time beside the wait
    // for memory.
    (r"\[TIME\] for (one of the 3 jobs|results to be written)(, )?", ""),
    (r"\[TIME\] for other commands of the machine, or a resource(, )?", ""),
    (r"for memory, \.", "for memory."),
    (r"It waited \.\n", ""),
    (r"; delayed \[TIME\] by low system memory", ""),
];

/// A command of a tutorial, and the output that the page shows for it.
struct Step {
    command: String,
    output: String,
}

fn steps(page: &str) -> Vec<Step> {
    let blocks = page.split("\n```").filter_map(|block| block.strip_prefix("console\n"));
    let mut steps: Vec<Step> = Vec::new();
    for line in blocks.flat_map(str::lines) {
        match line.strip_prefix("$ ") {
            Some(command) => steps.push(Step { command: command.into(), output: String::new() }),
            None => steps.last_mut().unwrap().output += &format!("{line}\n"),
        }
    }
    steps
}

fn masked(text: &str) -> String {
    MASKS.iter().fold(text.to_owned(), |text, (pattern, replacement)| {
        let regex = regex::bytes::RegexBuilder::new(pattern).unicode(false).build().unwrap();
        String::from_utf8_lossy(&regex.replace_all(text.as_bytes(), replacement.as_bytes())).into()
    })
}

/// Runs the commands in one bash, and checks the output of each.
fn follow(dir: &TestDir, steps: &[Step]) {
    let output_path = |index: usize| dir.home().join(format!("step-{index}"));
    let mut script = String::new();
    for (index, step) in steps.iter().enumerate() {
        // With a pipe instead of a file, the test would have to wait for commands in the
        // background.
        script += &format!("{{ {}; }} > '{}' 2>&1\n", step.command, output_path(index).display());
    }
    let programs = Path::new(env!("CARGO_BIN_EXE_tripod")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let mut bash = dir.program("bash");
    bash.args(["-c", &script]).env("PATH", path).env("HOME", dir.home());
    bash.env("LC_ALL", "C").env("no_proxy", "*").env_remove("CURL_HOME");
    bash.stdout(File::create(dir.home().join("stdout")).unwrap());
    within_deadline(move || bash.status().unwrap());

    for (index, step) in steps.iter().enumerate() {
        let output = fs::read_to_string(output_path(index)).unwrap();
        assert_eq!(masked(&output), masked(&step.output), "$ {}\n{output}", step.command);
    }
}

#[test]
fn the_tutorial_of_the_commands_shows_the_real_output() {
    let steps = steps(COMMANDS);
    assert!(steps.iter().any(|step| step.output.contains("1 waited for memory")));
    follow(&TestDir::new(), &steps);
}

#[test]
fn the_tutorial_of_the_library_shows_the_code_of_its_example() {
    let (_header, code) = SERVICE.split_once("\n\n").unwrap();
    assert!(LIBRARY.contains(&format!("```rust,no_run\n{code}```\n")));
}

#[test]
fn the_service_of_the_tutorial_survives_overload() {
    let example = Path::new(env!("CARGO_BIN_EXE_tripod")).with_file_name("examples/overload");
    // The example belongs to the crate `tripod`, so a test of this crate alone does not build it.
    if !example.exists() {
        return skip("an example (cargo build -p tripod --all-features --example overload)");
    }
    if !is_installed("curl") {
        return;
    }
    let dir = TestDir::new();
    let mut steps = steps(LIBRARY);
    let start = steps.remove(0);
    assert!(start.command.ends_with("--example overload"), "{}", start.command);
    let browser = Browser::start();
    let service = Server::of(dir.program(example.to_str().unwrap()).arg("127.0.0.1:0"), &dir);
    assert!(SERVICE.contains("listening on http://{} with a budget of 100 MiB"));
    assert_eq!(start.output, "listening on http://127.0.0.1:8080 with a budget of 100 MiB\n");
    for step in &mut steps {
        step.command = step.command.replace("127.0.0.1:8080", &service.address);
    }

    let begin = Instant::now();
    follow(&dir, &steps);
    // One report, twelve reports in four rounds, and five seconds until the refusal. Load can only
    // add to that.
    assert!(begin.elapsed() >= Duration::from_secs(1 + 4 + 5), "{:?}", begin.elapsed());

    let Some(mut browser) = browser else { return };
    browser.open(&format!("http://{}", service.address), "/status/");
    for text in ["Running", "Memory budget", "Heap of tasks", "Largest tasks"] {
        assert!(LIBRARY.contains(&format!("`{text}`")), "{text}");
        browser.until_text(text);
    }
    browser.until(r"/90\.\d MiB used, .* of 100 MiB/.test(document.body.innerText)");
    browser.until(r"/Running\s+3\b/.test(document.body.innerText)");
    browser.until(r"document.body.innerText.match(/\s30(\.0)? MiB/g).length >= 3");
}
