//! The rules, case by case. Sizes are in MiB, and the budget is 1,600.

use std::time::Duration;

use tripod_model::Priority;

use super::single::SingleCommand;
use super::*;
use crate::estimates::Observation;
use crate::resources::{Name, Use, Uses};

pub(super) const MIB: u64 = 1 << 20;
const NOW: Duration = Duration::from_secs(1000);

pub(crate) const PLENTY: Readings = Readings {
    now: NOW,
    group: 0,
    available_bytes: 1 << 40,
    machine_available_bytes: 1 << 40,
    stalled_percent: 0,
    jobs: 8,
};

/// A waiting command. Members with lower numbers have come earlier.
pub(super) fn waits(member: u64, need: u64) -> Entry {
    let entry = Entry {
        budget_bytes: 1600 * MIB,
        machine_budget_mib: 1600,
        may_pause: true,
        tokens_max: u16::MAX,
        ..Entry::default()
    };
    Entry { member, arrived: Duration::from_secs(member), need_bytes: need * MIB, ..entry }
}

/// A running command that still grows, with its need and what it uses.
pub(super) fn runs(member: u64, need: u64, used: u64) -> Entry {
    let started = Duration::from_secs(900 + member);
    let used_bytes = used * MIB;
    Entry {
        state: EntryState::Running,
        started,
        active: NOW,
        used_bytes,
        is_growing: true,
        ..waits(member, need)
    }
}

fn idle(entry: Entry) -> Entry {
    Entry { active: NOW - 2 * crate::tuning::HOLDER_IDLE_AFTER, ..entry }
}

/// A command that works, but no longer grows.
fn steady(entry: Entry) -> Entry {
    Entry { is_growing: false, ..entry }
}

/// A steady command that has run for longer than is expected of an unknown one.
fn lasting(entry: Entry) -> Entry {
    Entry { started: Duration::from_secs(100), ..steady(entry) }
}

pub(super) fn with_gpus(count: u8, units: u64, entry: Entry) -> Entry {
    let mut uses = Uses::default();
    uses.0[0] = Use { name: Name::parse("gpu").unwrap(), count, depth: 0, pool: 0b11, units };
    Entry { uses, ..entry }
}

pub(super) fn available(mib: u64) -> Readings {
    Readings { available_bytes: mib * MIB, machine_available_bytes: mib * MIB, ..PLENTY }
}

/// What each waiting command is told.
#[track_caller]
fn check_queue(readings: Readings, entries: &[Entry], expected: &[&str]) {
    let ledger = LedgerView::new(entries.to_vec(), readings);
    let told: Vec<_> =
        ledger.queue().map(|(_, claim)| claim.map_or_else(WaitCause::name, |_| "starts")).collect();
    assert_eq!(told, expected);
}

/// The entries after each member has taken its turn.
fn settled(readings: Readings, entries: &[Entry]) -> Vec<Entry> {
    let mut entries = entries.to_vec();
    for at in 0..entries.len() {
        while let Some(next) =
            LedgerView::new(entries.clone(), readings).step(entries[at].member, true).pop()
        {
            entries[at] = next;
        }
        let own = entries[at];
        if own.is_holder() && !own.has_cap {
            let mut single = SingleCommand::new(&own, 0);
            single.observe(Observation::of_size(Duration::ZERO, own.used_bytes));
            entries[at].state = single
                .decide(
                    &LedgerView::new(entries.clone(), Readings { group: own.group, ..readings }),
                    &own,
                )
                .state();
        }
    }
    entries
}

