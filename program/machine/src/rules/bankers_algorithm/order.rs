//! The part of the rule that says in which order the running commands are meant to end.
//!
//! It is the order of seniority, with these exceptions among the run's commands of one priority:
//!
//! - The holder of a lock that others want goes first, since they cannot end before it lets go.
//! - A command with a time limit of its own comes next, so that the others are paused instead.
//! - If the oldest command cannot reach its guessed claim, a larger command that lacks less goes
//!   first. Otherwise both would become large, and neither could end without a kill.

use super::{CommandFacts, EndOutlook, Pool, Scope};
use crate::tuning;

/// The positions in `running`, in the order in which the commands get room.
pub(super) fn of_ends(pools: &[Pool], running: &[CommandFacts]) -> Vec<usize> {
    let mut order = Vec::from_iter(0..running.len());
    // Only the run's own commands change places, so all callers still agree whose turn it is.
    let places = Vec::from_iter((0..running.len()).filter(|at| running[*at].scope == Scope::Run));
    for places in places.chunk_by(|one, next| running[*one].priority == running[*next].priority) {
        let leader = better_leader(pools, running, places);
        let mut sorted = places.to_vec();
        sorted.sort_by_key(|&at| {
            (!running[at].holds_wanted_lock, !running[at].has_deadline, Some(at) != leader)
        });
        places.iter().zip(sorted).for_each(|(place, at)| order[*place] = at);
    }
    order
}

/// The command among `places` that has a better chance to end than the oldest, if there is one.
fn better_leader(pools: &[Pool], running: &[CommandFacts], places: &[usize]) -> Option<usize> {
    let mut working =
        places.iter().copied().filter(|at| running[*at].activity == EndOutlook::Working);
    let oldest = &running[working.next()?];
    let largest = working.max_by_key(|at| running[*at].used_bytes)?;
    should_pass(&running[largest], oldest, pools, running).then_some(largest)
}

/// Whether a `younger` command should go first, because the `oldest` can no longer reach its
/// guessed claim.
pub(in crate::rules) fn should_pass(
    younger: &CommandFacts,
    oldest: &CommandFacts,
    pools: &[Pool],
    running: &[CommandFacts],
) -> bool {
    let lacking = |it: &CommandFacts| it.estimate.claim_bytes.saturating_sub(it.used_bytes);
    let is_blocked = pools.iter().any(|pool| {
        // Pauses come a little late, so younger commands often take slightly more than their room.
        let bytes_max =
            pool.budget_bytes.saturating_add(tuning::pause_margin_bytes(pool.budget_bytes));
        pool.used_bytes(running) + lacking(oldest) > bytes_max
    });
    let is_ahead = younger.used_bytes > oldest.used_bytes && lacking(younger) < lacking(oldest);
    oldest.has_guessed_claim && is_blocked && is_ahead
}
