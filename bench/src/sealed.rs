//! Subject `sealed`: compares sealed memory with the ciphers that it uses.
//!
//! This measures the overhead of Tripod, not the cipher: the competitors call the cipher directly,
//! with a prepared key and buffer. Each part is a module with one function that measures its rows,
//! prints them and returns the targets.

use std::io::Write;
use std::time::Duration;

use clap::Args;

use crate::error::BenchError;
use crate::machine;
use crate::row::{Amount, Row};
use crate::target::Target;

mod envelope;
mod protected;
mod vault;

/// Compare sealed memory with the plain ciphers
#[derive(Debug, Args)]
pub(crate) struct SealedArgs {
    /// Run fewer and shorter rounds, for a quick check; the results are not reliable
    #[arg(long)]
    pub(crate) quick: bool,

    /// Measure only rows with TEXT in their title
    #[arg(long, value_name = "TEXT")]
    pub(crate) only: Option<String>,
}

impl SealedArgs {
    fn wants(&self, title: &str) -> bool {
        self.only.as_deref().is_none_or(|only| title.contains(only))
    }

    fn amount(&self) -> Amount {
        if self.quick {
            Amount { rounds: 3, burst: Duration::from_millis(3) }
        } else {
            Amount { rounds: 11, burst: Duration::from_millis(30) }
        }
    }
}

/// The versions in Cargo.lock.
const VERSIONS: &str = "aegis 0.9 (libaegis), aws-lc-rs 1.20, crc-fast 1.10";

/// Measures all parts, prints a table for each row and returns the targets.
///
/// # Errors
/// If a contender did different work, or the output cannot be written.
pub(crate) fn run(args: &SealedArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let is_whole = !args.quick && args.only.is_none();
    let caution = if is_whole { "" } else { "caution   a part of a run, no basis for a claim\n" };
    print(out, &format!("{}tools     {VERSIONS}\n{caution}\n", machine::describe()))?;
    let mut targets = vault::run(args, out)?;
    targets.extend(protected::run(args, out)?);
    targets.extend(envelope::run(args, out)?);
    Ok(targets)
}

/// Measures the selected rows.
fn measure(
    rows: impl IntoIterator<Item = Row>,
    args: &SealedArgs,
    out: &mut impl Write,
) -> Result<Vec<Target>, BenchError> {
    let mut targets = Vec::new();
    for row in rows {
        if args.wants(row.title) {
            let (text, own) = row.measure(args.amount())?;
            targets.extend(own);
            print(out, &text)?;
        }
    }
    Ok(targets)
}

fn print(out: &mut impl Write, text: &str) -> Result<(), BenchError> {
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(BenchError::Output)
}
