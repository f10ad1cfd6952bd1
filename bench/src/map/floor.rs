//! The least that it takes to run commands and to collect their output: each thread starts one and
//! waits for it.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use clap::Args;

use crate::error::BenchError;

/// Run a program for each line of the standard input
#[derive(Debug, Args)]
pub(crate) struct Floor {
    jobs: usize,
    program: PathBuf,
}

impl Floor {
    pub(crate) fn run(&self, out: &mut impl Write) -> Result<(), BenchError> {
        let work = || {
            let mut line = String::new();
            let mut output = Vec::new();
            while io::stdin().read_line(&mut line)? > 0 {
                let mut command = Command::new(&self.program);
                output.extend(command.arg(line.trim_end()).process_group(0).output()?.stdout);
                line.clear();
            }
            Ok::<_, io::Error>(output)
        };
        thread::scope(|scope| {
            let threads = Vec::from_iter((0..self.jobs).map(|_| scope.spawn(work)));
            threads
                .into_iter()
                .try_for_each(|own| out.write_all(&own.join().expect("it does not panic")?))
        })
        .map_err(BenchError::prepare("run commands"))
    }
}
