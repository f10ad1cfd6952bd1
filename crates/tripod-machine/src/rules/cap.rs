//! The `--mem` of a run: a cap on the reservations of its own commands.
//!
//! A command that outgrows its reservation gets more while the cap has room, the most senior first. Otherwise it is
//! paused, and a command is killed to run again with more: a [victim](mod@victim) behind it, or else the least
//! senior of those that got no room. Unlike the machine's budget, the cap binds the most senior command too. So **no
//! command stays paused for ever**: while one gets no room, one is being killed.

use super::{Entry, EntryId, State, victim};

/// A running command of a run.
#[derive(Debug, Clone, Copy)]
pub struct Reserved {
    /// Its `need_bytes` is the reservation with which it has started.
    pub entry: Entry,
    /// The reservation now.
    pub reserved_bytes: u64,
    /// The growth between the last two measurements.
    pub grown_bytes: u64,
}

/// What happens to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verdict {
    pub state: State,
    /// How much its reservation grows.
    pub more_bytes: u64,
}

/// The part of the cap that stays free for output in memory, and for commands that grow between two measurements.
pub fn spare_bytes(cap_bytes: u64) -> u64 {
    cap_bytes / 16
}

/// How much the reservations of so many `commands` can still grow. A single command may use the whole cap.
pub fn room_bytes(cap_bytes: u64, reserved_bytes: u64, commands: usize) -> u64 {
    let spare_bytes = if commands > 1 { spare_bytes(cap_bytes) } else { 0 };
    (cap_bytes - spare_bytes).saturating_sub(reserved_bytes)
}

/// The verdict on each of the `commands`, whose reservations can grow by `room_bytes` together.
pub fn decide(commands: &[Reserved], mut room_bytes: u64) -> Vec<Verdict> {
    let mut verdicts = vec![Verdict { state: State::Running, more_bytes: 0 }; commands.len()];
    let mut by_seniority: Vec<usize> = (0..commands.len()).collect();
    by_seniority.sort_unstable_by_key(|index| commands[*index].entry.seniority());
    let mut refused = Vec::new();
    for index in by_seniority {
        let command = &commands[index];
        if command.entry.state == State::Evicted {
            verdicts[index].state = State::Evicted;
        } else if let Some(more_bytes) = command.grant(room_bytes) {
            verdicts[index].more_bytes = more_bytes;
            room_bytes -= more_bytes;
        } else {
            verdicts[index].state = State::Paused;
            refused.push(&command.entry);
        }
    }
    let victim = victim(commands, &refused);
    if let Some(index) = commands.iter().position(|command| Some(command.entry.id()) == victim) {
        verdicts[index] = Verdict { state: State::Evicted, more_bytes: 0 };
    }
    verdicts
}

/// The command to kill for the `refused` ones, which are in the order of seniority.
fn victim(commands: &[Reserved], refused: &[&Entry]) -> Option<EntryId> {
    let (first, last) = (refused.first()?, refused.last()?);
    let holders: Vec<&Entry> = commands.iter().map(|command| &command.entry).collect();
    if victim::is_one_ending(&holders) {
        return None;
    }
    Some(victim::choose(&holders, first.seniority(), false).unwrap_or(last).id())
}

impl Reserved {
    /// How much more reservation a paused command needs to continue, with headroom.
    pub fn wanted_bytes(&self) -> u64 {
        self.missing_bytes() + self.headroom_bytes()
    }

    /// How much the reservation grows; `None` if the command does not fit.
    fn grant(&self, room_bytes: u64) -> Option<u64> {
        // The use at the next measurement, at the same growth.
        let expected_bytes = self.entry.used_bytes + self.grown_bytes;
        let Some(growth_bytes) = expected_bytes.checked_sub(self.reserved_bytes) else {
            return Some(0);
        };
        let offers = [growth_bytes.max(self.headroom_bytes()), self.missing_bytes()];
        offers.into_iter().find(|bytes| *bytes <= room_bytes)
    }

    fn missing_bytes(&self) -> u64 {
        self.entry.used_bytes.saturating_sub(self.reserved_bytes)
    }

