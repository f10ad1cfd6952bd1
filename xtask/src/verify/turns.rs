//! Which check starts next beside those that run: a decision without processes, files or a clock.

/// What a check takes of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// One processor, or less if it mostly waits. Cargo locks a target folder only while it builds, with all
    /// processors, so checks that share one lose nothing by waiting for each other there.
    Processor,
    /// The one copy of the tree in which bugs are planted. Most of the time goes into building one crate and running
    /// one test for each bug, which leaves a processor to others.
    Copy,
    /// All processors, or silence, since it measures.
    Machine,
}

/// The index in `waiting` of the next check that can start beside those that are `running`.
///
/// It is the first that fits, so others overtake a check that needs the whole machine.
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

    /// What runs together, from the first start to the last, if the check that began first always ends first.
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
