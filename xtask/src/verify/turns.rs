//! Decides which check starts next, given the checks that are running. This module uses no
//! processes, files or clock.

/// The resources that a check needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// One processor, or less if the check mostly waits. Cargo locks a target folder only while it
    /// builds, and a build uses all processors. So checks that share a target folder lose no time
    /// by waiting for its lock.
    Processor,
    /// Exclusive use of the copy of the tree in which bugs are planted. Such a check mostly builds
    /// one crate and runs one test for each bug, which leaves a processor for other checks.
    Copy,
    /// The whole machine, because the check uses all processors or takes measurements that other
    /// work would disturb.
    Machine,
}

/// The index in `waiting` of the next check that can start beside those that are `running`.
///
/// The first check that fits is chosen, so other checks overtake a check that needs the whole
/// machine.
pub(super) fn next(waiting: &[Load], running: &[Load], processors: usize) -> Option<usize> {
    if running.len() >= processors || running.contains(&Load::Machine) {
        return None;
    }
    waiting.iter().position(|load| match load {
        Load::Processor => true,
        Load::Copy => !running.contains(&Load::Copy),
        Load::Machine => running.is_empty(),
    })
}

#[cfg(test)]
mod tests {
    use super::Load::{Copy, Machine, Processor};
    use super::*;

    /// The sets of checks that run together, from the first start to the last, assuming that checks
    /// end in the order in which they began.
    fn rounds(mut waiting: Vec<Load>, processors: usize) -> Vec<Vec<Load>> {
        let mut running = Vec::new();
        let mut rounds = Vec::new();
        while !waiting.is_empty() {
            while let Some(index) = next(&waiting, &running, processors) {
                running.push(waiting.remove(index));
            }
            rounds.push(running.clone());
            running.remove(0);
        }
        rounds
    }

    #[test]
    fn as_many_run_as_there_are_processors() {
        assert_eq!(next(&[Processor], &[Processor], 2), Some(0));
        assert_eq!(next(&[Processor], &[Processor; 2], 2), None);
        assert_eq!(next(&[], &[], 2), None);
    }

    #[test]
    fn what_needs_the_machine_runs_alone() {
        assert_eq!(next(&[Machine], &[], 8), Some(0));
        assert_eq!(next(&[Machine], &[Processor], 8), None);
        assert_eq!(next(&[Processor, Copy, Machine], &[Machine], 8), None);
    }

    #[test]
    fn bugs_are_planted_by_one_check_at_a_time_and_others_pass_it() {
        assert_eq!(next(&[Copy, Machine, Processor], &[Copy], 8), Some(2));
        assert_eq!(next(&[Copy, Machine], &[Copy], 8), None);
    }

    #[test]
    fn every_check_gets_its_turn() {
        let all = vec![Copy, Copy, Machine, Processor, Processor];
        let two = [
            vec![Copy, Processor],
            vec![Processor, Copy],
            vec![Copy, Processor],
            vec![Processor],
            vec![Machine],
        ];
        assert_eq!(rounds(all.clone(), 2), two[..]);
        let one = [Copy, Copy, Machine, Processor, Processor].map(|load| vec![load]);
        assert_eq!(rounds(all, 1), one);
    }
}