    /// A reservation grows by at least an eighth, so that it need not grow at each measurement.
    fn headroom_bytes(&self) -> u64 {
        self.reserved_bytes / 8
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use State::{Evicted, Paused, Running};
    use proptest::prelude::*;
    use tripod_model::Priority;

    use super::*;

    /// A command that has started with 100 bytes. Those with lower numbers are older.
    fn command(number: u64, reserved_bytes: u64, used_bytes: u64) -> Reserved {
        let entry = Entry {
            number,
            started: Duration::from_secs(number),
            state: Running,
            need_bytes: 100,
            used_bytes,
            has_cap: true,
            may_rerun: true,
            ..Entry::default()
        };
        Reserved { entry, reserved_bytes, grown_bytes: 0 }
    }

    fn with(priority: Priority, command: Reserved) -> Reserved {
        Reserved { entry: Entry { priority, ..command.entry }, ..command }
    }

    fn states(commands: &[Reserved]) -> Vec<State> {
        decide(commands, 0).iter().map(|verdict| verdict.state).collect()
    }

    #[test]
    fn a_reservation_grows_ahead_of_its_command_or_at_least_by_what_is_missing() {
        let more = |command, room_bytes| decide(&[command], room_bytes)[0].more_bytes;
        assert_eq!(more(command(1, 160, 159), 1000), 0);
        assert_eq!(more(command(1, 160, 165), 1000), 20);
        assert_eq!(more(Reserved { grown_bytes: 50, ..command(1, 160, 150) }, 1000), 40);
        assert_eq!(more(command(1, 160, 165), 19), 5);
    }

    #[test]
    fn the_senior_command_gets_the_room() {
        let both = [command(1, 100, 110), with(Priority::High, command(2, 100, 110))];
        let verdicts = decide(&both, 12);
        assert_eq!((verdicts[0].state, verdicts[1].state), (Evicted, Running));
    }

    #[test]
    fn the_command_of_lowest_priority_is_killed_and_among_those_the_youngest() {
        let [old, middle, young] = [1, 2, 3].map(|number| command(number, 100, 150));
        assert_eq!(states(&[old, middle, young]), [Paused, Paused, Evicted]);
        assert_eq!(states(&[old, middle, with(Priority::High, young)]), [Paused, Evicted, Paused]);
        assert_eq!(states(&[with(Priority::Low, old), middle, young]), [Evicted, Paused, Paused]);
    }

    #[test]
    fn a_command_that_has_grown_in_time_still_makes_way_for_a_senior_one() {
        let urgent = with(Priority::High, command(2, 100, 150));
        assert_eq!(states(&[command(1, 200, 200), urgent]), [Evicted, Paused]);
    }

    #[test]
    fn a_command_within_its_first_reservation_is_never_killed() {
        assert_eq!(states(&[command(1, 100, 150), command(2, 100, 100)]), [Evicted, Running]);
    }

    proptest! {
        #[test]
        fn the_cap_holds_and_one_command_is_killed_while_any_is_paused(
            drawn in prop::collection::vec((100..300_u64, 0..400_u64, 0..50_u64, 0..5_usize, any::<bool>()), 1..6),
            is_first_ending: bool,
            room_bytes in 0..200_u64,
        ) {
            let mut commands = Vec::new();
            for (number, (reserved_bytes, used_bytes, grown_bytes, level, may_rerun)) in (1..).zip(drawn) {
                let mut command = with(Priority::ALL[level], command(number, reserved_bytes, used_bytes));
                (command.grown_bytes, command.entry.may_rerun) = (grown_bytes, may_rerun);
                commands.push(command);
            }
            commands[0].entry.state = if is_first_ending { Evicted } else { Running };
            let verdicts = decide(&commands, room_bytes);
            prop_assert!(verdicts.iter().map(|verdict| verdict.more_bytes).sum::<u64>() <= room_bytes);
            for (command, verdict) in commands.iter().zip(&verdicts) {
                let fits = command.entry.used_bytes <= command.reserved_bytes + verdict.more_bytes;
                prop_assert!(fits || verdict.state != Running);
            }
            let count = |state| verdicts.iter().filter(|verdict| verdict.state == state).count();
            prop_assert!(count(Evicted) <= 1);
            prop_assert!(count(Paused) == 0 || count(Evicted) == 1);
        }
    }
}
