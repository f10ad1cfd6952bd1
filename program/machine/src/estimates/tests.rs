use super::*;

#[test]
fn a_kind_is_called_after_its_program() {
    let program = |words: &[&str]| {
        CommandKind::of(&words.iter().map(OsString::from).collect::<Vec<_>>()).program
    };
    assert_eq!(program(&["LC_ALL=C /usr/bin/sort -u {} | uniq"]), "sort");
    assert_eq!(program(&["grep", "-c", "a b"]), "grep");
    assert_eq!(program(&["X=1"]), "");
}

const MIB: u64 = 1 << 20;

fn features(arguments: u64, input_bytes: u64) -> Features {
    Features { kind: 1, arguments, input_bytes }
}

fn mib(expected: u64, claim: u64) -> Estimate {
    Estimate { expected_bytes: expected * MIB, claim_bytes: claim * MIB }
}

/// Commands with the arguments 1, 2 and so on, from the sizes of their inputs and their peaks in
/// MiB.
fn peaks(all: &[(u64, u64)]) -> Peaks {
    let mut peaks = Peaks::default();
    for (arguments, (input_bytes, peak)) in (1..).zip(all) {
        peaks.add(Peak { features: features(arguments, *input_bytes), bytes: peak * MIB });
    }
    peaks
}

/// A command that has these sizes in MiB, one for each second, and gets no processor time.
fn history(sizes: &[u64], is_busy: bool) -> UsageHistory {
    let mut history = UsageHistory::default();
    for (second, bytes) in (1..).zip(sizes.iter().map(|size| size * MIB)) {
        let ran = Duration::from_secs(second);
        history.grant();
        history.observe(Observation { ran, used_bytes: bytes, is_busy, ..Observation::default() });
    }
    history
}

#[test]
fn peaks_predict_by_the_same_command_then_by_the_input_and_then_by_their_mean() {
    let mut on_a_line = peaks(&[(10, 200), (20, 300), (30, 400)]);
    assert_eq!(on_a_line.prior(features(1, 10)), Some(Prior::Repeated(mib(200, 210))));
    assert_eq!(
        on_a_line.prior(features(1, 25)),
        Some(Prior::Similar(mib(350, 350))),
        "its file has changed"
    );
    assert_eq!(on_a_line.prior(features(9, 61)), Some(Prior::Unknown));
    assert_eq!(on_a_line.prior(Features::default()), None);
    let mut scattered = peaks(&[(10, 100), (20, 400), (30, 100)]);
    assert_eq!(scattered.prior(features(9, 15)), Some(Prior::Similar(mib(200, 400))));
}

#[test]
fn beyond_the_largest_known_input_the_estimate_is_in_proportion_to_the_input() {
    let prior = |known, input| peaks(known).prior(features(9, input)).and_then(Prior::known);
    assert_eq!(prior(&[(80, 160)], 100), Some(mib(200, 200)));
    assert_eq!(prior(&[(80, 160)], 40), Some(mib(160, 160)));
    assert_eq!(prior(&[(10, 200), (20, 300), (30, 400)], 45), Some(mib(600, 600)));
    assert_eq!(prior(&[(0, 160)], 0), Some(mib(160, 160)));
}

#[test]
fn only_new_peaks_of_kinds_that_matter_are_stored() {
    assert_eq!(peaks(&[(0, 1), (0, 2)]).take_unsaved(), []);
    let mut mixed = peaks(&[(0, 1), (0, 100)]);
    assert_eq!([mixed.take_unsaved().len(), mixed.take_unsaved().len()], [2, 0]);
}

