//! Whether a server of Tripod may be about to start.

use std::time::Duration;

use super::groups::group_of;
use super::{own_id, table};

/// Whether some process may soon listen as a server. That is a `tripod serve`, or a job that the
/// calling script or shell has begun within the last `moment`, as in
/// `(sleep 1; tripod serve DIR) &`. True if the system does not tell.
pub fn may_server_come(moment: Duration) -> bool {
    let own = own_id();
    let (Some(own_tick), Ok(pids)) = (table::start_tick(own), table::all_pids()) else {
        return true;
    };
    let ancestors = Vec::from_iter(table::ancestors(own));
    let parent = ancestors.first().copied();
    // A wrapper such as `timeout` has a process group of its own, so the groups of both levels
    // above count.
    let groups = Vec::from_iter(
        [own].iter().chain(ancestors.iter().take(2)).filter_map(|pid| group_of(*pid)),
    );
    let ticks = moment.as_secs() * rustix::param::clock_ticks_per_second();
    let is_young_neighbour = |pid: i32| {
        // The later commands of this pipeline began after this process.
        table::start_tick(pid)
            .is_some_and(|tick| (tick, pid) < (own_tick, own) && own_tick - tick <= ticks)
            && (group_of(pid).is_some_and(|it| groups.contains(&it))
                || table::ancestors(pid).next() == parent)
    };
    let is_server = |pid: i32| {
        let words = table::words(pid);
        let has_own_socket =
            |folder| table::environment_variable(pid, "XDG_RUNTIME_DIR") == Some(folder);
        std::env::var("XDG_RUNTIME_DIR").ok().is_none_or(has_own_socket)
            && words.iter().any(|word| word == "serve")
            && words.iter().any(|word| word.contains("tripod"))
    };
    let mut others = pids.into_iter().filter(|pid| *pid != own && !ancestors.contains(pid));
    others.any(|pid| (is_young_neighbour(pid) || is_server(pid)) && table::is_alive(pid))
}
