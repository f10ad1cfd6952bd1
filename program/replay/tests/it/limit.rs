//! The adaptive limit of concurrency, on a simulated service.

use std::time::Duration;

use tripod_replay::{Served, Service};
use tripod_scheduler::adaptive::{ConcurrencyLimit, Sample};

const SECOND: Duration = Duration::from_secs(1);
const LATENCY: Duration = Duration::from_millis(50);
const TASKS: u32 = 20_000;

/// The median limit over the last half of the calls.
fn settled(served: &Served) -> u32 {
    let mut limits = served.limits[served.limits.len() / 2..].to_vec();
    limits.sort_unstable();
    limits[limits.len() / 2]
}

fn between_1_and_300(start: u32) -> ConcurrencyLimit {
    ConcurrencyLimit::between(1, 300).starting_at(start)
}

#[test]
fn the_places_of_a_service_are_found_from_far_below_and_from_far_above() {
    for places in [10, 40, 150] {
        let service = Service::new(places, LATENCY).spread(0.3);
        for start in [1, 20, 300] {
            let found = f64::from(settled(&service.serve(between_1_and_300(start), 2 * TASKS)));
            let off = found / f64::from(places) - 1.0;
            assert!((-0.1..0.3).contains(&off), "{places} places, from {start}: {found}");
        }
    }
}

#[test]
fn a_service_that_is_slower_for_a_while_keeps_its_places() {
    let service = Service::new(40, LATENCY).spread(0.3).slower(10 * SECOND..20 * SECOND, 3.0);
    let served = service.serve(between_1_and_300(20), TASKS);
    // 800 per second, but a third of that for 10 s.
    let best = f64::from(TASKS) / (f64::from(TASKS) / 800.0 + 10.0 * 2.0 / 3.0);
    assert!(served.throughput_per_s > 0.9 * best, "{} of {best}", served.throughput_per_s);
    assert!((36..=52).contains(&settled(&served)), "{}", settled(&served));
}

#[test]
fn who_is_refused_stops_asking_for_more() {
    let service = Service::new(40, LATENCY).spread(0.3).refusing();
    for start in [1, 20, 300] {
        let served = service.serve(between_1_and_300(start), TASKS);
        assert!((34..=42).contains(&settled(&served)), "from {start}: {}", settled(&served));
        // Starting at 300, most refusals are in the first second.
        assert!(served.refused < 0.15, "from {start}: {}", served.refused);
    }
}

#[test]
fn durations_that_vary_widely_do_not_drive_the_limit_down() {
    // One task in a hundred takes ten times the median.
    let served = Service::new(40, LATENCY).spread(1.0).serve(between_1_and_300(20), TASKS);
    assert!((30..=50).contains(&settled(&served)), "{}", settled(&served));
}

#[test]
fn a_limit_that_is_not_reached_stays() {
    for callers in [1, 10] {
        let service = Service::new(40, LATENCY).spread(0.3).callers(callers);
        let served = service.serve(between_1_and_300(20), TASKS);
        assert!(served.limits.iter().all(|limit| *limit == 20));
    }
}

/// Ends tasks that each ran alone, until `limit` has seen `ends` of them.
fn note(limit: &mut ConcurrencyLimit, from: Duration, ends: u32, is_success: bool) -> Duration {
    let ended = |number: u32| from + LATENCY * number;
    for number in 1..=ends {
        let running = limit.current();
        limit.note_end(Sample { ended: ended(number), ran: LATENCY, running, is_success });
    }
    ended(ends)
}

#[test]
fn an_outage_drives_the_limit_to_its_least_and_it_comes_back() {
    let mut limit = ConcurrencyLimit::between(2, 300).starting_at(40);
    let down = note(&mut limit, SECOND, 1000, false);
    assert_eq!(limit.current(), 2);
    note(&mut limit, down, 2000, true);
    assert!(limit.current() > 40, "{}", limit.current());
}

#[test]
fn one_failure_in_twenty_is_nobody_s_fault() {
    let mut limit = ConcurrencyLimit::between(1, 100).starting_at(100);
    let mut now = SECOND;
    let mut least = 100;
    for _ in 0..500 {
        now = note(&mut limit, now, 1, false);
        now = note(&mut limit, now, 19, true);
        least = least.min(limit.current());
    }
    // A probe halves the limit.
    assert_eq!((limit.current(), least), (100, 50));
}

#[test]
fn a_least_that_is_too_many_does_not_hide_how_fast_few_are() {
    let served =
        Service::new(10, LATENCY).spread(0.3).serve(ConcurrencyLimit::between(40, 300), TASKS);
    assert_eq!(settled(&served), 40);
    assert!(served.limits.iter().any(|limit| *limit <= 10), "it was never probed");
}

#[test]
fn equal_bounds_are_a_fixed_limit() {
    let served =
        Service::new(10, LATENCY).refusing().serve(ConcurrencyLimit::between(12, 12), TASKS);
    assert!(served.limits.iter().all(|limit| *limit == 12));
}
