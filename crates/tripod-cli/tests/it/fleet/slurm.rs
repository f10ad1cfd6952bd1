//! A cluster of Slurm with three nodes.

use super::{MEET, SAME_OUTPUT};

#[track_caller]
fn check(script: &str, expected: &str) {
    let setup = "ON='--on slurm'; export LC_ALL=C; jobs_left() { squeue -h; }";
    super::check(Some("with-slurm"), &format!("{setup}\n{script}"), expected);
}

#[test]
#[ignore = "needs Slurm"]
fn all_nodes_of_an_allocation_take_part() {
    check(
        &format!(
            "cat > job <<'END'\n#!/bin/bash\nON='--on slurm'{MEET}{SAME_OUTPUT}\nEND\nsbatch -Q -W -N 3 -o out -e said job; cat out"
        ),
        "3\n",
    );
}

#[test]
#[ignore = "needs Slurm"]
fn all_jobs_from_a_login_node_take_part() {
    check(&format!("ON='--on slurm --workers 3'{MEET}{SAME_OUTPUT}"), "3\n");
}

#[test]
#[ignore = "needs Slurm"]
fn slurm_kills_nothing_in_a_small_allocation() {
    let script = r#"for on in '' "$ON"; do
        sbatch -Q -W -c 2 --mem 500M -o out --wrap "tripod map --no-learn $on $HOG {} 2 ::: 300 300 300"; echo $?; grep -o '3 succeeded' out; done"#;
    check(script, "0\n3 succeeded\n0\n3 succeeded\n");
}

#[test]
#[ignore = "needs Slurm"]
fn the_budget_is_that_of_the_job_even_if_no_variable_has_it() {
    let script = r#"for on in '' "$ON"; do
        srun -c 2 --mem 350 tripod map --json $on true ::: 1; sbatch -Q -W --mem 0 -o out --wrap "tripod map -q --json $on true ::: 1"; cat out
        done | jq '.memory_budget_bytes // empty | . / 1048576'"#;
    check(script, &"280\n1600\n".repeat(2));
}

#[test]
#[ignore = "needs Slurm"]
fn a_job_that_is_cancelled_or_runs_out_of_time_can_be_resumed() {
    let script = r#"
        for end in scancel 'scontrol update TimeLimit=1'; do for on in '' "$ON"; do
            rm -rf .tripod began* go; line="tripod map -q -k --resume $on ': > began{}; [ -e go ] || sleep 1000 || exit; echo {}' ::: 1 2 3"
            id=$(sbatch --parsable -N 2 -o /dev/null --wrap "$line"); await '[ -e began1 ]'
            [ "$end" = scancel ] && scancel $id || $end JobId=$id; await '[ -z "$(squeue -h)" ]'; : > go
            sbatch -Q -W -N 2 -o out --wrap "$line"; echo $? $(grep -v ^tripod out)
        done; done"#;
    check(script, &"0 1 2 3\n".repeat(4));
}

#[test]
#[ignore = "needs Slurm"]
fn a_command_that_outgrows_its_worker_gets_a_larger_one_and_a_cancelled_worker_is_replaced() {
    let script = r#"
        tripod map -q $ON "$HOG {} 0.3" ::: 20 20 20 20 > /dev/null; tripod map -q $ON --workers 1 --worker-cpus 1 "$HOG {} 0.3" ::: 400; echo $?
        jq -s '[.[] | select(.state == "arrived").memory_budget_bytes] | length > 1 and first < last' .tripod/runs/2/events.jsonl
        start tripod map -q $ON '[ -e began ] || { : > began; sleep 1000; }; echo {}' ::: again
        await '[ -e began ]'; scancel --me; wait $client; echo $?
        tripod map $ON --engine-arg=--partition=none true ::: 1 2>&1 | grep -oi 'invalid partition name'"#;
    check(script, "400\n0\ntrue\nagain\n0\nInvalid partition name\n");
}

#[test]
#[ignore = "needs Slurm"]
fn a_job_that_is_cancelled_or_suspended_leaves_no_partial_result_and_no_lock() {
    let script = r#"
        command='exec 9> lock; flock 9; [ -e began ] && exec echo whole {}; trap "echo part; exit 0" TERM; sleep 3; : > began; sleep 1000 & wait'
        for end in scancel 'scontrol suspend'; do
            rm -f began; start tripod map -q --silence 3s $ON "$command" ::: 1 2> said
            await '[ -e began ]'; $end $(squeue -h -o %i); wait $client; echo $? $(grep -c 'does not answer' said)
        done"#;
    check(script, "whole 1\n0 0\nwhole 1\n0 1\n");
}

#[test]
#[ignore = "needs Slurm"]
fn no_job_waits_on_when_the_client_is_interrupted_or_killed() {
    let script = r#"
        id=$(sbatch --parsable -N 3 --exclusive -o /dev/null --wrap 'sleep 1000')
        for end in 'kill -INT $client' 'kill -9 $client' 'pkill -9 -P $client' 'kill -9 $client $(pgrep -P $client)'; do
            start tripod map $ON true ::: $(seq 20) 2> said; await 'grep -q "waiting for a worker of slurm: .*queued" said'
            eval "$end"; wait $client 2> /dev/null; await '[ "$(squeue -h -o %i)" = $id ] && ! pgrep -x srun > /dev/null'; rm said
        done; scancel $id"#;
    check(script, "");
}

#[test]
#[ignore = "needs Slurm"]
fn a_command_can_start_a_step_and_memory_can_be_given_by_processor() {
    let script = r#"timeout 60 tripod map -q --on slurm srun -n 1 echo ::: step
        tripod map --json --on slurm --engine-arg=--mem-per-cpu=200 true ::: 1 | jq '.memory_budget_bytes // empty | . / 1048576'"#;
    check(script, "step\n320\n");
}
