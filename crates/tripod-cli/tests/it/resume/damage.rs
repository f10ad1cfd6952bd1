//! A record is whole, or known not to be, and the log never makes a run fail.

use tripod_testing::is_installed;

use super::shell;
use crate::harness::can_mount;

const RUN: &str = r#"run() { : >ran; map --joblog jobs "$@" 'echo {} >>ran; echo out{}' ::: 1 2 3 | xargs; echo ran $(cat ran); }
    zero() { dd if=/dev/zero of=$1 bs=1 seek=$2 count=2 conv=notrunc 2>/dev/null; }
    log=.tripod/runs/1; events=$log/events.jsonl; run --resume >/dev/null 2>&1
"#;

#[test]
fn a_command_whose_saved_output_is_damaged_is_missed_or_runs_again() {
    let script = "zero $log/output/stdout 6; run --resume; run --resume --rerun
        run --log named >/dev/null; zero named/output/3.stdout 1; run --log named --resume 2>/dev/null";
    insta::assert_snapshot!(shell(&format!("{RUN}{script}")), @r"
    tripod: resuming run 1: 3 done, 0 failed, 0 left
    tripod: the output of 1 finished command is missing: a run that succeeds keeps none without --resume or --log, or else the log is damaged; --rerun repeats such commands
    out1 out3
    ran
    tripod: commands run again whose output is not in the log
    tripod: resuming run 1: 2 done, 0 failed, 1 left
    out1 out2 out3
    ran 2
    out1 out2
    ran
    ");
}

#[test]
fn a_damaged_line_is_named_and_costs_its_command() {
    let script = r#"IFS=: read -r line at _ < <(grep -nb '"ended","number":2' $events); zero $events $((at + 5))
        { run --resume; tripod why >/dev/null; } 2>&1 | sed "s/line $line /line N /"
        zero $events 20; run --resume 2>/dev/null"#;
    insta::assert_snapshot!(shell(&format!("{RUN}{script}")), @r"
    tripod: line N of .tripod/runs/1/events.jsonl is damaged; commands without an intact record run again
    tripod: resuming run 1: 2 done, 0 failed, 1 left
    out1 out2 out3
    ran 2
    tripod: line N of .tripod/runs/1/events.jsonl is damaged, and left out
    out1 out2 out3
    ran 1 2 3
    ");
}

#[test]
fn torn_and_missing_rows_of_both_job_logs_are_restored() {
    let script = r#"for table in jobs $log/joblog.tsv; do
            cut -f1,6- $table >whole; printf %s "$(sed '4d; 3s/....$//' $table)" >torn; cp torn $table
            run --resume 2>/dev/null; cut -f1,6- $table | cmp - whole
        done"#;
    assert_eq!(shell(&format!("{RUN}{script}")), "out1 out2 out3\nran\n".repeat(2));
}

#[test]
fn parallel_repeats_the_command_of_a_torn_row() {
    let script = r#"run() { tripod parallel -kj1 --joblog jobs --resume echo ::: one two; }
        run; printf %s "$(sed '3s/..$//' jobs)" >torn; cp torn jobs; run; cut -f9 jobs"#;
    insta::assert_snapshot!(shell(script), @r"
    one
    two
    tripod: the last row of jobs lacks its end, and does not count
    two
    Command
    echo one
    echo two
    ");
}

#[test]
fn parallel_repeats_the_command_of_a_zeroed_row() {
    let script = r"run() { tripod parallel -kj1 --joblog jobs --resume echo ::: one two; }
        run >/dev/null; sed '2s/^../@@/' jobs | tr @ '\0' >zeroed; cp zeroed jobs; run";
    assert_eq!(shell(script), "tripod: a row of jobs is damaged, and does not count\none\n");
}

#[test]
fn a_stopped_command_has_a_row_and_counts_alike_in_the_summary_and_the_report() {
    if !is_installed("jq") {
        return;
    }
    let script = r#"mkfifo up; counts() { jq -c '[.commands, .succeeded, .failed, .not_run]'; }
        for end in fail=1:false success=1:true; do
            map -j2 --json --log $end --joblog jobs --halt now,${end%:*} ::: 'echo >up; exec sleep 1000' "cat up; ${end#*:}" |
                tail -1 | counts
            tripod report --json $end | counts; cut -f7 jobs $end/joblog.tsv | xargs
        done"#;
    insta::assert_snapshot!(shell(script), @r"
    [2,0,2,0]
    [2,0,2,0]
    Exitval 1 -1 Exitval 1 -1
    [1,1,0,1]
    [1,1,0,1]
    Exitval 0 -1 Exitval 0 -1
    ");
}

#[test]
fn a_limit_on_the_size_of_files_ends_the_log_but_still_holds_for_commands() {
    let script = "ulimit -c 0; ulimit -f 64
        map -n0 head -c 50000 /dev/zero ::: 1 2 3 | wc -c | xargs
        tripod map -qun0 head -c 3000000 /dev/zero ::: 1 | wc -c | xargs
        map 'head -c 70000 /dev/zero >{}; kill -l $?' ::: file 2>/dev/null";
    insta::assert_snapshot!(shell(script), @r"
    tripod: cannot write the run log: File too large (os error 27); the run continues, but --resume will rerun the commands that end from now on
    150000
    3000000
    XFSZ
    ");
}

#[test]
fn this_log_leaves_the_disk_to_the_output() {
    if !can_mount("mount -t tmpfs none /tmp") {
        return;
    }
    let script = r#"mkdir disk; export -f map tripod; unshare -rm bash -c '
        mount -t tmpfs -o size=20M none disk; cd disk; run() { map -n0 "$@"; }
        run head -c 3000000 /dev/zero ::: 1 >/dev/null
        run head -c 3000000 /dev/zero ::: {1..6} >out; wc -c <out
        run --resume --rerun head -c 3000000 /dev/zero ::: {1..6} >out 2>/dev/null; wc -c <out'"#;
    insta::assert_snapshot!(shell(script), @r"
    tripod: cannot write the run log: its disk is nearly full; the run continues, but --resume will rerun the commands that end from now on, and lack the output of earlier ones
    18000000
    18000000
    ");
}
