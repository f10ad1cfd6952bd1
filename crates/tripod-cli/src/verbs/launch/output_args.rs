//! The options that say where the output of commands goes.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};

use crate::settings::HEADING;
use tripod_batch::log::identity::Identity;
use tripod_batch::output::joblog::Joblog;

/// How the output of commands is shown and kept.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Output")]
pub(crate) struct OutputArgs {
    /// Print output in the order of the arguments
    #[arg(short = 'k', long, help_heading = HEADING)]
    pub(crate) keep_order: bool,

    /// Print each line when it is written, instead of all output at the end of its command
    #[arg(long, alias = "lb", help_heading = HEADING, hide_short_help = true)]
    pub(crate) line_buffer: bool,

    /// Print output as it comes, also within lines
    #[arg(short = 'u', long, help_heading = HEADING, hide_short_help = true)]
    pub(crate) ungroup: bool,

    /// Begin each line of output with the argument and a tab
    #[arg(long, help_heading = HEADING, hide_short_help = true)]
    pub(crate) tag: bool,

    /// Begin each line of output with TEXT, in which placeholders and `\t` are replaced, and a tab
    #[arg(long, value_name = "TEXT", hide_short_help = true)]
    pub(crate) tagstring: Option<String>,

    /// Write output to files below DIR instead: DIR/1/ARGUMENT/stdout and stderr, or to DIR itself
    /// with placeholders, such as `out/{/}.txt`
    #[arg(
        long,
        value_name = "DIR",
        value_parser = PathBufValueParser::new().try_map(refuse_table_file),
        hide_short_help = true
    )]
    pub(crate) results: Option<PathBuf>,

    /// Write a table of all commands to FILE, in the format of GNU parallel; +FILE adds to it,
    /// and - is standard output
    #[arg(long, value_name = "FILE", value_parser = PathBufValueParser::new().map(Joblog::from), hide_short_help = true)]
    pub(crate) joblog: Option<Joblog>,

    /// Print a JSON object for each finished command, then one for the run
    #[arg(long, conflicts_with_all = ["dry_run", "tagstring"], hide_short_help = true)]
    pub(crate) json: bool,

    /// Print each command on standard error before its output
    #[arg(short = 't', long, short_alias = 'v', hide_short_help = true)]
    pub(crate) verbose: bool,
}

impl OutputArgs {
    /// Whether an option names files to write.
    pub(crate) fn has_files(&self) -> bool {
        self.results.is_some() || self.joblog.is_some()
    }

    /// Adds the options that change the result of a command.
    pub(crate) fn identify(&self, identity: &mut Identity) {
        let Self {
            results,
            // These options only change how results are printed, and apply to saved results too.
            keep_order: _,
            line_buffer: _,
            ungroup: _,
            tag: _,
            tagstring: _,
            joblog: _,
            json: _,
            verbose: _,
        } = self;
        identity.add_paths("--results", results);
    }
}

/// Refuses a name such as `out.csv`, for which GNU parallel would write one table instead of a
/// directory.
fn refuse_table_file(path: PathBuf) -> Result<PathBuf, &'static str> {
    let is_table =
        path.extension().is_some_and(|end| end == "csv" || end == "tsv" || end == "json");
    if is_table && !path.to_string_lossy().contains('{') {
        return Err("DIR gets files for each command; --json prints all results for programs");
    }
    Ok(path)
}
