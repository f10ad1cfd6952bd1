//! The project's own checks, run as `cargo xtask <task>`.
//!
//! `ci` runs all checks that must pass before a change is merged. `tidy` is the part of `ci` that
//! checks rules which the compiler cannot see. `claims` runs the checks behind the claims of the
//! docs, and `verify` runs the slow tools. `man` writes the man pages, `web` builds the dashboard,
//! `dist` makes packages, and `release` publishes them. `record` writes the results of benchmarks
//! to `bench/results`. This crate knows the other crates only through their files, and no check
//! edits those files.
#![allow(clippy::print_stdout, reason = "a program for the terminal, not a library")]

mod ci;
mod claims;
mod dist;
mod error;
mod filters;
mod git;
mod libraries;
mod man;
mod manifest;
mod process;
mod record;
mod release;
mod skips;
mod tidy;
mod verify;
mod web;

use std::env;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::error::TaskError;

const USAGE: &str = "\
usage: cargo xtask <task>

  ci              all that has to hold: format, tidy, tests, lints
  tidy            what the compiler cannot see: layers, links, test modules, ...
  claims [--short] [NAME...]
                  the checks behind the claims of the docs, and bugs that they have to catch;
                  a name is one of a claim or of a check
  models          all models among them, on the source as it is
  libraries [ARGUMENT...]
                  the tests of the libraries, on any system; the arguments go to `cargo test`
  dist [PLATFORM... | --binary PATH]
                  makes packages in target/dist: for this machine and for x86_64-linux,
                  aarch64-linux, x86_64-macos and aarch64-macos, or those of them that are named
  release (check | publish) OWNER/NAME TAG
                  rehearses a release of that project on GitHub, or uploads packages and crates
  man             writes the man pages of the binary to target/man
  record NAME...  runs benchmarks of bench/benchmarks.toml, and rewrites their results in
                  bench/results
  web [--check]   compiles the dashboard for the browser, or checks that the stored one is up to date
  verify [--short | SECONDS] [--again] [--list] [NAME...]
                  what takes long: miri, sanitizers, campaigns, proofs, claims, and each fuzz
                  target for so long (60 s); a name is a part of that of a check; what has held
                  on this commit runs only --again";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let root = workspace_root();
    let done = match words.as_slice() {
        ["ci"] => ci::run(&root),
        ["tidy"] => tidy::run(&root),
        ["claims", rest @ ..] => claims::run(&root, rest).map(exit_code),
        ["models"] => claims::models_hold(&root).map(exit_code),
        ["dist", rest @ ..] => dist::run(&root, rest),
        ["libraries", rest @ ..] => libraries::run(&root, rest),
        ["release", rest @ ..] => release::run(&root, rest),
        ["man"] => man::run(&root),
        ["record", names @ ..] => record::run(&root, names),
        ["web"] => web::run(&root, false).map(exit_code),
        ["web", "--check"] => web::run(&root, true).map(exit_code),
        ["verify", rest @ ..] => verify::run(&root, rest),
        ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        _ => Err(TaskError::Usage),
    };
    done.unwrap_or_else(|error| {
        eprintln!("xtask: {error}");
        if matches!(error, TaskError::Usage) {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
        ExitCode::FAILURE
    })
}

fn exit_code(holds: bool) -> ExitCode {
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The parent folder of this crate. It comes from `CARGO_MANIFEST_DIR` at run time, or else from
/// that variable at compile time.
fn workspace_root() -> PathBuf {
    let own = env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&own).parent().expect("the crate lies one folder below the root").to_path_buf()
}
