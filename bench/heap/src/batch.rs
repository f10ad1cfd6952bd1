//! Runs the [batch job](crate::convert) in a control group that has a fifth of the memory that all
//! files need at once.

use std::cell::{Cell, OnceCell};
use std::hash::{DefaultHasher, Hasher};
use std::os::unix::process::ExitStatusExt;
use std::time::Instant;

use crate::group::Group;
use crate::series::{Series, until_decided};
use crate::service::{Outcome, largest_surviving, target};
use crate::{Result, convert, orders};

/// The sizes of the files in KiB, and how many have each.
const FILES: [(usize, usize); 5] = [(8, 100), (100, 100), (1000, 30), (3000, 10), (8000, 8)];
const HEAP_IN_BUDGETS_MAX: f64 = 1.25;
/// An `n` counts as safe if the job survives this many runs in a row.
const SAFE_RUNS: usize = 3;

struct Lab {
    group: Group,
    directory: tempfile::TempDir,
    /// The hash of the outputs of the first run.
    outputs: OnceCell<u64>,
    heap_mib: Cell<f64>,
}

pub fn compare(inner: usize, rounds: u32) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let sizes = FILES.into_iter().flat_map(|(kib, count)| std::iter::repeat_n(kib << 10, count));
    for (number, bytes) in sizes.enumerate() {
        // The names give the same irregular order in every run.
        let name = (number as u64 + 1)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .swap_bytes()
            .wrapping_mul(0xbf58_476d_1ce4_e5b9);
        std::fs::write(directory.path().join(format!("{name:016x}.json")), orders(bytes))?;
    }
    let lab = Lab {
        group: Group::new(inner)?,
        directory,
        outputs: OnceCell::new(),
        heap_mib: Cell::new(0.0),
    };
    lab.compare(rounds)
}

impl Lab {
    fn compare(&self, rounds: u32) -> Result<()> {
        let (_, wanted_mib) =
            self.run("all", u32::MAX)?.ok_or("the job does not fit into the machine")?;
        let budget_mib = self.group.limit_for(wanted_mib)?;
        let is_safe = |n| {
            (0..SAFE_RUNS).try_fold(true, |so_far, _| Ok(so_far && self.run("fixed", n)?.is_some()))
        };
        let competitors = [
            ("fixed", largest_surviving(8, is_safe)?),
            ("tripod", budget_mib),
            ("tripod-threads", budget_mib),
        ];
        let measure = |index: usize| self.run(competitors[index].0, competitors[index].1);
        let judge = |taken: &[Vec<Outcome>]| {
            Vec::from_iter(target("files/s, tripod / buffer_unordered", &taken[1], &taken[0]))
        };
        let (taken, targets) = until_decided(competitors.len(), rounds, measure, judge)?;
        targets.iter().for_each(|target| println!("{}", target.cells().join("  ")));
        for ((limit, number), outcomes) in competitors.into_iter().zip(&taken) {
            let rates = Vec::from_iter(outcomes.iter().flatten().map(|(rate, _)| *rate));
            println!(
                "{limit} {number}: killed in {} of {}",
                outcomes.len() - rates.len(),
                outcomes.len()
            );
            if !rates.is_empty() {
                println!(
                    "{limit} {number}: a median of {:.0} files/s",
                    Series::new(rates).median()
                );
            }
        }
        println!("budget {budget_mib} MiB, highest heap {} MiB", self.heap_mib.get());
        if taken[1..].concat().contains(&None)
            || self.heap_mib.get() > HEAP_IN_BUDGETS_MAX * f64::from(budget_mib)
        {
            return Err("with Tripod, the job was killed or has exceeded its budget".into());
        }
        Ok(())
    }

    fn run(&self, limit: &str, number: u32) -> Result<Outcome> {
        let directory = self.directory.path().to_string_lossy();
        let begun = Instant::now();
        let job = self.group.spawn(
            limit.starts_with("tripod"),
            &["convert", &directory, limit, &number.to_string()],
        )?;
        let output = job.wait_with_output()?;
        let rate = FILES.iter().map(|(_, count)| *count as f64).sum::<f64>()
            / begun.elapsed().as_secs_f64();
        let outputs = self.take_outputs()?;
        if output.status.signal() == Some(libc::SIGKILL) {
            println!("  {limit} {number}: killed");
            return Ok(None);
        }
        let text = String::from_utf8(output.stdout)?;
        let (peak_mib, heap_mib) = text.trim().split_once(' ').ok_or("the job has failed")?;
        if outputs != *self.outputs.get_or_init(|| outputs) {
            return Err("the outputs differ from those of the first run".into());
        }
        self.heap_mib.set(self.heap_mib.get().max(heap_mib.parse()?));
        let peak_mib = peak_mib.parse()?;
        println!("  {limit} {number}: {rate:.0} files/s, peak {peak_mib:.0} MiB");
        Ok(Some((rate, peak_mib)))
    }

    /// Removes the outputs, and returns their hash.
    fn take_outputs(&self) -> Result<u64> {
        let mut hasher = DefaultHasher::new();
        let outputs = convert::inputs(self.directory.path())?
            .into_iter()
            .map(|(path, _)| path.with_extension("out"));
        for path in outputs.filter(|path| path.exists()) {
            hasher.write(&std::fs::read(&path)?);
            std::fs::remove_file(path)?;
        }
        Ok(hasher.finish())
    }
}
