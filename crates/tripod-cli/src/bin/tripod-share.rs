//! `tripod share` as a small program. It wraps other commands, so it has to start quickly and wait
//! cheaply.

use std::process::ExitCode;

fn main() -> ExitCode {
    tripod_text::console::start_log_if_asked();
    let program = clap::Command::new("tripod-share").version(env!("CARGO_PKG_VERSION"));
    tripod_share::main(program, std::env::args_os().skip(1))
}
