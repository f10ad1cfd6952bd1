//! The time that one process takes for many tasks, and whether other processes have disturbed it.

use std::time::Instant;

use super::alone::{self, Task};
use super::way::Submit;
use super::{Amounts, done};
use crate::allocator::Allocator;
use crate::burst::{Trial, repeat_until_undisturbed};
use crate::error::BenchError;
use crate::{cpu, machine};

/// The result of one process.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    /// The wall and CPU time per task.
    pub(crate) wall_ns: f64,
    pub(crate) cpu_ns: f64,
    /// The share of all processors that other processes used.
    pub(crate) others: f64,
}

/// The maximum share for an undisturbed sample.
const OTHERS_MAX: f64 = 0.1;

impl Trial for Sample {
    fn disturbance(&self) -> f64 {
        self.others
    }

    fn is_disturbed(&self) -> bool {
        self.others > OTHERS_MAX
    }
}

impl Sample {
    /// Runs `task` in a child process, which answers with the figures of [`measure`].
    ///
    /// # Errors
    /// If the child fails.
    pub(crate) fn take(
        task: Task,
        allocator: Allocator,
        amounts: Amounts,
    ) -> Result<Self, BenchError> {
        let take = || {
            let [wall_ns, cpu_ns, others] = alone::start(task, allocator)?.figures()?;
            Ok(Self { wall_ns, cpu_ns, others })
        };
        repeat_until_undisturbed(amounts.again, take).map(|(sample, _)| sample)
    }
}

/// Describes how many samples remained disturbed after all repetitions.
pub(crate) fn remark(taken: &[Vec<Sample>]) -> String {
    let samples = taken.iter().flatten();
    match samples.clone().filter(|sample| sample.is_disturbed()).count() {
        0 => String::new(),
        disturbed => format!(
            "   in {disturbed} of {} samples other processes had more than a tenth of the machine\n",
            samples.count()
        ),
    }
}

/// Returns the nanoseconds of wall and CPU time per task, and the share of the machine that other
/// processes used.
///
/// # Errors
/// If not every task ran, or one ran twice.
pub(crate) fn measure(submit: &Submit, tasks: u64) -> Result<[f64; 3], BenchError> {
    let until_done = |tasks| {
        let before = done::total();
        submit(tasks);
        done::wait(before, tasks)
    };
    // A warm-up that starts threads, fills caches, and grows heaps and queues.
    until_done(tasks / 10)?;
    let begin = Instant::now();
    let cpu = cpu::process_time();
    let busy = machine::busy_time();
    until_done(tasks)?;
    let wall = begin.elapsed();
    let cpu = cpu::process_time() - cpu;
    let others = (machine::busy_time() - busy).saturating_sub(cpu);
    let all = wall.as_secs_f64() * machine::processors().get() as f64;
    let each = |time: std::time::Duration| time.as_secs_f64() * 1e9 / tasks as f64;
    Ok([each(wall), each(cpu), others.as_secs_f64() / all])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disturbed_samples_are_told() {
        let mut taken = vec![vec![Sample { wall_ns: 1.0, cpu_ns: 1.0, others: 0.0 }]; 2];
        assert_eq!(remark(&taken), "");
        taken[1][0].others = 0.2;
        assert!(remark(&taken).contains("in 1 of 2 samples"), "{}", remark(&taken));
    }
}
