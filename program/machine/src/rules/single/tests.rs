//! Sizes are in MiB, and the budget is 1,600.

use std::time::Duration;

use super::*;
use crate::rules::tests::{MIB, PLENTY, available, runs, waits};

fn unknown(entry: Entry) -> Entry {
    Entry { is_guess: true, ..entry }
}

#[test]
fn an_unknown_command_starts_in_a_full_budget_unless_hundreds_do() {
    let mut entries = vec![runs(1, 1500, 1700), waits(2, 1500)];
    entries.extend((3..500).map(|member| unknown(waits(member, 0))));
    assert_eq!(LedgerView::new(entries, available(3200)).ready().count(), 101);
}

#[test]
fn a_large_command_does_not_starve_behind_unknown_ones() {
    let entries = vec![waits(1, 1500), unknown(runs(2, 0, 900))];
    assert_eq!(LedgerView::new(entries, available(1100)).ready().count(), 1, "it waits");
}

#[test]
fn a_server_is_not_paused_for_a_request() {
    let mut server = SingleCommand::default();
    let states = [(1, 10, 300), (9, 10, 300), (10, 1700, 300), (11, 1700, 350), (12, 1700, 450)]
        .map(|(seconds, build_mib, server_mib)| {
            let own = unknown(runs(2, 0, server_mib));
            server.observe(Observation::of_size(Duration::from_secs(seconds), own.used_bytes));
            server
                .decide(&LedgerView::new(vec![runs(1, 100, build_mib), own], PLENTY), &own)
                .state()
        });
    assert_eq!(states[..4], [EntryState::Running; 4]);
    assert_eq!(states[4], EntryState::Paused, "it has grown by more than its allowance");
}

#[test]
fn the_largest_growing_command_is_ended_before_the_machine_runs_out() {
    assert_eq!(runaways(149, 0), [2]);
    assert!(runaways(151, 0).is_empty());
}

#[test]
fn a_command_may_use_the_swap_before_it_is_ended() {
    let with_swap = |mib: u64| mib * MIB;
    assert!(runaways(0, with_swap(1000)).is_empty());
    assert!(runaways(50, with_swap(100)).is_empty());
    assert_eq!(runaways(50, with_swap(50)), [2]);
}

/// Which of two growing commands, of 200 and 1650 MiB, have to end.
fn runaways(available_mib: u64, free_swap_bytes: u64) -> Vec<u64> {
    let ledger = LedgerView::new(vec![runs(1, 0, 200), runs(2, 0, 1650)], available(available_mib));
    let runaways = ledger.holders().filter(|it| ledger.is_runaway(it, free_swap_bytes));
    runaways.map(|it| it.member).collect()
}

/// The most that so many unknown commands use together, if each grows to `size_mib` and they start
/// `gap` rounds apart.
fn peak_mib(count: u64, size_mib: u64, gap: u64) -> u64 {
    let mut commands: Vec<(Entry, SingleCommand)> = Vec::new();
    let mut coming = (0..count).peekable();
    let mut peak_bytes = 0;
    for round in 0.. {
        while let Some(member) = coming.next_if(|member| member * gap <= round) {
            commands.push((unknown(runs(member, 0, 0)), SingleCommand::default()));
        }
        let ledger = LedgerView::new(commands.iter().map(|(entry, _)| *entry).collect(), PLENTY);
        peak_bytes = peak_bytes.max(ledger.used_bytes(MACHINE));
        commands.retain_mut(|(entry, single)| {
            single.observe(Observation::of_size(Duration::ZERO, entry.used_bytes));
            entry.state = single.decide(&ledger, entry).state();
            entry.used_bytes += if entry.state == EntryState::Running { 5 * MIB } else { 0 };
            entry.used_bytes <= size_mib * MIB
        });
        if commands.is_empty() && coming.peek().is_none() {
            break;
        }
    }
    peak_bytes / MIB
}

#[test]
fn eight_unknown_commands_of_up_to_half_the_machine_leave_it_a_tenth() {
    for size_mib in [300, 600, 1000] {
        for gap in [0, 3, 20, 100] {
            let peak_mib = peak_mib(8, size_mib, gap);
            assert!(peak_mib <= 1800, "{peak_mib} for {size_mib} each, {gap} rounds apart");
        }
    }
}

#[test]
fn an_older_command_that_grows_late_lets_a_large_one_finish_but_never_waits_for_a_paused_one() {
    let states = |state| {
        let entries = [unknown(runs(1, 0, 450)), Entry { state, ..unknown(runs(2, 0, 1150)) }];
        let ledger = LedgerView::new(entries.to_vec(), available(400));
        entries.map(|own| {
            let mut single = SingleCommand::default();
            single.observe(Observation::of_size(Duration::ZERO, own.used_bytes));
            single.decide(&ledger, &own).state()
        })
    };
    assert_eq!(states(EntryState::Running), [EntryState::Paused, EntryState::Running]);
    assert_eq!(states(EntryState::Paused), [EntryState::Running; 2]);
}

#[test]
fn a_command_that_refuses_its_pause_is_ended_before_a_larger_one_that_fits() {
    let entries = [runs(1, 0, 1200), Entry { may_pause: false, ..runs(2, 0, 700) }];
    let ledger = LedgerView::new(entries.to_vec(), available(100));
    assert_eq!(entries.map(|it| ledger.is_runaway(&it, 0)), [false, true]);
}

#[test]
fn a_command_within_the_budget_waits_for_one_that_refuses_its_pause_while_memory_is_short() {
    let refuser = Entry { may_pause: false, is_growing: false, ..runs(2, 0, 700) };
    let is_squeezed = |own: Entry, other, available_mib| {
        LedgerView::new(vec![own, other], available(available_mib)).is_squeezed(&own)
    };
    assert!(is_squeezed(runs(1, 0, 1200), refuser, 150));
    assert!(!is_squeezed(runs(1, 0, 1200), refuser, 1000));
    assert!(!is_squeezed(runs(1, 0, 1200), Entry { may_pause: true, ..refuser }, 150));
}