#[test]
fn a_claim_rises_eight_times_as_fast_as_a_surprise_up_to_a_part_of_the_budget() {
    let space = Budgets { budget_bytes: 1000 * MIB, is_strict: true, tightest_bytes: 1000 * MIB };
    let estimate = |sizes| {
        Prior::Given(100 * MIB).estimate(0, &history(sizes, true), &RunningPeers::default(), space)
    };
    assert_eq!(estimate(&[90]), mib(100, 100));
    assert_eq!(estimate(&[110]), mib(180, 180));
    assert_eq!(estimate(&[300]), mib(750, 750));
    assert_eq!(estimate(&[300, 300]), mib(300, 750), "it may be between two steps");
    assert_eq!(estimate(&[300; 12]), mib(300, 500), "it has reached its size");
    assert_eq!(estimate(&[900]), mib(900, 900));
}

#[test]
fn an_unknown_command_keeps_its_claim_through_a_rest() {
    let space = Budgets { budget_bytes: 1000 * MIB, is_strict: false, tightest_bytes: 1000 * MIB };
    let claim_mib = |is_busy| {
        let history = history(&[200; 30], is_busy);
        let estimate = Prior::Unknown.estimate(0, &history, &RunningPeers::default(), space);
        estimate.claim_bytes / MIB
    };
    assert_eq!([true, false].map(claim_mib), [250, 750]);
}

#[test]
fn a_sleeping_command_becomes_idle_and_then_lasting_but_a_starved_one_works() {
    use EndOutlook::{Idle, Lasting, Working};
    let after = |is_busy, usual| {
        [10, 11, 121, 601].map(|seconds| history(&vec![50; seconds], is_busy).end_outlook(usual))
    };
    assert_eq!(after(false, None), [Working, Idle, Lasting, Lasting]);
    assert_eq!(after(true, None), [Working, Working, Working, Idle]);
    assert_eq!(after(false, Some(Duration::from_secs(100))), [Working, Working, Working, Lasting]);
}

#[test]
fn an_unknown_command_may_load_its_input_until_one_of_its_kind_reads_in_pieces() {
    let space = Budgets { budget_bytes: 1000 * MIB, is_strict: false, tightest_bytes: 1000 * MIB };
    let expected_mib = |input_mib: u64, reads_in_pieces| {
        let mut peer = history(&[10; 5], true);
        peer.last.reads_in_pieces = reads_in_pieces;
        let mut peers = RunningPeers::default();
        peers.add(Prior::Unknown, &peer);
        let waiting = UsageHistory::default();
        Prior::Unknown.estimate(input_mib * MIB, &waiting, &peers, space).expected_bytes / MIB
    };
    assert_eq!([expected_mib(400, false), expected_mib(400, true)], [400, 10]);
    assert_eq!(expected_mib(5000, false), 10, "no command can load that");
}

#[test]
fn a_run_that_only_confirms_a_brief_kind_saves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let (file, kind) = (folder.path().join("learned"), Arc::<str>::from("echo"));
    let open = || Learning::of_file(Some(file.clone()), |problem| panic!("{problem}"));
    let stored_runs_after = |milliseconds| {
        let mut learning = open();
        let ran = Duration::from_millis(milliseconds);
        learning.add(Measurement { kind: kind.clone(), size_bytes: None, ran, peak_bytes: None });
        learning.take_unsaved(Vec::new()).save().unwrap();
        open().forecast(&kind, None).unwrap().runs
    };
    assert_eq!([2, 2, 2, 2, 2, 9, 900, 2].map(stored_runs_after), [1, 2, 3, 4, 4, 4, 5, 6]);
}

#[test]
fn the_description_of_a_kind_is_the_estimate_that_a_new_command_gets() {
    let mut growing = peaks(&[(10 * MIB, 70), (20 * MIB, 96), (30 * MIB, 110)]);
    assert_eq!(growing.describe(1).unwrap(), "52 MiB + 2.0 MiB/MiB, and up to 4 MiB more");
    assert_eq!(growing.prior(features(9, 25 * MIB)), Some(Prior::Similar(mib(102, 106))));
    assert_eq!(peaks(&[(0, 30), (0, 50)]).describe(1).unwrap(), "40 MiB, and up to 10 MiB more");
}
