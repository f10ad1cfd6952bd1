//! Tests of wake-ups that the public API does not show.

use super::DeferredActions;
use crate::engine::fixture::shared;

#[test]
fn a_driver_wakes_another_one_only_once_for_the_same_work() {
    let shared = shared(2, 1);
    let mut deferred = DeferredActions { wakes: true, ..DeferredActions::default() };
    let is_woken = [(); 2].map(|()| {
        shared.drivers.add_sleeper(1);
        shared.hand_in(0, &shared.drivers.remotes()[0].completed, &mut deferred);
        shared.drivers.are_all_awake()
    });
    assert_eq!(is_woken, [true, false]);
}
