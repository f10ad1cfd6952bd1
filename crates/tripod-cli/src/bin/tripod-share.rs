//! `tripod share` as a small program. It stands before other commands, so it has to start quickly and wait cheaply.

use std::process::ExitCode;

fn main() -> ExitCode {
    tripod_share::main("tripod-share", std::env::args_os().skip(1))
}
