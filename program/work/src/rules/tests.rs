use proptest::prelude::*;

use super::*;

const MIB: u64 = 1 << 20;
const FRESH_BYTES: u64 = 20 * MIB;

fn pool<'a>(
    jobs: usize,
    kept: &'a KeptMemory,
    processes: &[(ProcessPhase, u64)],
) -> ProcessPool<'a> {
    let seen = |(number, &(phase, mib)): (u64, &(ProcessPhase, u64))| ProcessSnapshot {
        number,
        phase,
        turn: if phase == ProcessPhase::Starting { 0 } else { number },
        loaded_turn: None,
        command: using(mib * MIB),
        kept,
    };
    ProcessPool {
        limits: RunnerLimits::strict(jobs.try_into().unwrap(), 1024 * MIB),
        processes: (1..).zip(processes).map(seen).collect(),
        fresh_bytes: FRESH_BYTES,
        waits_for_machine: false,
        is_braking: false,
    }
}

fn using(used_bytes: u64) -> CommandFacts {
    CommandFacts { used_bytes, ..command_of(used_bytes) }
}

fn need(kind: &str, mib: u64) -> TaskNeed<'_> {
    TaskNeed { kind, load: kind, bytes: Some(mib * MIB), spread_bytes: 0, is_rerun: false }
}

#[test]
fn a_loaded_model_stays_for_its_kind_and_makes_way_for_another() {
    let mut kept = KeptMemory::default();
    kept.note("embed", 700 * MIB);
    let pool = pool(2, &kept, &[(ProcessPhase::Idle, 720)]);
    let start = Placement::Start { number: 1, used_bytes: 720 * MIB, reservation_bytes: 840 * MIB };
    assert_eq!(pool.place(need("embed", 820)), start);
    assert_eq!(pool.place(need("ocr", 500)), Placement::Stop(1));
    assert!(!kept.is_leak(700 * MIB, pool.limits));
}

#[test]
fn a_model_keeps_its_time_slice_only_against_tasks_that_came_after_it() {
    let mut kept = KeptMemory::default();
    kept.note("embed", 700 * MIB);
    let mut pool = pool(2, &kept, &[(ProcessPhase::Idle, 720)]);
    pool.processes[0].loaded_turn = Some(1);
    assert_eq!(pool.place(need("ocr", 500)), Placement::NoMemory);
    let overtakes = |turn| pool.may_lease(need("embed", 820), Some((need("ocr", 500), turn)));
    assert_eq!([1, 0].map(overtakes), [true, false]);
}

#[test]
fn the_first_task_beside_large_imports_gets_room_to_grow() {
    let kept = KeptMemory::default();
    let pool = ProcessPool { fresh_bytes: 400 * MIB, ..pool(2, &kept, &[]) };
    assert_eq!(pool.whole_bytes(TaskNeed { bytes: None, ..need("ocr", 0) }), 800 * MIB);
}

#[test]
fn small_tasks_overtake_only_while_older_ones_are_in_the_way() {
    let kept = KeptMemory::default();
    let pool = pool(4, &kept, &[(ProcessPhase::Busy, 300), (ProcessPhase::Idle, 20)]);
    let overtakes = |turn| pool.may_lease(need("small", 60), Some((need("large", 900), turn)));
    assert_eq!([1, 0].map(overtakes), [true, false]);
}

proptest! {
    /// Small tasks never run out, and take every chance. Tasks end in the order of their starts,
    /// and keep any memory.
    #[test]
    fn the_budget_holds_and_every_task_starts_in_the_end(
        processes in prop::collection::vec(
            (prop::sample::select(&[ProcessPhase::Starting, ProcessPhase::Idle, ProcessPhase::Busy, ProcessPhase::Ending][..]), 20..240_u64), 0..5),
        (small_mib, large_mib, kept_mib) in (1..300_u64, 1..2000_u64, 0..200_u64),
        is_rerun: bool,
        keeps in prop::collection::vec(any::<bool>(), 40),
    ) {
        let mut kept = KeptMemory::default();
        kept.note("large", kept_mib * MIB);
        let mut pool = pool(4, &kept, &processes);
        let mut turn = 4;
        let small = need("small", small_mib);
        let large = TaskNeed { is_rerun, ..need("large", large_mib) };
        for keeps in keeps {
            while let Some(next) = [large, small].into_iter().find(|it| pool.may_lease(*it, Some((large, 4)))) {
                let (number, phase, bytes) = match pool.place(next) {
                    Placement::Start { number, reservation_bytes, .. } => (number, ProcessPhase::Busy, reservation_bytes),
                    Placement::Stop(number) => (number, ProcessPhase::Ending, 0),
                    _ => break,
                };
                let process = pool.processes.iter_mut().find(|it| it.number == number).unwrap();
                prop_assert!(matches!(process.phase, ProcessPhase::Idle | ProcessPhase::Starting));
                turn += 1;
                let estimate = Estimate::exactly(bytes.max(process.command.reserved_bytes()));
                *process = ProcessSnapshot { phase, turn, command: CommandFacts { estimate, ..process.command }, ..*process };
                let reserved_bytes: u64 = pool.processes.iter().map(|it| it.command.reserved_bytes()).sum();
                prop_assert!(reserved_bytes <= pool.limits.budget_bytes);
                if phase == ProcessPhase::Busy && next.kind == "large" {
                    return Ok(());
                }
            }
            let changing = pool.processes.iter().enumerate().filter(|(_, it)| it.phase != ProcessPhase::Idle);
            if let Some((index, _)) = changing.min_by_key(|(_, it)| it.turn) {
                let ended = pool.processes.remove(index);
                let bytes = if keeps && ended.turn > 0 { ended.command.reserved_bytes() } else { FRESH_BYTES };
                let idle = ProcessSnapshot { phase: ProcessPhase::Idle, command: using(bytes), ..ended };
                pool.processes.extend((ended.phase != ProcessPhase::Ending).then_some(idle));
            }
            if pool.processes.is_empty() || pool.wants_process(small, FRESH_BYTES) {
                turn += 1;
                let phase = ProcessPhase::Starting;
                let command = command_of(FRESH_BYTES);
                pool.processes.push(ProcessSnapshot { number: turn, phase, turn: 0, loaded_turn: None, command, kept: &kept });
            }
        }
        prop_assert!(false, "the large task still waits: {pool:?}");
    }
}