#[track_caller]
fn check_states(readings: Readings, entries: &[Entry], expected: &[EntryState]) {
    assert_eq!(
        settled(readings, entries).iter().map(|entry| entry.state).collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn commands_start_by_priority_while_their_shares_fit() {
    check_queue(
        PLENTY,
        &[waits(1, 800), waits(2, 800), waits(3, 1)],
        &["starts", "starts", "memory"],
    );
    check_queue(PLENTY, &[runs(1, 100, 1000), waits(2, 601)], &["memory"]);
    check_queue(PLENTY, &[runs(1, 50, 50), waits(2, 99_999)], &["starts"]);
    let urgent = Entry { priority: Priority::High, ..waits(2, 900) };
    check_states(PLENTY, &[waits(1, 900), urgent], &[EntryState::Waiting, EntryState::Running]);
}

#[test]
fn small_commands_overtake_only_with_what_the_first_can_do_without() {
    let old = runs(1, 600, 0);
    let large = waits(2, 1200);
    check_queue(
        PLENTY,
        &[old, large, waits(3, 300), waits(4, 300), waits(5, 100)],
        &["memory", "starts", "queue", "starts"],
    );
    check_queue(PLENTY, &[old, large, runs(3, 300, 0), waits(4, 300)], &["memory", "queue"]);
}

#[test]
fn other_programs_delay_a_start_only_while_a_command_can_end() {
    // The floor of 200, the 300 that the first has yet to allocate, and 400 for the second
    // make 900.
    check_queue(available(900), &[runs(1, 500, 200), waits(2, 400)], &["starts"]);
    check_queue(available(899), &[runs(1, 500, 200), waits(2, 400)], &["machine"]);
    check_queue(available(1), &[idle(runs(1, 500, 200)), waits(2, 400)], &["starts"]);
}

#[test]
fn a_guess_of_an_earlier_release_takes_half_at_most_and_does_not_wait_for_idle_commands() {
    let guess = |member| Entry { is_guess: true, ..waits(member, 2048) };
    check_queue(PLENTY, &[guess(1), guess(2), guess(3)], &["starts", "starts", "memory"]);
    check_queue(PLENTY, &[runs(1, 1200, 0), guess(2)], &["memory"]);
    check_states(PLENTY, &[idle(runs(1, 1200, 0)), guess(2)], &[EntryState::Running; 2]);
}

#[test]
fn when_nobody_works_holders_give_up_what_they_have_not_used() {
    let upstream = Entry { peak_bytes: 10 * MIB, ..runs(1, 1000, 10) };
    check_states(PLENTY, &[upstream, waits(2, 1000)], &[EntryState::Running, EntryState::Waiting]);
    check_states(PLENTY, &[idle(upstream), waits(2, 1000)], &[EntryState::Running; 2]);
    assert_eq!(settled(PLENTY, &[idle(upstream)])[0].need_bytes, 1000 * MIB, "nobody waits");
}

#[test]
fn a_command_that_waits_for_idle_ones_holds_up_nobody() {
    check_queue(PLENTY, &[runs(1, 500, 500), waits(2, 1300), waits(3, 500)], &["memory", "queue"]);
    check_queue(
        available(1299),
        &[idle(runs(1, 500, 500)), waits(2, 1300), waits(3, 500)],
        &["memory", "starts"],
    );
}

#[test]
fn beside_lasting_commands_one_starts_beyond_the_budget_if_the_machine_has_the_memory() {
    let server = runs(1, 500, 500);
    let large = waits(2, 1300);
    check_queue(available(1300), &[idle(server), large, waits(3, 1300)], &["starts", "memory"]);
    // The floor of 200 stays free beside a command that works.
    check_queue(available(1500), &[lasting(server), large], &["starts"]);
    check_queue(available(1499), &[lasting(server), large], &["memory"]);
    check_queue(PLENTY, &[steady(server), large], &["memory"]);
    let known_to_be_long = Entry { expected: Some(Duration::from_secs(450)), ..lasting(server) };
    check_queue(PLENTY, &[known_to_be_long, large], &["memory"]);
    let of_stopped_run = Entry { state: EntryState::Paused, ..idle(server) };
    check_queue(PLENTY, &[of_stopped_run, large], &["starts"]);
}

#[test]
fn nobody_waits_behind_a_caller_with_earlier_rules_that_will_not_start() {
    let old = Entry { machine_budget_mib: 0, ..waits(2, 1300) };
    check_queue(PLENTY, &[idle(runs(1, 500, 500)), old, waits(3, 1300)], &["memory", "starts"]);
}

#[test]
fn commands_of_a_pipeline_wait_only_briefly_for_each_other() {
    let rested = Entry { active: NOW - Duration::from_secs(3), ..runs(1, 1000, 1000) };
    let pipe =
        |writer, reader| [Entry { output_pipe: 7, ..writer }, Entry { input_pipe: 7, ..reader }];
    check_queue(PLENTY, &[rested, waits(2, 1000)], &["memory"]);
    check_queue(PLENTY, &pipe(rested, waits(2, 1000)), &["starts"]);
    check_queue(PLENTY, &pipe(waits(2, 1000), rested), &["starts"]);
    check_states(PLENTY, &pipe(runs(1, 1000, 1000), runs(2, 100, 900)), &[EntryState::Running; 2]);
}

#[test]
fn no_memory_is_kept_free_for_a_command_that_does_not_grow() {
    use EntryState::{Paused, Running};
    let server = runs(1, 200, 200);
    let paused = |used| Entry { state: Paused, ..runs(2, 100, used) };
    // The last 16 MiB of a budget are its pause margin.
    check_states(PLENTY, &[steady(server), paused(1383)], &[Running, Running]);
    check_states(PLENTY, &[steady(server), paused(1401)], &[Running, Paused]);
    check_states(PLENTY, &[lasting(server), paused(1401)], &[Running, Running]);
    check_states(available(170), &[lasting(server), paused(1401)], &[Running, Paused]);
}

#[test]
fn long_commands_take_turns_on_the_processors() {
    let two = Readings { jobs: 2, ..PLENTY };
    let takes = |seconds, load, entry| Entry {
        expected: Some(Duration::from_secs(seconds)),
        load,
        ..entry
    };
    let suite = |member| takes(60, 1, waits(member, 1));
    check_queue(two, &[suite(1), suite(2), suite(3)], &["starts", "starts", "processors"]);
    let busy = Entry { load: 2, ..runs(1, 1, 1) };
    let short = takes(1, 2, waits(3, 1));
    let sleeper = takes(60, 0, waits(4, 1));
    let unknown = waits(5, 1);
    check_queue(
        two,
        &[busy, suite(2), short, sleeper, unknown],
        &["processors", "starts", "starts", "starts"],
    );
    check_queue(two, &[lasting(busy), suite(2)], &["starts"]);
    check_queue(two, &[busy, Entry { priority: Priority::High, ..suite(2) }], &["starts"]);
    check_queue(two, &[Entry { load: 2, ..runs(3, 1, 1) }, suite(2)], &["starts"]);
}

#[test]
fn runs_do_not_wait_for_each_others_services() {
    let service = |member| Entry { has_cap: true, ..runs(member, 900, 900) };
    let task = Entry { member: 1, number: 1, has_cap: true, may_rerun: true, ..waits(3, 600) };
    let ledger = LedgerView::new(vec![service(1), service(2), task], PLENTY);
    let claim = ledger.ready().next().unwrap();
    assert!(LedgerView::new(vec![service(1), service(2), claim], PLENTY).fits(&claim));
}

#[test]
fn a_command_in_a_control_group_is_bound_by_its_budget_and_by_that_of_the_machine() {
    use EntryState::{Paused, Running};
    let within = |group, entry| Entry { group, budget_bytes: 800 * MIB, ..entry };
    let first = within(7, runs(1, 500, 500));
    check_queue(PLENTY, &[first, within(7, waits(2, 301))], &["memory"]);
    check_queue(
        PLENTY,
        &[first, within(8, waits(2, 700)), within(9, waits(3, 700))],
        &["starts", "memory"],
    );
    check_queue(PLENTY, &[first, waits(2, 1101)], &["memory"]);
    check_states(PLENTY, &[first, within(7, runs(2, 300, 400))], &[Running, Paused]);
    check_states(PLENTY, &[first, within(8, runs(2, 300, 400))], &[Running, Running]);
    check_states(PLENTY, &[runs(1, 1300, 1300), within(8, runs(2, 300, 400))], &[Running, Paused]);
    let with_earlier_rules = Entry { machine_budget_mib: 0, ..first };
    check_queue(PLENTY, &[with_earlier_rules, waits(2, 1101)], &["memory"]);
}

#[test]
fn all_control_groups_share_the_resources() {
    let elsewhere = with_gpus(2, 0b11, Entry { group: 7, ..runs(1, 1, 0) });
    check_queue(PLENTY, &[elsewhere, with_gpus(1, 0, waits(2, 1))], &["resource"]);
}

#[test]
fn a_nested_command_keeps_its_units_after_the_outer_one_has_ended() {
    let mut nested = with_gpus(2, 0b11, Entry { is_nested: true, ..runs(1, 1, 0) });
    nested.uses.0[0].depth = 1;
    check_queue(PLENTY, &[nested, with_gpus(1, 0, waits(2, 1))], &["resource"]);
}

#[test]
fn nobody_but_a_nested_command_overtakes_with_a_resource() {
    let holder = with_gpus(1, 0b01, runs(1, 1500, 0));
    let both = with_gpus(2, 0, waits(2, 1));
    let one = with_gpus(1, 0, waits(3, 500));
    check_queue(PLENTY, &[holder, both, one], &["resource", "resource"]);
    let after = settled(PLENTY, &[holder, both, Entry { is_nested: true, ..one }]);
    assert_eq!((after[2].state, after[2].uses.0[0].units), (EntryState::Running, 0b10));
}

#[test]
fn a_run_that_is_alone_keeps_to_its_own_budget() {
    let of_run =
        |number, entry| Entry { member: 1, number, has_cap: true, may_rerun: true, ..entry };
    let run =
        [of_run(1, runs(1, 1000, 1000)), of_run(2, runs(2, 1000, 1000)), of_run(3, waits(3, 1000))];
    check_queue(PLENTY, &run, &["starts"]);
    assert!(LedgerView::new(run.to_vec(), PLENTY).shared_pools(1, None).is_empty());
    let with_rival = [&run[..], &[runs(9, 1, 1)]].concat();
    check_queue(PLENTY, &with_rival, &["memory"]);
    assert_eq!(
        LedgerView::new(with_rival, PLENTY).shared_pools(1, None)[0].budget_bytes,
        1600 * MIB
    );
}

#[test]
fn a_command_grows_while_the_older_ones_keep_room() {
    use EntryState::{Paused, Running};
    let beside = |older, room| {
        check_states(PLENTY, &[older, runs(2, 100, room - 1)], &[Running, Running]);
        check_states(PLENTY, &[older, runs(2, 100, room)], &[Running, Paused]);
    };
    beside(runs(1, 800, 100), 800);
    // An unknown one claims eight times its size: up to three quarters, and half once it has
    // settled.
    beside(runs(1, 0, 50), 1200);
    beside(runs(1, 0, 300), 400);
    beside(steady(runs(1, 0, 500)), 800);
    // After a while, twice its size is enough.
    beside(steady(runs(1, 0, 200)), 1200);
    check_states(PLENTY, &[runs(1, 100, 1700), runs(2, 400, 400)], &[Running; 2]);
}

#[test]
fn a_paused_command_goes_on_when_there_is_room_or_nobody_works() {
    use EntryState::{Paused, Running};
    let paused = |used| Entry { state: Paused, ..runs(2, 100, used) };
    check_states(PLENTY, &[runs(1, 800, 0), paused(800)], &[Running, Paused]);
    check_states(PLENTY, &[runs(1, 800, 0), paused(799)], &[Running, Running]);
    check_states(PLENTY, &[idle(runs(1, 800, 0)), paused(900)], &[Running, Running]);
    check_states(PLENTY, &[paused(9999)], &[Running]);
}

#[test]
fn only_a_command_that_allows_it_is_evicted_and_never_the_oldest() {
    use EntryState::{Evicted, Paused, Running};
    let rerun = |entry| Entry { may_rerun: true, ..entry };
    let [a, b, c] = [1, 2, 3].map(|member| runs(member, 100, 600));
    check_states(PLENTY, &[a, b, c], &[Running, Paused, Paused]);
    check_states(PLENTY, &[rerun(a), b, c], &[Running, Paused, Paused]);
    check_states(PLENTY, &[a, rerun(b), c], &[Running, Evicted, Paused]);
    check_states(PLENTY, &[a, rerun(b), rerun(c)], &[Running, Paused, Evicted]);
}

#[test]
fn a_machine_that_is_short_brakes_all_but_the_oldest() {
    use EntryState::{Evicted, Paused, Running};
    let all =
        [runs(1, 200, 200), runs(2, 200, 200), Entry { may_rerun: true, ..runs(3, 200, 200) }];
    // A tenth of what other programs leave stays free, and the pause margin.
    check_states(available(90), &all, &[Running; 3]);
    check_states(available(80), &all, &[Running, Paused, Paused]);
    check_states(available(45), &all, &[Running, Paused, Evicted]);
}

#[test]
fn commands_that_use_little_are_not_killed_for_other_programs() {
    let small = [runs(1, 100, 100), Entry { may_rerun: true, ..runs(2, 100, 99) }];
    check_states(available(0), &small, &[EntryState::Running, EntryState::Paused]);
}

#[test]
fn stalls_delay_a_start_only_while_a_command_can_end() {
    let stalled = Readings { stalled_percent: 10, ..PLENTY };
    check_queue(stalled, &[waits(1, 100), waits(2, 100)], &["starts", "machine"]);
    check_queue(stalled, &[idle(runs(1, 100, 100)), waits(2, 100)], &["starts"]);
}

#[test]
fn builds_divide_the_processors() {
    let wants = |member, tokens| Entry { wants_tokens: true, tokens, ..runs(member, 1, 1) };
    let allowed = |entries: &[Entry]| {
        let ledger = LedgerView::new(entries.to_vec(), PLENTY);
        entries.iter().map(|entry| ledger.tokens_allowed(entry)).collect::<Vec<_>>()
    };
    assert_eq!(settled(PLENTY, &[wants(1, 0)])[0].tokens, 7);
    assert_eq!(allowed(&[wants(1, 7), wants(2, 0)]), [3, 0]);
    assert_eq!(settled(PLENTY, &[wants(1, 3), wants(2, 0)])[1].tokens, 3);
    assert_eq!(allowed(&(1..=8).map(|member| wants(member, 0)).collect::<Vec<_>>()), [0; 8]);
    assert_eq!(allowed(&[wants(1, 0), idle(runs(2, 1, 1))])[0], 7, "an editor is no job");
    assert_eq!(allowed(&[Entry { tokens_max: 3, ..wants(1, 0) }]), [3]);
    assert_eq!(allowed(&[Entry { used_bytes: 1401 * MIB, ..wants(1, 7) }]), [0], "memory is tight");
}

#[test]
fn starts_are_forecast_as_far_as_durations_are_known() {
    let takes = |seconds, entry| Entry { expected: Some(Duration::from_secs(seconds)), ..entry };
    let entries =
        [takes(109, runs(1, 900, 0)), takes(50, waits(2, 900)), waits(3, 900), waits(4, 900)];
    let starts = LedgerView::new(entries.to_vec(), PLENTY).starts();
    let left: Vec<_> =
        starts.into_iter().map(|(id, start)| (id.member, (start - NOW).as_secs())).collect();
    assert_eq!(left, [(2, 10), (3, 60)]);
    let overdue = [takes(1, runs(1, 900, 0)), waits(2, 900)];
    assert!(LedgerView::new(overdue.to_vec(), PLENTY).starts().is_empty());
}
